//! Reserves a loopback port, even while no server listens on it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::process;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::net::TcpSocket;

/// These ports are below the kernel's ephemeral range. Otherwise, a client that keeps reconnecting to a stopped server
/// could get the server's port as its local port, and connect to itself.
const RANGE: std::ops::Range<u32> = 15_000..32_000;

const LISTEN_ATTEMPTS_MAX: usize = 20;

/// A TCP port of 127.0.0.1, reserved among all users of this crate, in this process and in others.
///
/// The reservation is a bound UDP socket with the same port number. It is exclusive, needs no file, and is released
/// even if the process is killed. A server can therefore restart on its port without another test taking that port.
#[derive(Debug)]
pub struct PortReservation {
    port: u16,
    _claim: UdpSocket,
}

impl PortReservation {
    /// Reserves an unused port.
    pub fn new() -> io::Result<PortReservation> {
        let mut last = io::Error::other("no port in range");
        for _ in RANGE {
            let port = next_port();
            match claim(port) {
                Ok(reservation) => return Ok(reservation),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Reserves a port and listens on it. Tries another port if an unrelated program binds the port first.
    pub(crate) fn listen() -> io::Result<(PortReservation, TcpListener)> {
        let mut attempt = 1;
        loop {
            let port = PortReservation::new()?;
            match TcpListener::bind(port.addr()) {
                Ok(listener) => return Ok((port, listener)),
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse
                        && attempt < LISTEN_ATTEMPTS_MAX =>
                {
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the port number.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1` with this port.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }
}

fn claim(port: u16) -> io::Result<PortReservation> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    drop(probe(port)?);
    Ok(PortReservation {
        port,
        _claim: claim,
    })
}

/// Returns an error if another program listens on the port.
///
/// The probe never listens, so a copy of it in a child process neither accepts connections nor blocks the port.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// Returns the next port of the range. Ports are not reused soon, and each process starts at a different offset, so
/// parallel test processes rarely collide.
fn next_port() -> u16 {
    static NEXT: OnceLock<AtomicU32> = OnceLock::new();
    let next = NEXT.get_or_init(|| {
        let nanos = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |now| now.subsec_nanos());
        AtomicU32::new(nanos.wrapping_add(process::id().wrapping_mul(7919)))
    });
    let offset = next.fetch_add(1, Ordering::Relaxed) % (RANGE.end - RANGE.start);
    u16::try_from(RANGE.start + offset).expect("the range lies below 65,536")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::thread;

    #[test]
    #[cfg(target_os = "linux")]
    fn probe_detects_a_listener_but_does_not_block_one() {
        let port = PortReservation::new().expect("a port");
        let _inherited = probe(port.port()).expect("the port is free");
        assert!(std::net::TcpStream::connect(port.addr()).is_err());
        let _listener = TcpListener::bind(port.addr()).expect("the port is still free");
        assert!(probe(port.port()).is_err());
    }

    #[test]
    fn parallel_reservations_are_distinct() {
        let reserved: Vec<PortReservation> = thread::scope(|scope| {
            let reserving: Vec<_> = (0..8)
                .map(|_| {
                    scope.spawn(|| {
                        (0..25)
                            .map(|_| PortReservation::new().expect("a port"))
                            .collect::<Vec<_>>()
                    })
                })
                .collect();
            reserving
                .into_iter()
                .flat_map(|thread| thread.join().expect("no panic"))
                .collect()
        });
        let ports: HashSet<u16> = reserved.iter().map(PortReservation::port).collect();
        assert_eq!(ports.len(), 200);
        assert!(
            claim(reserved[0].port()).is_err(),
            "a reserved port cannot be claimed twice"
        );
    }
}
