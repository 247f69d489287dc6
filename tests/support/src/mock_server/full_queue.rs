//! A port on which connection attempts hang.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::socket::ShutdownOnDrop;

/// A loopback connection takes microseconds, so a timeout of this length shows that the backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);
/// On Linux, two connections fill a backlog of 1. Other systems need a few more.
const FILLERS_MAX: usize = 64;

/// A listener with a full backlog that never accepts. The kernel drops further connection attempts, so they hang as
/// they would behind a firewall that drops packets.
pub(super) struct FullQueue {
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl FullQueue {
    pub(super) fn new(addr: SocketAddr) -> io::Result<FullQueue> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (end, ended) = oneshot::channel::<()>();
        let (result_sender, result_receiver) = mpsc::channel();
        // Use a separate thread, because the caller may be inside a runtime and runtimes cannot be nested.
        let thread = thread::Builder::new()
            .name("full-queue".to_owned())
            .spawn(move || {
                runtime.block_on(async {
                    let filled = fill(addr).await;
                    let (kept, result) = match filled {
                        Ok(kept) => (Some(kept), Ok(())),
                        Err(error) => (None, Err(error)),
                    };
                    let _ = result_sender.send(result);
                    let _ = ended.await;
                    drop(kept);
                });
            })?;
        result_receiver.recv().map_err(io::Error::other)??;
        Ok(FullQueue {
            end: Some(end),
            thread: Some(thread),
        })
    }
}

async fn fill(addr: SocketAddr) -> io::Result<(ShutdownOnDrop<TcpListener>, Vec<TcpStream>)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    let listener = ShutdownOnDrop(socket.listen(1)?);
    let mut fillers = Vec::new();
    while fillers.len() < FILLERS_MAX {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await {
            Ok(filler) => fillers.push(filler?),
            Err(_) => return Ok((listener, fillers)),
        }
    }
    Err(io::Error::other("cannot fill the listener's backlog"))
}

impl Drop for FullQueue {
    fn drop(&mut self) {
        self.end.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
