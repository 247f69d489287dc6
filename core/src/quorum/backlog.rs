//! Marks of completed jobs and spent tickets that a node has missed because it was unreachable.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::FaultClass;
use crate::node::{ConnectionState, Mailbox};
use crate::protocol::Command;
use crate::quorum::NodeSet;
use crate::quorum::sweep::{release_status, with_remaining_retention};

/// The most lock keys whose marks are kept for one node. If there are more, the oldest marks are dropped.
const KEYS_MAX: usize = 16_384;
/// How many marks are sent before waiting for their replies. Lock requests queue behind them.
const BATCH: usize = 64;
/// The shortest and longest delay before marks are sent again to a node that is connected but rejects them.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The marks that one node still needs. One task per node sends them after it reconnects. Closing the client does not
/// wait for that task.
#[derive(Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Default)]
struct State {
    /// Oldest first.
    marks: VecDeque<Mark>,
    /// The sum of [`Mark::keys`].
    keys: usize,
    has_task: bool,
}

/// A release that writes a mark.
struct Mark {
    release: Command,
    released_at: Instant,
}

impl Mark {
    /// Returns how many lock keys the release names, as a measure of its size in memory.
    fn keys(&self) -> usize {
        self.release.keys().map_or(1, |keys| keys.parts().len())
    }
}

impl State {
    fn push(&mut self, mark: Mark) {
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
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the next marks to send. An empty result means that the task must exit.
    fn next_batch(&self) -> Vec<Mark> {
        let mut state = self.state();
        let batch: Vec<Mark> = std::iter::from_fn(|| state.pop()).take(BATCH).collect();
        if batch.is_empty() {
            *state = State::default();
        }
        batch
    }
}

/// Sends the mark of `release` to `node` when the node is reachable again. Does nothing if `release` writes no mark.
pub(super) fn send_mark_later(
    nodes: &Arc<NodeSet>,
    node: usize,
    release: &Command,
    released_at: Instant,
) {
    if !release.marks_done() {
        return;
    }
    let mut state = nodes.backlogs[node].state();
    state.push(Mark {
        release: release.for_node(false, false),
        released_at,
    });
    let has_task = std::mem::replace(&mut state.has_task, true);
    drop(state);
    if !has_task {
        nodes
            .env
            .spawner
            .spawn(Box::pin(drain(Arc::clone(nodes), node)));
    }
}

/// Sends marks until none is left or the node is closed.
async fn drain(nodes: Arc<NodeSet>, node: usize) {
    let backlog = &nodes.backlogs[node];
    let mut delay = RETRY_MIN;
    loop {
        let mut link = nodes.all[node].connection_state();
        let is_up = |link: &ConnectionState| matches!(link, ConnectionState::Up { .. });
        if link.wait_for(is_up).await.is_err() {
            return;
        }
        let batch = backlog.next_batch();
        if batch.is_empty() {
            return;
        }
        let mut sent = Vec::new();
        for mark in batch {
            let release = with_remaining_retention(&mark.release, mark.released_at.elapsed());
            // Otherwise its retention has expired.
            if release.marks_done() {
                let mailbox = Mailbox::new();
                let listener = Arc::clone(&mailbox) as _;
                nodes.submit(node, &release.into(), Instant::now(), listener);
                sent.push((mark, mailbox));
            }
        }
        let mut has_failed = false;
        for (mark, mailbox) in sent {
            match release_status(mailbox.next().await.result) {
                Ok(_) => {}
                Err(fault) if fault.class == FaultClass::Closed => return,
                Err(_) => {
                    has_failed = true;
                    backlog.state().push(mark);
                }
            }
        }
        if has_failed {
            sleep(delay).await;
            delay = RETRY_MAX.min(delay * 2);
        } else {
            delay = RETRY_MIN;
        }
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
            });
        }
        assert_eq!((state.marks.len(), state.keys), (KEYS_MAX, KEYS_MAX));
        let oldest = state.pop().expect("full");
        assert_eq!(oldest.release.keys().map(Keys::name), Some("10"));
    }
}
