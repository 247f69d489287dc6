//! The read/write lock: many readers or one writer.

use std::fmt;

use crate::client::Client;
use crate::locks::lock::{Lock, Target, kind};
use crate::types::Mode;

/// A lock that many readers or one writer have at a time, over all processes that use the same nodes
/// and key prefix.
///
/// It is phase-fair: while a writer waits no new reader comes in, and the readers that it kept out go
/// before the next writer. A read/write lock and a mutex of the same name are two locks, which do not
/// exclude each other.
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

/// A read/write lock to be held in one mode, from [`RwLock`].
pub type ModeLock = Lock<kind::ReadWrite>;

impl RwLock {
    pub(crate) fn new(client: Client, name: String) -> Self {
        RwLock { client, name }
    }

    /// The resource's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// To read, beside other readers. No I/O.
    pub fn read(&self) -> ModeLock {
        self.in_mode(Mode::Read)
    }

    /// To write, alone. No I/O.
    pub fn write(&self) -> ModeLock {
        self.in_mode(Mode::Write)
    }

    /// To read beside readers, with the right to become a writer by
    /// [`Guard::upgrade`](crate::Guard::upgrade): one holder at a time. No I/O.
    pub fn upgradeable(&self) -> ModeLock {
        self.in_mode(Mode::Upgradeable)
    }

    /// To hold it in `mode`. No I/O.
    pub fn in_mode(&self, mode: Mode) -> ModeLock {
        Lock::new(self.client.clone(), self.name.clone(), Target::Shared(mode))
    }
}

impl ModeLock {
    /// How it will be held.
    pub fn mode(&self) -> Mode {
        match self.target {
            Target::Shared(mode) => mode,
            // Whatever is no read/write lock is held alone.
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
