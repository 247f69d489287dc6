//! The public semaphore: a [`Lock`] that several callers can hold concurrently, up to a limit.
//!
//! Acquiring is the same as for every `Lock`. This file adds only the methods that are specific to semaphores.

use crate::error::Result;
use crate::locks::lock::{Lock, Target, kind};
use crate::report::Inspection;
use crate::runtime::Pending;
use crate::types::Keys;

/// A lock with a limited number of permits, shared by all processes that use the same nodes and name. Create it with
/// [`Client::semaphore`](crate::Client::semaphore).
///
/// Each permit is a numbered slot that is locked on a majority of nodes, so there are never more holders than slots.
/// [`AcquireOptions::permits`] acquires several permits, all or none, and [`Guard::slots`] returns their numbers.
/// Waiters are served in order, but smaller requests may overtake a request that does not fit, up to 16 times.
///
/// Clients may use different limits, for example during a deployment. Each client uses only the slots below its own
/// limit, so the total never exceeds the largest limit. A larger limit takes effect immediately, unless a client with a
/// smaller limit is first in the queue. A smaller limit takes effect as the higher slots are released.
///
/// A semaphore is independent of a mutex with the same name.
///
/// The limit must be from 1 to 1,000, and a request must not exceed it. Otherwise the first use returns
/// `InvalidArgument` for the field `permits`.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// let client = quorlock::Client::connect(["memory://semaphore-using-doc"])?;
/// let slot = client.semaphore("downloads", 4).using((), async |guard| guard.slots()[0]).await?;
/// assert!(slot < 4);
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
///
/// [`AcquireOptions::permits`]: crate::AcquireOptions::permits
/// [`Guard::slots`]: crate::Guard::slots
pub type Semaphore = Lock<kind::Semaphore>;

impl Semaphore {
    /// Returns the total number of permits.
    pub fn limit(&self) -> u32 {
        match self.target {
            Target::Permits(limit) => limit,
            // Unreachable for this kind. The other lock types have one holder.
            _ => 1,
        }
    }

    /// Deprecated alias of [`Semaphore::limit`].
    pub fn permits(&self) -> u32 {
        self.limit()
    }

    /// Returns the holder of each slot, and the number of waiters on each node. Writes nothing.
    ///
    /// # Errors
    /// `InvalidArgument` if the name or limit is invalid, or `Closed`. An unreachable node is reported in the result.
    pub async fn inspect(&self) -> Result<Inspection> {
        self.start_inspect().await
    }

    /// Starts [`Semaphore::inspect`] and returns its [`Pending`] result.
    pub fn start_inspect(&self) -> Pending<Inspection> {
        let prefix = &self.client.settings().key_prefix;
        let keys = Keys::semaphore(prefix, self.name(), self.limit(), 1);
        self.client.start_inspect_keys(self.name(), keys)
    }
}
