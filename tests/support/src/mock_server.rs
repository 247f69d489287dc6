//! A mock Redis server whose replies the test specifies.

mod action;
mod connection;
mod full_queue;
mod hello;
mod options;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::socket::ShutdownOnDrop;
use crate::{PortReservation, lock};

pub use action::Action;
use connection::serve;
use full_queue::FullQueue;
pub use hello::Hello;
pub use options::{MockServerOptions, Phase};

/// A mock Redis server. It answers the handshake commands (`HELLO`, `AUTH`, `SELECT` and `CLIENT`) correctly, and
/// passes all other commands to a function, which can send invalid data or no reply. Pipelined commands are answered in
/// order. Dropping the server closes its connections.
pub struct MockServer {
    port: PortReservation,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
    /// Replaces the acceptor if the server is silent from [`Phase::Connect`].
    full_queue: Option<FullQueue>,
}

struct Shared {
    options: Mutex<MockServerOptions>,
    seen: Mutex<Seen>,
    ended: AtomicBool,
}

#[derive(Default)]
struct Seen {
    connections: usize,
    /// The commands of all connections, including the handshakes.
    commands: Vec<Vec<Vec<u8>>>,
    /// The open connections, so that another thread can close them.
    streams: BTreeMap<usize, TcpStream>,
}

impl MockServer {
    /// Starts a server that calls `answer` for each command after the handshake. `answer` returns an [`Action`] or
    /// bytes.
    pub fn start<A: Into<Action>>(
        answer: impl FnMut(&[Vec<u8>]) -> A + Send + 'static,
    ) -> MockServer {
        MockServerOptions::answering(answer).start()
    }

    /// Starts a server that replies by command name. See [`MockServerOptions::table`].
    pub fn table(rows: &[(&str, Action)]) -> MockServer {
        MockServerOptions::table(rows).start()
    }

    /// Starts a server that stops replying at `phase`, but keeps its connections open.
    pub fn tarpit(phase: Phase) -> MockServer {
        MockServerOptions::answering(|_| Action::Nothing)
            .silent_from(phase)
            .start()
    }

    fn start_with(options: MockServerOptions) -> io::Result<MockServer> {
        let drops_connects = options.silent_from == Some(Phase::Connect);
        let shared = Shared {
            options: Mutex::new(options),
            seen: Mutex::default(),
            ended: AtomicBool::new(false),
        };
        let (port, listener) = match drops_connects {
            true => (PortReservation::new()?, None),
            false => PortReservation::listen().map(|(port, listener)| (port, Some(listener)))?,
        };
        let mut server = MockServer {
            port,
            shared: Arc::new(shared),
            acceptor: None,
            full_queue: None,
        };
        let Some(listener) = listener else {
            server.full_queue = Some(FullQueue::new(server.addr())?);
            return Ok(server);
        };
        let shared = Arc::clone(&server.shared);
        let accept = move || {
            let listener = ShutdownOnDrop(listener);
            while let Ok((stream, _)) = listener.0.accept() {
                if shared.ended.load(Ordering::Acquire) {
                    return;
                }
                shared.spawn_connection(stream);
            }
        };
        server.acceptor = Some(
            thread::Builder::new()
                .name("mock-server".to_owned())
                .spawn(accept)?,
        );
        Ok(server)
    }

    /// Returns the address that clients connect to.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// `redis://127.0.0.1:port`
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr())
    }

    /// Returns the total number of accepted connections.
    pub fn connections(&self) -> usize {
        lock(&self.shared.seen).connections
    }

    /// How many connections are open now.
    pub fn open_connections(&self) -> usize {
        lock(&self.shared.seen).streams.len()
    }

    /// Returns all received commands in order, including the handshakes.
    pub fn commands(&self) -> Vec<Vec<Vec<u8>>> {
        lock(&self.shared.seen).commands.clone()
    }

    /// Replaces the function that answers commands.
    pub fn answer<A: Into<Action>>(
        &self,
        mut answer: impl FnMut(&[Vec<u8>]) -> A + Send + 'static,
    ) {
        lock(&self.shared.options).answer = Box::new(move |command| answer(command).into());
    }

    /// Sends unsolicited bytes on every open connection, such as a push message or invalid data.
    pub fn send_to_all(&self, bytes: &[u8]) {
        for mut stream in lock(&self.shared.seen).streams.values() {
            // A connection may be closing.
            let _ = io::Write::write_all(&mut stream, bytes);
        }
    }
}

impl Shared {
    /// Spawns a thread that serves the connection until it closes.
    fn spawn_connection(self: &Arc<Self>, stream: TcpStream) {
        // Nagle's algorithm would delay the small replies.
        let _ = stream.set_nodelay(true);
        let Ok(handle) = stream.try_clone() else {
            return;
        };
        let mut seen = lock(&self.seen);
        let id = seen.connections;
        seen.connections += 1;
        seen.streams.insert(id, handle);
        drop(seen);
        let shared = Arc::clone(self);
        let run = move || {
            // An error means that the client disconnected or sent an invalid command.
            let _ = serve(&shared, id, &stream);
            // Dropping the stream is not enough, because its clone in `seen.streams` keeps the socket open.
            let _ = stream.shutdown(Shutdown::Both);
            lock(&shared.seen).streams.remove(&id);
        };
        thread::Builder::new()
            .name("mock-server".to_owned())
            .spawn(run)
            .expect("a thread for a connection");
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Release);
        if let Some(acceptor) = self.acceptor.take() {
            // A connection wakes the acceptor, which then reads `ended` and exits.
            let _ = TcpStream::connect_timeout(&self.addr(), Duration::from_secs(1));
            let _ = acceptor.join();
        }
        for stream in lock(&self.shared.seen).streams.values() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

impl fmt::Debug for MockServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MockServer")
            .field("addr", &self.addr())
            .finish_non_exhaustive()
    }
}
