//! A TCP connection to one address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpSocket;
pub(super) use tokio::net::TcpStream;

use crate::platform::off_standard_streams;

/// A connection that was silent for so long says that it is there: firewalls and balancers forget it after four minutes
/// or more, without a word, and the system would wait for two hours.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

pub(super) async fn connect(address: &SocketAddr) -> io::Result<TcpStream> {
    let socket = off_standard_streams(|| match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    })?;
    // Finds out in the end that a silent peer is gone; a busy connection has its own watch.
    SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))?;
    socket.set_nodelay(true)?;
    socket.connect(*address).await
}
