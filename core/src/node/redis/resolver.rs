use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};

use crate::config::Endpoint;
use crate::node::aside::run_on_thread;

/// The addresses of a host name, or the reason why the lookup failed.
type Addresses = Result<Vec<SocketAddr>, &'static str>;
type Lookup = Shared<BoxFuture<'static, Addresses>>;

/// The stack size of a lookup thread. The system resolver may load NSS modules.
const STACK_BYTES: usize = 1024 * 1024;

/// The DNS lookups in progress for one node. A lookup cannot be interrupted and occupies a thread until it returns, so
/// later requests for the same name share it.
#[derive(Default)]
pub(super) struct Resolver(Mutex<HashMap<Endpoint, Lookup>>);

impl Resolver {
    /// Resolves `of`. Results are not cached.
    pub(super) async fn addresses(&self, of: &Endpoint) -> Addresses {
        if let Ok(ip) = of.host.parse() {
            return Ok(vec![SocketAddr::new(ip, of.port)]);
        }
        self.shared_lookup(of, system_lookup(of.clone(), STACK_BYTES))
            .await
    }

    /// Returns true while a lookup has not returned.
    pub(super) fn is_busy(&self) -> bool {
        let lookups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        !lookups.is_empty()
    }

    async fn shared_lookup(
        &self,
        of: &Endpoint,
        lookup: impl Future<Output = Addresses> + Send + 'static,
    ) -> Addresses {
        let under_way = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let begin = || lookup.boxed().shared();
        let lookup = under_way().entry(of.clone()).or_insert_with(begin).clone();
        let addresses = lookup.await;
        under_way().remove(of);
        addresses
    }
}

async fn system_lookup(of: Endpoint, stack_bytes: usize) -> Addresses {
    let ask = move || (&*of.host, of.port).to_socket_addrs();
    match run_on_thread("quorlock-names", stack_bytes, ask).await {
        Some(Ok(found)) => Ok(found.collect()),
        Some(Err(error)) => Err(describe_lookup_error(&error)),
        None => Err("the system has no thread to look up the host's name"),
    }
}

fn describe_lookup_error(error: &io::Error) -> &'static str {
    // The texts of EAI_AGAIN in glibc and musl. The standard library does not expose the code.
    let text = error.to_string();
    let is_temporary = text.contains("Temporary failure") || text.contains("Try again");
    // Resolver errors have no OS error code, so a code means that a system call failed.
    match error.raw_os_error() {
        Some(_) => "the system could not look up the host's name",
        None if is_temporary => "the DNS lookup of the host name failed: no name server replied",
        None => "the host's name is not known",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::config::NodeAddress;
    use crate::node::redis::RedisSettings;
    use crate::node::redis::dial::tcp;
    use crate::node::redis::owner::Dialer;
    use crate::types::Entropy;

    #[tokio::test(start_paused = true)]
    async fn a_resolver_that_hangs_is_asked_once_and_heard_late() {
        let (resolver, asked) = (Resolver::default(), Arc::new(AtomicU32::new(0)));
        let at = |host: &str| Endpoint {
            host: host.to_owned(),
            port: 6379,
        };
        let address = SocketAddr::from(([127, 0, 0, 1], 6379));
        let ask = |host| {
            let asked = Arc::clone(&asked);
            let lookup = async move {
                asked.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_secs(20)).await;
                Ok(vec![address])
            };
            let resolver = &resolver;
            async move { resolver.shared_lookup(&at(host), lookup).await }
        };
        for _ in 0..10 {
            let given_up = timeout(Duration::from_secs(1), ask("a")).await;
            assert!(given_up.is_err());
        }
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        assert_eq!(ask("a").await, Ok(vec![address]));
        assert_eq!(ask("a").await, Ok(vec![address]));
        assert_eq!(asked.load(Ordering::Relaxed), 2, "afresh");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_is_named_in_errors() {
        let settings = RedisSettings {
            connect_timeout: Duration::from_secs(1),
            stall_after: Duration::from_secs(1),
            tls: Default::default(),
            sources: Default::default(),
            wake_channel: String::new(),
            key_prefix: String::new(),
            plain_claims: false,
            restart_guard: None,
            shard: None,
            entropy: Arc::new(Zeros),
        };
        let address = NodeAddress::parse("node", "redis://localhost").expect("valid");
        let (at, wake) = (
            address.own_endpoint(),
            tokio::sync::mpsc::unbounded_channel().0,
        );
        let plan = Dialer::new(address, settings, wake, Default::default());
        assert!(!plan.still_connecting().detail.contains("DNS"));
        let hangs = plan.resolver.shared_lookup(&at, std::future::pending());
        assert!(timeout(Duration::ZERO, hangs).await.is_err());
        let fault = tcp(&plan, &at).await.expect_err("no address");
        for fault in [fault, plan.still_connecting()] {
            assert!(fault.detail.contains("DNS lookup"), "{fault}");
        }
    }

    struct Zeros;

    impl Entropy for Zeros {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(0);
        }
    }

    #[tokio::test]
    async fn names_and_addresses_are_found_and_a_lack_of_threads_is_told() {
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
        let told = "the system has no thread to look up the host's name";
        assert_eq!(refused, Err(told));
    }
}
