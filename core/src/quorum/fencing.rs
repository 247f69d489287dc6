//! Fencing tokens: what a client proposes, how a quorum agrees, and what a holder reserves for the next.
//!
//! "The largest of the grants" repeats tokens, and writing it back to just any majority still goes
//! backwards. What holds: a value that a quorum of the granting nodes has, each while it still
//! held the key for us. Two successive holders share such a node, and there the later grant went
//! past the earlier token.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::protocol::FenceStatus;
use crate::types::FencingToken;

/// Proposals of one client: unix time in microseconds, moved to the tokens that took a second round,
/// so that clients whose wall clocks differ agree in one round all the same.
#[derive(Debug, Default)]
pub struct TokenProposer {
    last: AtomicU64,
    clock_offset: AtomicU64,
}

impl TokenProposer {
    /// A proposal at this time by the client's wall clock, larger than every earlier one.
    pub fn next(&self, wall_micros: u64) -> u64 {
        let at = wall_micros.saturating_add(self.clock_offset.load(Ordering::Relaxed));
        let later = |last: u64| Some(at.max(last.saturating_add(1)));
        match self
            .last
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, later)
        {
            Ok(last) | Err(last) => at.max(last.saturating_add(1)),
        }
    }

    /// The token that was agreed on in the end, at this time by the client's wall clock, where the
    /// proposal was not.
    pub fn learn(&self, token: FencingToken, wall_micros: u64) {
        let ahead = token.get().saturating_sub(wall_micros);
        self.clock_offset.store(ahead, Ordering::Relaxed);
        // A proposal too far in the future was cut by the servers: later ones begin at the token.
        self.last.store(token.get(), Ordering::Relaxed);
    }
}

/// What the grants of a round say about the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// A quorum has this value: it is the token.
    Token(FencingToken),
    /// Values differ, or a node has not counted yet: they must be brought to one.
    WriteBack,
    /// Fewer than a quorum of the nodes can count.
    Impossible,
}

/// Looks at what the counters of the nodes that granted say.
pub(crate) fn agree(
    granted: impl Iterator<Item = FenceStatus> + Clone,
    quorum: usize,
) -> Agreement {
    let able = granted
        .clone()
        .filter(|&counted| counted != FenceStatus::Unused);
    if able.count() < quorum {
        return Agreement::Impossible;
    }
    let tokens = granted.filter_map(|counted| match counted {
        FenceStatus::Raised(token) => Some(token),
        FenceStatus::Unused | FenceStatus::ProposalTooLow => None,
    });
    let same = |value: &FencingToken| tokens.clone().filter(|other| other == value).count();
    match tokens.clone().find(|value| same(value) >= quorum) {
        Some(token) => Agreement::Token(token),
        None => Agreement::WriteBack,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_of_equals_settles_it() {
        let at = |number| FencingToken::new(number).expect("in range");
        let agree = |numbers: &[u64], quorum| {
            let counted = numbers.iter().map(|&number| match number {
                0 => FenceStatus::Unused,
                1 => FenceStatus::ProposalTooLow,
                number => FenceStatus::Raised(at(number)),
            });
            agree(counted, quorum)
        };
        assert_eq!(agree(&[7, 7, 9], 2), Agreement::Token(at(7)));
        assert_eq!(agree(&[7, 8, 9], 2), Agreement::WriteBack);
        assert_eq!(agree(&[0, 0, 9], 2), Agreement::Impossible);
        assert_eq!(agree(&[0, 9, 9], 2), Agreement::Token(at(9)));
        assert_eq!(agree(&[1, 9, 9], 2), Agreement::Token(at(9)));
        assert_eq!(agree(&[1, 9], 2), Agreement::WriteBack);
        assert_eq!(agree(&[1, 1], 2), Agreement::WriteBack);
    }

    #[test]
    fn proposals_grow_and_follow_the_tokens_seen() {
        let proposals = TokenProposer::default();
        let token = |number| FencingToken::new(number).expect("in range");
        assert_eq!(proposals.next(100), 100);
        assert_eq!(proposals.next(100), 101);
        assert_eq!(proposals.next(90), 102);
        proposals.learn(token(500), 110);
        assert_eq!(proposals.next(120), 510);
        proposals.learn(token(300), 290);
        assert_eq!(proposals.next(300), 310);
    }
}
