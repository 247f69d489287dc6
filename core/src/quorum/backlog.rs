//! Stores the marks that a node missed while it was unreachable.
//!
//! A *mark* is a key that a release writes to record that a run-once job is done or a ticket is *spent* (its job is
//! done, so it cannot be adopted again). Marks live much longer than locks, and survive more data loss if more nodes
//! have them. Each node therefore has a bounded in-memory queue of missed marks, which `cleanup.rs` sends after the
//! node reconnects. This is best effort: the queue drops its oldest marks when it is full, and is lost when the process
//! exits.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use crate::protocol::Command;
use crate::quorum::overdue::Overdue;

/// The most lock keys whose marks are kept for one node. If there are more, the oldest marks are dropped.
const KEYS_MAX: usize = 16_384;
/// How many marks are sent before waiting for their replies. Lock requests queue behind them.
const BATCH: usize = 64;

/// The marks that one node still needs. One task per node sends them after the node reconnects. Closing the client does
/// not wait for that task.
#[derive(Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    /// The queued marks, oldest first.
    marks: VecDeque<Mark>,
    /// The sum of [`Mark::keys`].
    keys: usize,
    pub(super) has_task: bool,
}

/// A release that writes a mark, or that undoes an unanswered request.
pub(super) struct Mark {
    pub(super) release: Command,
    pub(super) released_at: Instant,
    /// Set if the release undoes a request that a hung server may still run. It is then sent even without a mark.
    pub(super) overdue: Option<Overdue>,
}

impl Mark {
    /// Returns how many lock keys the release names, as a measure of its size in memory.
    fn keys(&self) -> usize {
        self.release.keys().map_or(1, |keys| keys.parts().len())
    }
}

impl State {
    pub(super) fn push(&mut self, mark: Mark) {
        self.keys += mark.keys();
        self.marks.push_back(mark);
        while self.keys > KEYS_MAX && self.pop().is_some() {}
    }

    fn pop(&mut self) -> Option<Mark> {
        let mark = self.marks.pop_front()?;
        self.keys -= mark.keys();
        Some(mark)
    }
}

impl Backlog {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the next marks to send. An empty result means that the task must exit.
    pub(super) fn next_batch(&self) -> Vec<Mark> {
        let mut state = self.state();
        let batch: Vec<Mark> = std::iter::from_fn(|| state.pop()).take(BATCH).collect();
        if batch.is_empty() {
            *state = State::default();
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Keys;

    #[test]
    fn the_oldest_marks_are_dropped_at_the_limit() {
        let mut state = State::default();
        for number in 0..KEYS_MAX + 10 {
            let keys = Keys::new("", &number.to_string()).expect("valid");
            state.push(Mark {
                release: Command::CheckQueue { keys },
                released_at: Instant::now(),
                overdue: None,
            });
        }
        assert_eq!((state.marks.len(), state.keys), (KEYS_MAX, KEYS_MAX));
        let oldest = state.pop().expect("full");
        assert_eq!(oldest.release.keys().map(Keys::name), Some("10"));
    }
}
