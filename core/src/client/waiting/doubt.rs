//! When a waiter doubts its home. The node that keeps the queue may have a key that nobody holds: its owner's release
//! never came there. So who is told that the lock is taken asks the other nodes as well: soon, and then seldom.

use std::time::Duration;

use tokio::time::Instant;

use crate::quorum::Nodes;

/// How long the first in the queue believes its home at first; half of it more or less, as all spans here.
const FIRST_LOOK: Duration = Duration::from_millis(50);
/// The same of who is to write: only the home knows of readers that go first, and a short turn is not to be doubted.
const FIRST_LOOK_TO_WRITE: Duration = Duration::from_millis(400);
/// How long it believes it at most, after so many looks in vain.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Whoever was called in vain asks the others after so long at most: the release may still be on its way to them.
const CALLED_IN_VAIN: Duration = Duration::from_millis(10);
/// Times that a holder's key runs out at are the same where they differ by no more.
const SAME: Duration = Duration::from_millis(30);

/// What one waiter thinks of what its home says.
#[derive(Debug, Default)]
pub(super) struct Doubt {
    /// When to ask the other nodes.
    next: Option<Instant>,
    /// How often that was in vain, since a connection to the home was made.
    vain: u32,
    /// The home, and the connection to it.
    home: Option<(usize, Option<u64>)>,
    /// When the key there runs out. It changes with each holder and each renewal, which show that somebody lives.
    expiry: Option<Instant>,
}

/// A node's word that somebody has the lock.
pub(super) struct Taken {
    /// The home; `None` where another node was asked.
    pub(super) home: Option<usize>,
    /// How many stand before the waiter.
    pub(super) place: u64,
    /// How long the key there will live.
    pub(super) left: Option<Duration>,
    /// Whether the waiter is to write, in a read/write lock.
    pub(super) writes: bool,
    /// Whether somebody won past the home lately, which makes its word worth little.
    pub(super) is_doubtful: bool,
}

impl Doubt {
    /// Somebody won past the home a moment ago: the others are to be asked at once.
    pub(super) fn now() -> Self {
        Doubt {
            next: Some(Instant::now()),
            ..Doubt::default()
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
    pub(super) fn was_vain(&mut self) {
        self.vain += 1;
        self.next = None;
    }

    /// Records that a node reports the lock as held. Only the first waiter checks that on the other nodes, because any
    /// other waiter would overtake by winning there.
    pub(super) fn taken(&mut self, nodes: &Nodes, word: &Taken) {
        if nodes.size() <= nodes.quorum() {
            // Without the home there is no majority.
            return;
        }
        if let Some(home) = word.home {
            self.compare(nodes, home, word.left);
        }
        if word.place > 0 {
            self.next = None;
        }
        if word.place > 0 || self.next.is_some() {
            return;
        }
        let first = match word.writes && !word.is_doubtful {
            true => FIRST_LOOK_TO_WRITE,
            false => FIRST_LOOK,
        };
        let span = match word.is_doubtful {
            true => first,
            false => (first * 2u32.saturating_pow(self.vain.min(6))).min(LOOK_EVERY),
        };
        self.next = Some(Instant::now() + span / 2 + nodes.jitter(span));
    }

    /// Notices where the home is another one, or has another holder than before: doubt begins anew.
    fn compare(&mut self, nodes: &Nodes, home: usize, left: Option<Duration>) {
        let here = Some((home, nodes.epoch(home)));
        let expiry = left.and_then(|left| Instant::now().checked_add(left));
        let apart = self.expiry.zip(expiry).map(|(last, now)| {
            let later = now.saturating_duration_since(last);
            later.max(last.saturating_duration_since(now))
        });
        if self.home.is_some() && self.home != here {
            // It may have restarted, which is when releases go astray.
            (self.next, self.vain) = (None, 0);
        } else if apart.is_some_and(|apart| apart > SAME) {
            self.next = None;
        }
        (self.home, self.expiry) = (here, expiry);
    }

    /// The waiter was called, and the home says that somebody has the lock.
    pub(super) fn called_in_vain(&mut self, nodes: &Nodes) {
        if nodes.size() > nodes.quorum() {
            self.vain = 0;
            self.next = Some(Instant::now() + nodes.jitter(CALLED_IN_VAIN));
        }
    }

    /// The home does not say that somebody has the lock: there is nothing to doubt.
    pub(super) fn free(&mut self) {
        self.next = None;
    }
}
