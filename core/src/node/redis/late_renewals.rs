use crate::error::Fault;
use crate::node::redis::pipe::InFlight;
use crate::protocol::{Command, RenewStatus, Reply};
use crate::types::{OwnerToken, Ttl};

/// The script-less renewals that may still arrive over a closed connection to one node.
///
/// `SET … IFEQ … PX` always sets the expiry, and the server cannot detect that it is late. If such a renewal was never
/// answered and its connection could not be killed, the key can drop to that renewal's TTL at any time. This node's
/// confirmation of a longer TTL for the same owner therefore does not count.
#[derive(Default)]
pub(super) struct LateRenewals(Vec<Unanswered>);

struct Unanswered {
    owner: OwnerToken,
    ttl: Ttl,
    /// The connection that it was sent on.
    epoch: u64,
}

impl LateRenewals {
    /// Records the renewals that are still unanswered when the connection numbered `epoch` closes.
    pub(super) fn record(&mut self, pipe: &InFlight, epoch: u64) {
        for entry in pipe.sent.iter().filter(|entry| !entry.capabilities.scripts) {
            if let Command::Extend { leases, .. } = &**entry.submission.command {
                self.0.extend(leases.iter().map(|lease| Unanswered {
                    owner: lease.token.clone(),
                    ttl: lease.ttl,
                    epoch,
                }));
            }
        }
    }

    /// Forgets the renewals of a connection that the server has killed.
    pub(super) fn connection_killed(&mut self, epoch: u64) {
        self.0.retain(|late| late.epoch != epoch);
    }

    /// Removes the confirmations from `result` that a late renewal could invalidate. Forgets an owner that releases.
    pub(super) fn discount(&mut self, command: &Command, result: &mut Result<Reply, Fault>) {
        if self.0.is_empty() {
            return;
        }
        match (command, result) {
            (Command::Release(release), _) => self.0.retain(|late| late.owner != release.token),
            (Command::Extend { leases, .. }, Ok(Reply::Extended(words))) => {
                for (lease, word) in leases.iter().zip(words) {
                    let shortens =
                        |late: &Unanswered| late.owner == lease.token && late.ttl < lease.ttl;
                    if self.0.iter().any(shortens) {
                        *word = RenewStatus::Unconfirmed;
                    }
                }
            }
            _ => {}
        }
    }
}
