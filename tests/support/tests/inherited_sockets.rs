//! Sockets close even while a child process is between `fork` and `exec`, and so has copies of their descriptors.
//!
//! This program has only one test, because the paused child would also keep the pipes of other tests open.
#![cfg(target_os = "linux")]

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorlock_test_support::{
    MockServer, NewConnections, Phase, Proxy, RespConnection, Server, ServerKind, ServiceOptions,
    eventually,
};

const TIMEOUT: Duration = Duration::from_secs(10);

/// A child process that does not call `exec` until this value is dropped.
struct PausedChild {
    control: UnixStream,
    spawner: Option<JoinHandle<()>>,
}

impl PausedChild {
    fn start() -> PausedChild {
        let (mut control, mut in_child) = UnixStream::pair().expect("a socket pair");
        // The child must exit even if the test process is killed.
        in_child
            .set_read_timeout(Some(6 * TIMEOUT))
            .expect("a valid timeout");
        let pause = move || {
            in_child.write_all(&[0])?;
            in_child.read_exact(&mut [0])
        };
        let mut command = Command::new("true");
        // SAFETY: `pause` only writes to and reads from a socket, which is async-signal-safe.
        unsafe { command.pre_exec(pause) };
        let spawner = Some(thread::spawn(move || drop(command.status())));
        control.read_exact(&mut [0]).expect("the child starts");
        PausedChild { control, spawner }
    }
}

impl Drop for PausedChild {
    fn drop(&mut self) {
        let _ = self.control.write_all(&[0]);
        if let Some(spawner) = self.spawner.take() {
            let _ = spawner.join();
        }
    }
}

#[track_caller]
fn connect(address: SocketAddr) -> RespConnection {
    let mut connection = RespConnection::tcp(address).expect("accepted");
    connection.command(&["PING"]).expect("a reply");
    connection
}

#[track_caller]
fn assert_refused(address: SocketAddr) {
    let error = TcpStream::connect_timeout(&address, TIMEOUT).expect_err("refused");
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
}

#[track_caller]
fn assert_closed(mut connection: RespConnection, expected: ErrorKind) {
    assert_eq!(connection.read().expect_err("closed").kind(), expected);
}

#[test]
fn sockets_close_while_a_child_has_copies_of_their_descriptors() {
    let server = Server::start(ServerKind::Valkey);
    let proxy = Proxy::start(server.addr());
    let other_proxy = Proxy::start(server.addr());
    let service = ServiceOptions::new(&server).start();
    let tarpits = [Phase::Connect, Phase::Commands].map(MockServer::tarpit);
    let [direct, to_proxy, to_other_proxy, to_service] = [
        server.addr(),
        proxy.addr(),
        other_proxy.addr(),
        service.addr(),
    ]
    .map(connect);
    // The child also inherits the port reservations, so no other test can take these ports.
    let _child = PausedChild::start();

    proxy.on_connect(NewConnections::Refuse);
    assert_refused(proxy.addr());
    proxy.cut();
    assert_closed(to_proxy, ErrorKind::ConnectionReset);
    proxy.pass();
    connect(proxy.addr());

    let addresses = [
        other_proxy.addr(),
        service.addr(),
        tarpits[0].addr(),
        tarpits[1].addr(),
    ];
    drop((direct, other_proxy, service, tarpits));
    for address in addresses {
        assert_refused(address);
    }
    assert_closed(to_other_proxy, ErrorKind::UnexpectedEof);
    assert_closed(to_service, ErrorKind::UnexpectedEof);
    eventually(TIMEOUT, "only the control connection remains", || {
        let clients = server.command(&["CLIENT", "LIST"]).text();
        clients.is_some_and(|clients| clients.lines().count() == 1)
    });
}
