//! The lock for code that blocks.

use crate::blocking::{Guard, wait};
use crate::config::AcquireOptions;
use crate::error::Result;
use crate::locks::kind;
use crate::report::Inspection;
use crate::types::Mode;

/// A lock that is to be taken; see [`crate::Lock`].
#[derive(Debug, Clone)]
pub struct Lock<K = ()> {
    pub(super) inner: crate::locks::Lock<K>,
}

/// See [`crate::Mutex`].
pub type Mutex = Lock<kind::Mutex>;

/// See [`crate::Multi`].
pub type Multi = Lock<kind::Multi>;

/// See [`crate::Semaphore`].
pub type Semaphore = Lock<kind::Semaphore>;

/// See [`crate::ModeLock`].
pub type ModeLock = Lock<kind::ReadWrite>;

impl<K> Lock<K> {
    /// The resource's name; of several, all of them.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// The resources' names: one, but for a [`Multi`].
    pub fn names(&self) -> &[String] {
        self.inner.names()
    }

    /// See [`crate::Lock::acquire`].
    ///
    /// # Errors
    /// Those of [`crate::Lock::acquire`]; `InvalidArgument` inside an async runtime.
    pub fn acquire(&self, options: impl Into<AcquireOptions>) -> Result<Guard> {
        wait(|| self.inner.start_acquire(options.into())).map(Guard::new)
    }

    /// See [`crate::Lock::try_acquire`].
    ///
    /// # Errors
    /// Those of [`crate::Lock::try_acquire`]; `InvalidArgument` inside an async runtime.
    pub fn try_acquire(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        let tried = wait(|| self.inner.start_try_acquire(options.into()))?;
        Ok(tried.map(Guard::new))
    }

    /// Runs `work` under the lock and releases it whatever comes of it. `work` goes on if the lock
    /// is lost meanwhile: ask `guard.check()` before each step that needs it.
    ///
    /// # Errors
    /// Those of [`Lock::acquire`].
    pub fn using<T>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl FnOnce(&Guard) -> T,
    ) -> Result<T> {
        let guard = self.acquire(options)?;
        let done = work(&guard);
        // Whatever becomes of the release, the engine sees it through.
        let _ = guard.release();
        Ok(done)
    }
}

impl Semaphore {
    /// How many permits there are in all.
    pub fn limit(&self) -> u32 {
        self.inner.limit()
    }

    /// The older name of [`Semaphore::limit`].
    pub fn permits(&self) -> u32 {
        self.limit()
    }

    /// See [`crate::Semaphore::inspect`].
    ///
    /// # Errors
    /// Those of [`crate::Semaphore::inspect`]; `InvalidArgument` inside an async runtime.
    pub fn inspect(&self) -> Result<Inspection> {
        wait(|| self.inner.start_inspect())
    }
}

impl ModeLock {
    /// How it will be held.
    pub fn mode(&self) -> Mode {
        self.inner.mode()
    }
}

/// See [`crate::RwLock`].
///
/// ```
/// use quorlock::{Mode, blocking::Client};
/// let client = Client::connect(["memory://blocking-rwlock-doc"])?;
/// let page = client.rwlock("page:7");
/// let guard = page.upgradeable().acquire(())?;
/// guard.upgrade(())?;
/// assert_eq!(guard.mode(), Some(Mode::Write));
/// assert!(page.read().try_acquire(())?.is_none());
/// # Ok::<(), quorlock::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct RwLock {
    pub(super) inner: crate::locks::RwLock,
}

impl RwLock {
    /// The resource's name.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// See [`crate::RwLock::read`].
    pub fn read(&self) -> ModeLock {
        self.in_mode(Mode::Read)
    }

    /// See [`crate::RwLock::write`].
    pub fn write(&self) -> ModeLock {
        self.in_mode(Mode::Write)
    }

    /// See [`crate::RwLock::upgradeable`].
    pub fn upgradeable(&self) -> ModeLock {
        self.in_mode(Mode::Upgradeable)
    }

    /// See [`crate::RwLock::in_mode`].
    pub fn in_mode(&self, mode: Mode) -> ModeLock {
        let inner = self.inner.in_mode(mode);
        Lock { inner }
    }
}
