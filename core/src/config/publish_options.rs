//! The options for publishing a job with a lock.

use std::time::Duration;

use crate::config::options::AcquireOptions;
use crate::error::Result;
use crate::types::Ttl;

/// Options for [`Lock::publish`](crate::Lock::publish), [`Once::publish`](crate::Once::publish) and
/// [`Guard::publish`](crate::Guard::publish). Pass `()` for the defaults.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct PublishOptions {
    ticket_ttl: Option<Duration>,
    delay: Duration,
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
    /// longer, that TTL is used. Default: the lock's TTL, or 10 minutes for a run-once job.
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

    /// Returns the TTL of the ticket for a lock whose own TTL is `lock_ttl`.
    pub(crate) fn resolve_ticket_ttl(&self, lock_ttl: Ttl, is_once: bool) -> Result<Ttl> {
        let field = "detach.ttl_ms";
        let queue_wait = match self.ticket_ttl {
            Some(ttl) => Ttl::from_duration(field, ttl)?,
            None if is_once => Ttl::TEN_MINUTES,
            None => lock_ttl,
        };
        let total = queue_wait.as_duration().saturating_add(self.delay);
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
