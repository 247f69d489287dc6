//! The public read/write lock.
//!
//! [`RwLock`] only selects a mode. Each mode is a [`Lock`], which is acquired like any other.

use std::fmt;

use crate::client::Client;
use crate::locks::lock::{Lock, Target, kind};
use crate::types::Mode;

/// A lock for many readers or one writer, shared by all processes that use the same nodes and key prefix. Create it
/// with [`Client::rwlock`].
///
/// It is phase-fair: a waiting writer blocks new readers, and those readers go before the next writer. A read/write
/// lock is independent of a mutex with the same name.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// let client = quorlock::Client::connect(["memory://rwlock-doc"])?;
/// let page = client.rwlock("page:7");
/// let (one, other) = (page.read().acquire(()).await?, page.read().acquire(()).await?);
/// assert!(page.write().try_acquire(()).await?.is_none());
/// one.release().await?;
/// other.release().await?;
/// let writer = page.write().acquire(()).await?;
/// writer.downgrade().await?;
/// assert!(page.read().try_acquire(()).await?.is_some());
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct RwLock {
    client: Client,
    name: String,
}

/// An [`RwLock`] with a chosen mode, ready to be acquired.
pub type ModeLock = Lock<kind::ReadWrite>;

impl RwLock {
    pub(crate) fn new(client: Client, name: String) -> Self {
        RwLock { client, name }
    }

    /// Returns the lock's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Selects read mode, which is shared with other readers. Does no I/O.
    pub fn read(&self) -> ModeLock {
        self.in_mode(Mode::Read)
    }

    /// Selects write mode, which is exclusive. Does no I/O.
    pub fn write(&self) -> ModeLock {
        self.in_mode(Mode::Write)
    }

    /// Selects upgradeable mode: a read lock that can become a write lock through
    /// [`Guard::upgrade`](crate::Guard::upgrade). It coexists with readers, but has only one holder at a time. Does no
    /// I/O.
    pub fn upgradeable(&self) -> ModeLock {
        self.in_mode(Mode::Upgradeable)
    }

    /// Selects `mode`. Does no I/O.
    pub fn in_mode(&self, mode: Mode) -> ModeLock {
        Lock::new(self.client.clone(), self.name.clone(), Target::Shared(mode))
    }
}

impl ModeLock {
    /// Returns the mode in which the lock will be acquired.
    pub fn mode(&self) -> Mode {
        match self.target {
            Target::Shared(mode) => mode,
            // Unreachable for this kind. The other lock types are exclusive.
            _ => Mode::Write,
        }
    }
}

impl fmt::Debug for RwLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RwLock")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
