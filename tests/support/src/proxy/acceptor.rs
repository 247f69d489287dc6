//! The proxy's accept loop, which accepts, refuses or resets new connections.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::forward::forward;
use super::state::ProxyState;
use crate::socket::{ShutdownOnDrop, reset};

/// How a proxy handles new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewConnections {
    /// Connect them to the server. If that fails, reset them.
    Accept,
    /// Close the listener, so that the kernel refuses connections. Connections in the backlog are reset.
    Refuse,
    /// Accept, count and reset them.
    Reset,
}

/// Accepts connections until the proxy is dropped.
pub(crate) async fn serve(
    shared: Arc<ProxyState>,
    listener: std::net::TcpListener,
    addr: SocketAddr,
    mut policies: watch::Receiver<NewConnections>,
) {
    let listener = TcpListener::from_std(listener).expect("a non-blocking listener");
    let mut listener = Some(ShutdownOnDrop(listener));
    loop {
        let policy = *policies.borrow_and_update();
        match policy {
            NewConnections::Refuse => listener = None,
            NewConnections::Accept | NewConnections::Reset if listener.is_none() => {
                let bound = TcpListener::bind(addr).await.map(ShutdownOnDrop);
                listener = Some(bound.expect("the port is reserved while the listener is closed"));
            }
            NewConnections::Accept | NewConnections::Reset => {}
        }
        shared.note_policy(policy);
        let ended = match &listener {
            None => policies.changed().await.is_err(),
            Some(listener) => tokio::select! {
                changed = policies.changed() => changed.is_err(),
                accepted = listener.0.accept() => {
                    if let Ok((client, _)) = accepted {
                        handle_connection(&shared, client, policy);
                    }
                    false
                }
            },
        };
        if ended {
            return;
        }
    }
}

fn handle_connection(shared: &Arc<ProxyState>, client: TcpStream, policy: NewConnections) {
    if policy == NewConnections::Accept {
        tokio::spawn(forward(Arc::clone(shared), ShutdownOnDrop(client)));
    } else {
        shared.note_dial();
        reset(&client);
    }
}
