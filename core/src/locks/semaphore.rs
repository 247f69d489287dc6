//! The semaphore: so many holders at a time.

use crate::error::Result;
use crate::locks::lock::{Lock, Target, kind};
use crate::report::Inspection;
use crate::runtime::Pending;
use crate::types::Keys;

/// A lock that so many permits may be taken of at a time, over all processes that use the same nodes
/// and name.
///
/// It consists of numbered slots, each a lock of its own on a majority of the nodes, so that there are
/// never more holders than slots; a permit is a slot. [`AcquireOptions::permits`] takes several, all or
/// none; [`Guard::slots`] tells which. Waiters are served first in, first out; one that wants more than
/// is free may be passed by smaller ones sixteen times, and then nobody passes it.
///
/// *Other limits*: a client uses the slots below its own limit. A larger limit counts at once, also
/// beside clients with a smaller one, unless one of them waits first in the queue; a smaller one takes
/// effect as the holders of the slots above leave. Clients that use different limits at a time together
/// have at most the largest, and each at most its own.
///
/// *Names*: the semaphore `a` and the mutex `a` have nothing to do with each other.
///
/// A limit out of bounds (1 to 1000), and as many permits asked for, are reported by the first call, as
/// `InvalidArgument` of the field `permits`.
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
    /// How many permits there are in all.
    pub fn limit(&self) -> u32 {
        match self.target {
            Target::Permits(limit) => limit,
            // Whatever is no semaphore has one holder.
            _ => 1,
        }
    }

    /// The older name of [`Semaphore::limit`].
    pub fn permits(&self) -> u32 {
        self.limit()
    }

    /// Shows who holds which slot, and node by node how many wait: read-only.
    ///
    /// # Errors
    /// `InvalidArgument`, `Closed`. A node that does not answer is part of the result.
    pub async fn inspect(&self) -> Result<Inspection> {
        self.start_inspect().await
    }

    /// Begins [`Semaphore::inspect`].
    pub fn start_inspect(&self) -> Pending<Inspection> {
        let prefix = &self.client.settings().key_prefix;
        let keys = Keys::semaphore(prefix, self.name(), self.limit(), 1);
        self.client.start_inspect_keys(self.name(), keys)
    }
}
