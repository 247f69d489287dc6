use std::io;

use crate::config::Endpoint;
pub(super) use crate::platform::Socket as TcpStream;
use crate::platform::{Place, host};

pub(super) async fn connect(to: &Endpoint) -> io::Result<TcpStream> {
    let place = Place::Port(to.host.clone(), to.port);
    host()?.connect(place).await
}
