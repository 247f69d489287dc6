//! What users ask for locks with. These describe a lock; only a guard has state.

mod election;
mod lock;
mod once;
mod rwlock;
mod semaphore;

pub use election::Election;
pub use lock::{Lock, Multi, Mutex, kind};
pub use once::Once;
pub use rwlock::{ModeLock, RwLock};
pub use semaphore::Semaphore;

use std::time::Duration;

use crate::client::Client;
use crate::config::AcquireOptions;
use crate::error::Result;
use crate::locks::lock::Target;

impl Client {
    /// The mutex of this name. No I/O.
    pub fn mutex(&self, name: impl Into<String>) -> Mutex {
        Lock::new(self.clone(), name.into(), Target::One)
    }

    /// A job of this name that is to be done once within `retention` (1 s to 366 days). No I/O; what is
    /// out of bounds is reported by the first call. Servers that keep nothing on disk forget it when they
    /// restart: with those, let this time pass between two restarts.
    pub fn once(&self, name: impl Into<String>, retention: Duration) -> Once {
        Once::new(self.mutex(name), retention)
    }

    /// The lock of several resources at once: all of them or none. No I/O.
    ///
    /// ```
    /// # use quorlock::blocking::Client;
    /// # let client = Client::connect(["memory://multi-doc"])?;
    /// let guard = client.multi(["account:1", "account:2"]).acquire(())?;
    /// assert_eq!(guard.resources(), ["account:1", "account:2"]);
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    pub fn multi<S: Into<String>>(&self, names: impl IntoIterator<Item = S>) -> Multi {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        Lock::new(self.clone(), names.join(", "), Target::Multi(names))
    }

    /// The semaphore of this name, which so many permits may be taken of at a time. No I/O.
    ///
    /// ```
    /// # use quorlock::{AcquireOptions, blocking::Client};
    /// # let client = Client::connect(["memory://semaphore-doc"])?;
    /// let printers = client.semaphore("printers", 3);
    /// let two = printers.acquire(AcquireOptions::new().permits(2))?;
    /// assert_eq!(two.slots().len(), 2);
    /// let one = printers.acquire(())?;
    /// assert!(printers.try_acquire(())?.is_none());
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    pub fn semaphore(&self, name: impl Into<String>, limit: u32) -> Semaphore {
        Lock::new(self.clone(), name.into(), Target::Permits(limit))
    }

    /// Campaigns for the leadership of `name` from now on, in the background: see [`Election`]. Takes the
    /// ttl of a tenure's lease, and its `hold_max` where leaders are to take turns; a candidate waits for as
    /// long as it takes and its lease is always renewed.
    ///
    /// # Errors
    /// `InvalidArgument`, also where the options name a wait or no renewal; `Closed`.
    pub fn elect(
        &self,
        name: impl AsRef<str>,
        options: impl Into<AcquireOptions>,
    ) -> Result<Election> {
        Election::begin(self, name.as_ref(), &options.into())
    }

    /// The read/write lock of this name. No I/O.
    pub fn rwlock(&self, name: impl Into<String>) -> RwLock {
        RwLock::new(self.clone(), name.into())
    }
}
