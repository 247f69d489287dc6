//! Native TCP connections and DNS lookups.
//!
//! Host names are resolved again for every connection, because a failover often changes a DNS record. The system
//! resolver blocks, so it runs on a separate thread.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpSocket;
pub(super) use tokio::net::TcpStream;

use crate::platform::off_standard_streams;

/// The idle time before TCP keepalive probes start. Firewalls and load balancers silently drop connections that are
/// idle for four minutes or more, and the system default is two hours.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

pub(super) async fn connect(address: &SocketAddr) -> io::Result<TcpStream> {
    let socket = off_standard_streams(|| match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    })?;
    // Keepalive detects a dead peer on an idle connection. The driver's timeouts cover a busy one.
    SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))?;
    socket.set_nodelay(true)?;
    socket.connect(*address).await
}
