//! Which process this is, and values that belong to one and are made anew in a forked child.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::ArcSwapOption;
use forkguard::Guard;

use crate::error::{Error, ErrorKind, Result};
use crate::platform::process_number;

thread_local! {
    /// This process as the thread knows it, and what tells that it was forked since.
    static CACHED: RefCell<Option<(Guard, Process)>> = const { RefCell::new(None) };
}

/// The last process that asked: this one, or one that it was forked from.
static LATEST: ArcSwapOption<(Guard, Process)> = ArcSwapOption::const_empty();

/// One process, told apart from all that it was forked from.
///
/// Its number alone would not do: the first process in a PID namespace has the number 1, and so has the
/// first in a namespace that it makes itself.
///
/// ```
/// use quorlock::Process;
/// assert_eq!(Process::current(), Process::current());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Process {
    id: u32,
    /// How many forks with a use of this crate between them lie behind it.
    forks: u32,
}

impl Process {
    /// The process that asks. The system is asked once per thread and fork: each time, that took a fifth of a call's
    /// own processor time.
    pub fn current() -> Self {
        let known = CACHED.try_with(|known| {
            let mut known = known.try_borrow_mut().ok()?;
            let is_known = known
                .as_mut()
                .is_some_and(|(guard, _)| !guard.detected_fork());
            if !is_known {
                *known = Some(identify_current()?);
            }
            known.as_ref().map(|(_, process)| *process)
        });
        // A thread that ends knows nothing any more.
        let known = known.ok().flatten();
        known.unwrap_or_else(|| match identify_current() {
            Some((_, process)) => process,
            None => Process::with_fork_count(0),
        })
    }

    fn with_fork_count(forks: u32) -> Self {
        let id = process_number();
        Process { id, forks }
    }

    /// Its number, as it knows it itself.
    pub fn id(self) -> u32 {
        self.id
    }
}

fn identify_current() -> Option<(Guard, Process)> {
    identify(&LATEST, Guard::detected_fork, || Guard::try_new().ok())
}

/// This process, counted once, whichever of its threads looks first; `None` where nothing tells of forks.
///
/// No lock is taken, for the reason that [`ProcessLocal`] gives.
fn identify<G: Clone>(
    last: &ArcSwapOption<(G, Process)>,
    was_forked: impl Fn(&mut G) -> bool,
    guard: impl Fn() -> Option<G>,
) -> Option<(G, Process)> {
    loop {
        let present = last.load_full();
        let mut forks = 0;
        if let Some(present) = &present {
            let (mut guard, process) = (**present).clone();
            if !was_forked(&mut guard) {
                return Some((guard, process));
            }
            forks = process.forks + 1;
        }
        let fresh = Arc::new((guard()?, Process::with_fork_count(forks)));
        // Who was slower finds what the faster one has put there.
        drop(last.compare_and_swap(&present, Some(fresh)));
    }
}

/// How often this process has lost its engine.
static RUNTIMES_LOST: AtomicU32 = AtomicU32::new(0);

/// The engine is lost: what belongs to this process is made anew on the next use.
pub(crate) fn advance_epoch() {
    RUNTIMES_LOST.fetch_add(1, Ordering::AcqRel);
}

/// True where this process has lost an engine.
pub(crate) fn has_lost_runtime() -> bool {
    RUNTIMES_LOST.load(Ordering::Acquire) > 0
}

/// This process for as long as it has its engine. What was made in another life, before a fork or with an engine that
/// was lost, must not be touched any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessEpoch {
    process: Process,
    runtimes_lost: u32,
}

/// The present life of this process.
pub(crate) fn current_epoch() -> ProcessEpoch {
    ProcessEpoch {
        process: Process::current(),
        runtimes_lost: RUNTIMES_LOST.load(Ordering::Acquire),
    }
}

/// A value made on first use in each process. What a child inherits is leaked, never dropped:
/// dropping it would join threads that do not exist there, and touch sockets of the parent.
///
/// No lock is taken, because one held by another thread during the fork would never be freed in
/// the child.
pub(crate) struct ProcessLocal<T> {
    slot: ArcSwapOption<(ProcessEpoch, T)>,
}

impl<T: Clone> ProcessLocal<T> {
    /// Nothing made yet.
    pub(crate) const fn empty() -> Self {
        ProcessLocal {
            slot: ArcSwapOption::const_empty(),
        }
    }

    /// This process's value, made by `make` if there is none.
    pub(crate) fn get_or_try_init(&self, make: impl FnOnce() -> Result<T>) -> Result<T> {
        let process = current_epoch();
        let present = self.slot.load_full();
        if let Some(value) = present.as_deref().filter(|(owner, _)| *owner == process) {
            return Ok(value.1.clone());
        }
        let fresh = Arc::new((process, make()?));
        let before = self
            .slot
            .compare_and_swap(&present, Some(Arc::clone(&fresh)));
        let ours = match (&*before, &present) {
            (None, None) => true,
            (Some(before), Some(present)) => Arc::ptr_eq(before, present),
            _ => false,
        };
        if ours {
            std::mem::forget(present);
            return Ok(fresh.1.clone());
        }
        // Another thread of this process was faster.
        drop(fresh);
        self.get()
            .ok_or_else(|| Error::new(ErrorKind::Internal, "the value of this process vanished"))
    }

    /// True where there is a value, be it that of a process which this one was forked from.
    pub(crate) fn was_initialized(&self) -> bool {
        self.slot.load().is_some()
    }

    /// This process's value, if it was made here.
    pub(crate) fn get(&self) -> Option<T> {
        let present = self.slot.load_full()?;
        if present.0 == current_epoch() {
            return Some(present.1.clone());
        }
        std::mem::forget(present);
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

    /// As in PID namespaces, whose first process always has the number 1.
    #[test]
    fn a_fork_is_another_process_though_it_has_the_same_number() {
        let (last, forks) = (ArcSwapOption::const_empty(), Cell::new(0));
        let current = || {
            let was_forked = |seen: &mut u32| *seen != forks.get();
            let (_, process) = identify(&last, was_forked, || Some(forks.get())).expect("it tells");
            process
        };
        let parent = current();
        assert_eq!(current(), parent, "counted once");
        let mut family = vec![parent];
        for _ in 0..3 {
            // Of a child that never asks only its own children hear.
            forks.set(forks.get() + 2);
            let child = current();
            assert_eq!(child.id(), parent.id());
            assert!(!family.contains(&child), "{child:?} is one of {family:?}");
            assert_eq!(current(), child);
            family.push(child);
        }
    }

    #[test]
    fn one_value_per_process_whoever_asks() {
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
