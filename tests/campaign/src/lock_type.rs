//! One way to acquire every type of lock.

use std::time::Duration;

use quorlock::blocking::{Client, Guard};
use quorlock::testing::types::Keys;
use quorlock::{AcquireOptions, Mode};

#[derive(Debug, Clone, Copy)]
pub enum LockType {
    Mutex,
    /// Always the same two resources.
    Multi,
    Semaphore {
        limit: u32,
        permits: u32,
    },
    ReadWrite(Mode),
    /// A job that is never completed, so that every caller gets a turn.
    Once,
}

pub const READ: LockType = LockType::ReadWrite(Mode::Read);
pub const WRITE: LockType = LockType::ReadWrite(Mode::Write);
pub const UPGRADEABLE: LockType = LockType::ReadWrite(Mode::Upgradeable);

impl LockType {
    /// Acquires the lock. With a `wait` of zero it makes one attempt and does not join the queue.
    pub fn acquire(self, client: &Client, name: &str, wait: Duration) -> quorlock::Result<Guard> {
        let options = AcquireOptions::new().wait(wait);
        match self {
            LockType::Mutex => client.mutex(name).acquire(options),
            LockType::Multi => client.multi(resources(name)).acquire(options),
            LockType::Semaphore { limit, permits } => {
                let semaphore = client.semaphore(name, limit);
                semaphore.acquire(options.permits(permits))
            }
            LockType::ReadWrite(mode) => client.rwlock(name).in_mode(mode).acquire(options),
            LockType::Once => {
                let begun = client.once(name, Duration::from_secs(60)).begin(options)?;
                Ok(begun.expect("the job is never completed"))
            }
        }
    }

    /// Returns the keys of each resource that has a queue.
    pub fn queued_keys(self, name: &str) -> Vec<Keys> {
        let keys = match self {
            LockType::Mutex | LockType::Once => vec![Keys::new("", name)],
            LockType::Multi => resources(name).map(|name| Keys::new("", &name)).into(),
            LockType::Semaphore { limit, permits } => {
                vec![Keys::semaphore("", name, limit, permits)]
            }
            LockType::ReadWrite(_) => vec![Keys::rwlock("", name)],
        };
        let keys = keys.into_iter();
        keys.map(|keys| keys.expect("a valid name")).collect()
    }
}

fn resources(name: &str) -> [String; 2] {
    [format!("{name}-a"), format!("{name}-b")]
}
