//! Detects forks, and stores values that must be recreated in a forked child.
//!
//! A child inherits the engine's memory but none of its threads. Any inherited mutex may be locked forever, and the
//! sockets are shared with the parent. So engine state is stamped with a [`ProcessEpoch`], and state from an earlier
//! epoch is leaked instead of used or dropped. A new epoch also starts if the engine thread and its runtime are *lost*:
//! the thread panicked, or the program closed the runtime's file descriptors.
//!
//! This file takes no lock, because a fork could happen while another thread holds it.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::ArcSwapOption;
use forkguard::Guard as ForkGuard;

use crate::error::{Error, ErrorKind, Result};
use crate::platform::process_number;

thread_local! {
    /// This thread's cached process identity, and the guard that detects a fork since it was cached.
    static CACHED: RefCell<Option<(ForkGuard, Process)>> = const { RefCell::new(None) };
}

/// The most recently identified process: this process or one of its ancestors.
static LATEST: ArcSwapOption<(ForkGuard, Process)> = ArcSwapOption::const_empty();

/// A process identity that differs from the identity of every process that it was forked from.
///
/// Store it next to a value, and compare it with [`Process::current`] to detect a fork. A process ID is not enough,
/// because a parent and its child can both have ID 1 in different PID namespaces.
///
/// ```
/// use quorlock::Process;
/// assert_eq!(Process::current(), Process::current());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Process {
    id: u32,
    /// The number of ancestor processes that called [`Process::current`] before they forked.
    forks: u32,
}

impl Process {
    /// Returns the identity of the current process. The result is cached for each thread until the next fork, so this
    /// normally makes no system call.
    pub fn current() -> Self {
        let cached = CACHED.try_with(|cached| {
            let mut cached = cached.try_borrow_mut().ok()?;
            let is_cached = cached
                .as_mut()
                .is_some_and(|(guard, _)| !guard.detected_fork());
            if !is_cached {
                *cached = Some(identify_current()?);
            }
            cached.as_ref().map(|(_, process)| *process)
        });
        // The cache is unavailable while the thread is exiting.
        let cached = cached.ok().flatten();
        cached.unwrap_or_else(|| match identify_current() {
            Some((_, process)) => process,
            None => Process::with_fork_count(0),
        })
    }

    fn with_fork_count(forks: u32) -> Self {
        let id = process_number();
        Process { id, forks }
    }

    /// Returns the process ID, as seen in the process's own PID namespace.
    pub fn id(self) -> u32 {
        self.id
    }
}

fn identify_current() -> Option<(ForkGuard, Process)> {
    identify(&LATEST, ForkGuard::detected_fork, || {
        ForkGuard::try_new().ok()
    })
}

/// Returns the current process and a fork guard for it, or `None` if no fork guard can be created. All threads get the
/// same identity, even if they race.
fn identify<G: Clone>(
    latest: &ArcSwapOption<(G, Process)>,
    was_forked: impl Fn(&mut G) -> bool,
    guard: impl Fn() -> Option<G>,
) -> Option<(G, Process)> {
    loop {
        let stored = latest.load_full();
        let mut forks = 0;
        if let Some(stored) = &stored {
            let (mut guard, process) = (**stored).clone();
            if !was_forked(&mut guard) {
                return Some((guard, process));
            }
            forks = process.forks + 1;
        }
        let fresh = Arc::new((guard()?, Process::with_fork_count(forks)));
        // If another thread wins this race, the next iteration reads its value.
        drop(latest.compare_and_swap(&stored, Some(fresh)));
    }
}

/// The number of times that this process has lost its engine thread, and with it the runtime.
static RUNTIMES_LOST: AtomicU32 = AtomicU32::new(0);

/// Starts a new epoch after the engine thread was lost. Every [`ProcessLocal`] is recreated on its next use.
pub(crate) fn advance_epoch() {
    RUNTIMES_LOST.fetch_add(1, Ordering::AcqRel);
}

/// Returns true if this process, or an ancestor before the fork, has lost an engine thread.
pub(crate) fn has_lost_runtime() -> bool {
    RUNTIMES_LOST.load(Ordering::Acquire) > 0
}

/// A period in which the process has neither forked nor lost its engine thread. State from another epoch must not be
/// used or dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessEpoch {
    process: Process,
    runtimes_lost: u32,
}

/// Returns the current epoch.
pub(crate) fn current_epoch() -> ProcessEpoch {
    ProcessEpoch {
        process: Process::current(),
        runtimes_lost: RUNTIMES_LOST.load(Ordering::Acquire),
    }
}

/// A value that is created on first use in each [`ProcessEpoch`].
///
/// A value from an earlier epoch is leaked. Dropping it would join threads that do not exist in a forked child, and
/// would use the parent's sockets.
pub(crate) struct ProcessLocal<T> {
    slot: ArcSwapOption<(ProcessEpoch, T)>,
}

impl<T: Clone> ProcessLocal<T> {
    /// Creates an empty slot.
    pub(crate) const fn empty() -> Self {
        ProcessLocal {
            slot: ArcSwapOption::const_empty(),
        }
    }

    /// Returns the current epoch's value, and creates it with `init` if there is none. Racing threads may each call
    /// `init`, but all get the same value.
    pub(crate) fn get_or_try_init(&self, init: impl FnOnce() -> Result<T>) -> Result<T> {
        let epoch = current_epoch();
        let stored = self.slot.load_full();
        if let Some(value) = stored.as_deref().filter(|(owner, _)| *owner == epoch) {
            return Ok(value.1.clone());
        }
        let fresh = Arc::new((epoch, init()?));
        let before = self
            .slot
            .compare_and_swap(&stored, Some(Arc::clone(&fresh)));
        let won_race = match (&*before, &stored) {
            (None, None) => true,
            (Some(before), Some(stored)) => Arc::ptr_eq(before, stored),
            _ => false,
        };
        if won_race {
            // Leak the replaced value, which belongs to an earlier epoch.
            std::mem::forget(stored);
            return Ok(fresh.1.clone());
        }
        // Another thread stored its value first.
        drop(fresh);
        self.get().ok_or_else(|| {
            Error::new(
                ErrorKind::Internal,
                "Quorlock's background thread stopped while it was starting. Retry the call",
            )
        })
    }

    /// Returns true if a value was created in this epoch or an earlier one.
    pub(crate) fn was_initialized(&self) -> bool {
        self.slot.load().is_some()
    }

    /// Returns the current epoch's value, if there is one.
    pub(crate) fn get(&self) -> Option<T> {
        let stored = self.slot.load_full()?;
        if stored.0 == current_epoch() {
            return Some(stored.1.clone());
        }
        // Another thread may replace the value, and dropping the last reference would then run its destructor.
        std::mem::forget(stored);
        None
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        let Some(value) = self.slot.swap(None) else {
            return;
        };
        if value.0 != current_epoch() {
            std::mem::forget(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Models PID namespaces, in which parent and child can both have ID 1.
    #[test]
    fn forked_child_differs_from_a_parent_with_the_same_id() {
        let (latest, forks) = (ArcSwapOption::const_empty(), Cell::new(0));
        let current = || {
            let was_forked = |seen: &mut u32| *seen != forks.get();
            let (_, process) =
                identify(&latest, was_forked, || Some(forks.get())).expect("a guard");
            process
        };
        let parent = current();
        assert_eq!(current(), parent, "counted once");
        let mut family = vec![parent];
        for _ in 0..3 {
            // Two forks: the process in between never identifies itself.
            forks.set(forks.get() + 2);
            let child = current();
            assert_eq!(child.id(), parent.id());
            assert!(!family.contains(&child), "{child:?} is one of {family:?}");
            assert_eq!(current(), child);
            family.push(child);
        }
    }

    #[test]
    fn all_threads_get_the_same_value() {
        static VALUE: ProcessLocal<Arc<u32>> = ProcessLocal::empty();
        let threads: Vec<_> = (0..8)
            .map(|n| {
                std::thread::spawn(move || VALUE.get_or_try_init(|| Ok(Arc::new(n))).expect("made"))
            })
            .collect();
        let values: Vec<_> = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect();
        assert!(values.iter().all(|value| Arc::ptr_eq(value, &values[0])));
    }
}
