//! The options for publishing a job with a lock.

use std::time::Duration;

use crate::config::options::{AcquireOptions, Settings};
use crate::config::settings::LeaseOptions;
use crate::error::Result;
use crate::types::Ttl;

/// Options for [`Lock::publish`](crate::Lock::publish), [`Once::publish`](crate::Once::publish) and
/// [`Guard::publish`](crate::Guard::publish). Pass `()` for the defaults.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct PublishOptions {
    ticket_ttl: Option<Duration>,
    pub(crate) delay: Duration,
    expires: Option<Duration>,
    pub(crate) acquire: AcquireOptions,
    pub(crate) is_retry: bool,
}

impl PublishOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how long the job keeps its lock while it waits for a worker, from 10 ms to 24 h. If the lock's own TTL is
    /// longer, that TTL is used. Default: 10 minutes, and twice as long each time a ticket expires in the queue. See
    /// [`ClientBuilder::ticket_ttl_max`](crate::ClientBuilder::ticket_ttl_max).
    pub fn ticket_ttl(mut self, ttl: Duration) -> Self {
        self.ticket_ttl = Some(ttl);
        self
    }

    /// Sets how long the broker delays the job. The delay is added to the ticket's TTL, up to a total of 24 h.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// Sets the time after which the broker discards the job. It limits the ticket's TTL.
    pub fn expires(mut self, expires: Duration) -> Self {
        self.expires = Some(expires);
        self
    }

    /// Sets the options with which the publisher acquires the lock. Their `wait` limits the wait for another publisher.
    /// [`Guard::publish`](crate::Guard::publish) acquires nothing, and so does not use these options.
    pub fn acquire(mut self, options: AcquireOptions) -> Self {
        self.acquire = options;
        self
    }

    /// Specifies that a worker publishes another attempt of its own job. Once any attempt completes the job, the
    /// tickets of all attempts are spent. For job queue adapters: a job with other work would be skipped.
    #[doc(hidden)]
    pub fn retry(mut self, is_retry: bool) -> Self {
        self.is_retry = is_retry;
        self
    }

    /// Returns the TTL of the ticket for a lease with the options `lease` and the current TTL `lock_ttl`. `expiries` is
    /// the number of the lock's tickets that have expired in a row.
    pub(crate) fn resolve_ticket_ttl(
        &self,
        settings: &Settings,
        (lease, lock_ttl): (&LeaseOptions, Ttl),
        expiries: u32,
    ) -> Result<Ttl> {
        let field = "detach.ttl_ms";
        let explicit = self.ticket_ttl.map(|ttl| Ttl::from_duration(field, ttl));
        let explicit = explicit.transpose()?.map(Ttl::as_duration);
        let mut ttl = explicit.unwrap_or(Ttl::TEN_MINUTES.as_duration());
        if expiries > 0 {
            ttl = ttl.max(lock_ttl.as_duration()) * 2u32.saturating_pow(expiries);
        }
        // No copy takes over a forwarded run-once ticket, so its job runs only if that ticket outlasts the queue.
        let must_grow = lease.is_worker && lease.once_retention_ms.is_some();
        let max = settings.ticket_ttl_max.or(explicit.filter(|_| !must_grow));
        let queue_wait = ttl.min(
            max.unwrap_or(Duration::MAX)
                .max(explicit.unwrap_or_default()),
        );
        let total = queue_wait.saturating_add(self.delay);
        let total = total.min(self.expires.unwrap_or(total));
        Ttl::from_duration(
            field,
            total.clamp(lock_ttl.as_duration(), Ttl::MAX.as_duration()),
        )
    }
}

impl From<()> for PublishOptions {
    fn from((): ()) -> Self {
        Self::new()
    }
}
