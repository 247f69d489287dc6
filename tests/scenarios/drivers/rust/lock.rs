//! Acquires the type of lock that a request specifies.

use quorlock::{AcquireOptions, Client, Guard, Mode, Pending, Result, blocking};

/// A lock of any kind, as a request describes it.
pub(crate) enum Lock {
    Mutex(String),
    Semaphore(String, u32),
    Multi(Vec<String>),
    Shared(String, Mode),
}

impl Lock {
    /// Starts an acquire. The async variant awaits the result, and the blocking variant polls it.
    pub(crate) fn start_acquire(&self, client: &Client, options: AcquireOptions) -> Pending<Guard> {
        match self {
            Lock::Mutex(name) => client.mutex(name).start_acquire(options),
            Lock::Semaphore(name, permits) => {
                client.semaphore(name, *permits).start_acquire(options)
            }
            Lock::Multi(names) => client.multi(names).start_acquire(options),
            Lock::Shared(name, mode) => client.rwlock(name).in_mode(*mode).start_acquire(options),
        }
    }

    pub(crate) async fn try_acquire(
        &self,
        client: &Client,
        options: AcquireOptions,
    ) -> Result<Option<Guard>> {
        match self {
            Lock::Mutex(name) => client.mutex(name).try_acquire(options).await,
            Lock::Semaphore(name, permits) => {
                client.semaphore(name, *permits).try_acquire(options).await
            }
            Lock::Multi(names) => client.multi(names).try_acquire(options).await,
            Lock::Shared(name, mode) => {
                let lock = client.rwlock(name).in_mode(*mode);
                lock.try_acquire(options).await
            }
        }
    }

    pub(crate) fn try_acquire_blocking(
        &self,
        client: &blocking::Client,
        options: AcquireOptions,
    ) -> Result<Option<blocking::Guard>> {
        match self {
            Lock::Mutex(name) => client.mutex(name).try_acquire(options),
            Lock::Semaphore(name, permits) => client.semaphore(name, *permits).try_acquire(options),
            Lock::Multi(names) => client.multi(names).try_acquire(options),
            Lock::Shared(name, mode) => client.rwlock(name).in_mode(*mode).try_acquire(options),
        }
    }
}
