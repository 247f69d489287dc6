//! TCP connections and DNS lookups for every platform except WebAssembly.
//!
//! Host names are resolved again for every connection, because a failover often changes a DNS record. The system
//! resolver blocks, so it runs on a separate thread.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpSocket;

use crate::config::Endpoint;
use crate::node::run_on_thread;
use crate::platform::off_standard_streams;

pub(in crate::node::redis) use tokio::net::TcpStream;

/// The idle time before TCP keepalive probes start. Firewalls and load balancers silently drop connections that are
/// idle for four minutes or more, and the system default is two hours.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

/// Opens a TCP connection with `TCP_NODELAY` and keepalive.
pub(in crate::node::redis) async fn connect(address: &SocketAddr) -> io::Result<TcpStream> {
    // The socket must not get descriptor 0, 1 or 2, or the program's output could be sent to the server.
    let socket = off_standard_streams(|| match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    })?;
    // Keepalive detects a dead peer on an idle connection. Command timeouts cover a busy one.
    SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))?;
    socket.set_nodelay(true)?;
    socket.connect(*address).await
}

/// The addresses of a host name, or the reason why the lookup failed.
type Addresses = Result<Vec<SocketAddr>, &'static str>;
type Lookup = Shared<BoxFuture<'static, Addresses>>;

/// The stack size of a lookup thread. The system resolver may load NSS modules.
const STACK_BYTES: usize = 1024 * 1024;

/// The DNS lookups in progress for one node. A lookup cannot be interrupted and occupies a thread until it returns, so
/// later requests for the same name share it.
#[derive(Default)]
pub(in crate::node::redis) struct Resolver(Mutex<HashMap<Endpoint, Lookup>>);

impl Resolver {
    /// Resolves `endpoint`. Results are not cached.
    pub(in crate::node::redis) async fn addresses(&self, endpoint: &Endpoint) -> Addresses {
        if let Ok(ip) = endpoint.host.parse() {
            return Ok(vec![SocketAddr::new(ip, endpoint.port)]);
        }
        self.shared_lookup(endpoint, system_lookup(endpoint.clone(), STACK_BYTES))
            .await
    }

    /// Returns true if a lookup has started and no caller has received its result yet.
    pub(in crate::node::redis) fn is_busy(&self) -> bool {
        let lookups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        !lookups.is_empty()
    }

    /// Waits for the running lookup of `endpoint`, or starts `lookup` if there is none.
    pub(in crate::node::redis) async fn shared_lookup(
        &self,
        endpoint: &Endpoint,
        lookup: impl Future<Output = Addresses> + Send + 'static,
    ) -> Addresses {
        let running = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let begin = || lookup.boxed().shared();
        let lookup = running()
            .entry(endpoint.clone())
            .or_insert_with(begin)
            .clone();
        let addresses = lookup.await;
        running().remove(endpoint);
        addresses
    }
}

async fn system_lookup(endpoint: Endpoint, stack_bytes: usize) -> Addresses {
    let resolve = move || (&*endpoint.host, endpoint.port).to_socket_addrs();
    match run_on_thread("quorlock-names", stack_bytes, resolve).await {
        Some(Ok(found)) => Ok(found.collect()),
        Some(Err(error)) => Err(describe_lookup_error(&error)),
        None => Err("could not start a thread for the DNS lookup"),
    }
}

fn describe_lookup_error(error: &io::Error) -> &'static str {
    // The messages for EAI_AGAIN in glibc and musl. The standard library does not expose the code.
    let text = error.to_string();
    let is_temporary = text.contains("Temporary failure") || text.contains("Try again");
    // Resolver errors have no OS error code, so a code means that a system call failed.
    match error.raw_os_error() {
        Some(_) => "the DNS lookup of the host name failed with a system error",
        None if is_temporary => "the DNS lookup of the host name failed: no name server replied",
        None => "the host name was not found in DNS",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_is_shared_and_its_late_result_is_used() {
        let (resolver, calls) = (Resolver::default(), Arc::new(AtomicU32::new(0)));
        let at = |host: &str| Endpoint {
            host: host.to_owned(),
            port: 6379,
        };
        let address = SocketAddr::from(([127, 0, 0, 1], 6379));
        let resolve = |host| {
            let calls = Arc::clone(&calls);
            let lookup = async move {
                calls.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_secs(20)).await;
                Ok(vec![address])
            };
            let resolver = &resolver;
            async move { resolver.shared_lookup(&at(host), lookup).await }
        };
        for _ in 0..10 {
            let result = timeout(Duration::from_secs(1), resolve("a")).await;
            assert!(result.is_err());
        }
        assert_eq!(calls.load(Ordering::Relaxed), 1);
        assert_eq!(resolve("a").await, Ok(vec![address]));
        assert_eq!(resolve("a").await, Ok(vec![address]));
        assert_eq!(calls.load(Ordering::Relaxed), 2, "results are not cached");
    }

    #[tokio::test]
    async fn resolves_names_and_addresses_and_reports_thread_exhaustion() {
        let at = |host: &str| Endpoint {
            host: host.to_owned(),
            port: 6379,
        };
        let resolver = Resolver::default();
        let local = SocketAddr::from(([127, 0, 0, 1], 6379));
        assert_eq!(resolver.addresses(&at("127.0.0.1")).await, Ok(vec![local]));
        let found = resolver.addresses(&at("localhost")).await.expect("known");
        assert!(found.iter().all(|address| address.ip().is_loopback()));
        let unknown = resolver.addresses(&at("no.such.invalid")).await;
        assert!(unknown.is_err());
        // No system can allocate a stack of this size.
        let refused = system_lookup(at("localhost"), usize::MAX / 4).await;
        let message = "could not start a thread for the DNS lookup";
        assert_eq!(refused, Err(message));
    }
}
