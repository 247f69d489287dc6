//! The lock for code that blocks.

use std::time::Duration;

use crate::blocking::{Guard, wait};
use crate::config::AcquireOptions;
use crate::error::{Error, Result};
use crate::locks::kind;
use crate::quorum::Released;
use crate::report::Inspection;
use crate::types::{FencingToken, Mode};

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

/// See [`crate::Once`].
#[derive(Debug, Clone)]
pub struct Once {
    pub(super) inner: crate::locks::Once,
}

impl Once {
    /// The job's name.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// See [`crate::Once::begin`].
    ///
    /// # Errors
    /// Those of [`crate::Once::begin`]; `InvalidArgument` inside an async runtime.
    pub fn begin(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        let begun = wait(|| self.inner.start_begin(options.into()))?;
        Ok(begun.map(Guard::new))
    }

    /// See [`crate::Once::run`]; `work` goes on if the lock is lost meanwhile, and is an error then.
    ///
    /// # Errors
    /// Those of [`crate::Once::run`]; `InvalidArgument` inside an async runtime.
    pub fn run<T, E: From<Error>>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let Some(guard) = self.begin(options)? else {
            return Ok(None);
        };
        let done = work(&guard)?;
        guard.complete()?;
        Ok(Some(done))
    }

    /// See [`crate::Once::is_done`].
    ///
    /// # Errors
    /// Those of [`crate::Once::is_done`]; `InvalidArgument` inside an async runtime.
    pub fn is_done(&self) -> Result<bool> {
        wait(|| self.inner.start_is_done())
    }
}

/// A candidate for a leadership; see [`crate::Election`]. Dropping it hands over in the background.
#[derive(Debug)]
pub struct Election {
    pub(super) inner: crate::locks::Election,
}

impl Election {
    /// The name that is led.
    pub fn name(&self) -> &str {
        self.inner.name()
    }

    /// See [`crate::Election::is_leader`].
    pub fn is_leader(&self) -> bool {
        self.inner.is_leader()
    }

    /// See [`crate::Election::fencing_token`].
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner.fencing_token()
    }

    /// See [`crate::Election::wait_until_leader`].
    ///
    /// # Errors
    /// Those of [`crate::Election::wait_until_leader`]; `InvalidArgument` inside an async runtime.
    pub fn wait_until_leader(&self) -> Result<Guard> {
        wait(|| self.inner.start_wait_until_leader(None)).map(Guard::new)
    }

    /// See [`crate::Election::wait_until_leader_within`].
    ///
    /// # Errors
    /// Those of [`crate::Election::wait_until_leader_within`]; `InvalidArgument` inside an async runtime.
    pub fn wait_until_leader_within(&self, limit: Duration) -> Result<Guard> {
        wait(|| self.inner.start_wait_until_leader(Some(limit))).map(Guard::new)
    }

    /// The older name of [`Election::wait_until_leader`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader`].
    pub fn won(&self) -> Result<Guard> {
        self.wait_until_leader()
    }

    /// The older name of [`Election::wait_until_leader_within`].
    ///
    /// # Errors
    /// Those of [`Election::wait_until_leader_within`].
    pub fn won_within(&self, limit: Duration) -> Result<Guard> {
        self.wait_until_leader_within(limit)
    }

    /// See [`crate::Election::leader`].
    ///
    /// # Errors
    /// Those of [`crate::Election::leader`]; `InvalidArgument` inside an async runtime.
    pub fn leader(&self) -> Result<Option<String>> {
        wait(|| self.inner.start_leader())
    }

    /// See [`crate::Election::trouble`].
    pub fn trouble(&self) -> Option<Error> {
        self.inner.trouble()
    }

    /// See [`crate::Election::resign`].
    ///
    /// # Errors
    /// Those of [`crate::Election::resign`]; `InvalidArgument` inside an async runtime.
    pub fn resign(&self) -> Result<Released> {
        wait(|| self.inner.start_resign())
    }
}
