//! When a waiter doubts its home. The node that keeps the queue may have a key that nobody holds: its owner's release
//! never came there. So who is told that the lock is taken asks the other nodes as well: soon, and then seldom.

use std::time::Duration;

use tokio::time::Instant;

use crate::quorum::NodeSet;

/// How long the first in the queue believes its home at first; half of it more or less, as all spans here.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(50);
/// The same of who is to write: only the home knows of readers that go first, and a short turn is not to be doubted.
const FIRST_CHECK_DELAY_WRITER: Duration = Duration::from_millis(400);
/// How long it believes it at most, after so many looks in vain.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Whoever was called in vain asks the others after so long at most: the release may still be on its way to them.
const CHECK_DELAY_AFTER_WAKEUP: Duration = Duration::from_millis(10);
/// Times that a holder's key runs out at are the same where they differ by no more.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(30);

/// What one waiter thinks of what its home says.
#[derive(Debug, Default)]
pub(super) struct StaleKeyCheck {
    /// When to ask the other nodes.
    next: Option<Instant>,
    /// How often that was in vain, since a connection to the home was made.
    vain: u32,
    /// The home, and the connection to it.
    queue_node: Option<(usize, Option<u64>)>,
    /// When the key there runs out. It changes with each holder and each renewal, which show that somebody lives.
    expiry: Option<Instant>,
}

/// A node's word that somebody has the lock.
pub(super) struct HeldReply {
    /// The home; `None` where another node was asked.
    pub(super) queue_node: Option<usize>,
    /// How many stand before the waiter.
    pub(super) waiters_ahead: u64,
    /// How long the key there will live.
    pub(super) key_ttl: Option<Duration>,
    /// Whether the waiter is to write, in a read/write lock.
    pub(super) writes: bool,
    /// Whether somebody won past the home lately, which makes its word worth little.
    pub(super) is_suspect: bool,
}

impl StaleKeyCheck {
    /// Somebody won past the home a moment ago: the others are to be asked at once.
    pub(super) fn immediate() -> Self {
        StaleKeyCheck {
            next: Some(Instant::now()),
            ..StaleKeyCheck::default()
        }
    }

    /// When to ask the others, if at all.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// How often the others were asked in vain.
    pub(super) fn vain(&self) -> u32 {
        self.vain
    }

    /// The others were asked, and somebody has the lock there too.
    pub(super) fn record_failed_check(&mut self) {
        self.vain += 1;
        self.next = None;
    }

    /// Records that a node reports the lock as held. Only the first waiter checks that on the other nodes, because any
    /// other waiter would overtake by winning there.
    pub(super) fn record_held(&mut self, nodes: &NodeSet, word: &HeldReply) {
        if nodes.size() <= nodes.quorum() {
            // Without the home there is no majority.
            return;
        }
        if let Some(home) = word.queue_node {
            self.reset_if_changed(nodes, home, word.key_ttl);
        }
        if word.waiters_ahead > 0 {
            self.next = None;
        }
        if word.waiters_ahead > 0 || self.next.is_some() {
            return;
        }
        let first = match word.writes && !word.is_suspect {
            true => FIRST_CHECK_DELAY_WRITER,
            false => FIRST_CHECK_DELAY,
        };
        let span = match word.is_suspect {
            true => first,
            false => (first * 2u32.saturating_pow(self.vain.min(6))).min(CHECK_INTERVAL_MAX),
        };
        self.next = Some(Instant::now() + span / 2 + nodes.env.jitter(span));
    }

    /// Notices where the home is another one, or has another holder than before: doubt begins anew.
    fn reset_if_changed(&mut self, nodes: &NodeSet, home: usize, left: Option<Duration>) {
        let here = Some((home, nodes.epoch(home)));
        let expiry = left.and_then(|left| Instant::now().checked_add(left));
        let apart = self.expiry.zip(expiry).map(|(last, now)| {
            let later = now.saturating_duration_since(last);
            later.max(last.saturating_duration_since(now))
        });
        if self.queue_node.is_some() && self.queue_node != here {
            // It may have restarted, which is when releases go astray.
            (self.next, self.vain) = (None, 0);
        } else if apart.is_some_and(|apart| apart > EXPIRY_TOLERANCE) {
            self.next = None;
        }
        (self.queue_node, self.expiry) = (here, expiry);
    }

    /// The waiter was called, and the home says that somebody has the lock.
    pub(super) fn record_held_after_wakeup(&mut self, nodes: &NodeSet) {
        if nodes.size() > nodes.quorum() {
            self.vain = 0;
            self.next = Some(Instant::now() + nodes.env.jitter(CHECK_DELAY_AFTER_WAKEUP));
        }
    }

    /// The home does not say that somebody has the lock: there is nothing to doubt.
    pub(super) fn cancel(&mut self) {
        self.next = None;
    }
}
