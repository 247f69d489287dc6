//! Lets the connection attempts of one node share a result of the `credentials` provider.
//!
//! A holder tries to reconnect 20 times per second, and must reach a restarted server within its grace. A provider call
//! can take seconds, start a process or count against a quota.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Credentials;
use crate::error::{Fault, FaultClass};

/// How long failing attempts use one result. Some proxies reject credentials by closing the connection, which looks
/// like an outage.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// A result of the provider.
#[derive(Clone)]
pub(super) struct Provided {
    pub(super) credentials: Credentials,
    /// When the provider was called. The credentials' lifetime counts from here.
    pub(super) requested_at: Instant,
}

struct Entry {
    provided: Provided,
    /// The start of the first attempt since the last success.
    failing_since: Option<Instant>,
}

impl Entry {
    /// Returns false after three quarters of the lifetime, when an open connection would also replace the credentials.
    fn is_usable(&self) -> bool {
        let age = self.provided.requested_at.elapsed();
        let lifetime = self.provided.credentials.valid_for;
        lifetime.is_none_or(|lifetime| age < lifetime / 4 * 3)
            && (self.failing_since).is_none_or(|since| since.elapsed() < FAILING_MAX)
    }
}

/// The latest result for each server's address.
#[derive(Default)]
pub(super) struct SharedCredentials(Mutex<HashMap<String, Entry>>);

impl SharedCredentials {
    /// Returns the result that an attempt to connect to `server` can use.
    pub(super) fn get(&self, server: &str) -> Option<Provided> {
        let mut entries = self.entries();
        let entry = entries.get_mut(server).filter(|entry| entry.is_usable())?;
        entry.failing_since.get_or_insert_with(Instant::now);
        Some(entry.provided.clone())
    }

    /// Stores a new result for `server`.
    pub(super) fn insert(&self, server: String, provided: Provided) {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.is_usable());
        let entry = Entry {
            provided,
            failing_since: None,
        };
        entries.insert(server, entry);
    }

    /// Records the `fault` of an attempt, or its success. Credentials without a lifetime serve only one connection,
    /// because they may have been replaced by the time that it ends.
    pub(super) fn record(&self, server: &str, fault: Option<&Fault>) {
        use FaultClass::{Disconnected, Timeout, Transient, Unreachable};
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(server) else {
            return;
        };
        match fault.map(|fault| fault.class) {
            None if entry.provided.credentials.valid_for.is_some() => entry.failing_since = None,
            Some(Unreachable | Disconnected | Timeout | Transient) => {}
            _ => drop(entries.remove(server)),
        }
    }

    /// Discards every result, because a server has rejected a login.
    pub(super) fn clear(&self) {
        self.entries().clear();
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn shared(credentials: Credentials) -> SharedCredentials {
        let shared = SharedCredentials::default();
        let provided = Provided {
            credentials,
            requested_at: Instant::now(),
        };
        shared.insert("a".to_owned(), provided);
        shared
    }

    #[tokio::test(start_paused = true)]
    async fn result_with_a_lifetime_serves_later_connections_to_its_server() {
        let shared = shared(Credentials::new().valid_for(HOUR));
        assert!(shared.get("a").is_some() && shared.get("b").is_none());
        shared.record("a", None);
        advance(HOUR / 2).await;
        assert!(shared.get("a").is_some());
        shared.record("a", None);
        advance(HOUR / 4).await;
        assert!(shared.get("a").is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn failing_attempts_share_a_result_for_a_limited_time() {
        let shared = shared(Credentials::new());
        let closed = Fault::refused(FaultClass::Disconnected, "closed");
        for _ in 0..2 {
            assert!(shared.get("a").is_some());
            shared.record("a", Some(&closed));
            advance(FAILING_MAX / 2).await;
        }
        assert!(shared.get("a").is_none());
    }

    #[tokio::test]
    async fn result_without_a_lifetime_ends_with_a_success_or_a_rejection() {
        let rejected = Fault::refused(FaultClass::Tls, "bad certificate");
        for fault in [None, Some(&rejected)] {
            let shared = shared(Credentials::new());
            shared.record("a", fault);
            assert!(shared.get("a").is_none());
        }
    }
}
