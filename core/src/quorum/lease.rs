//! The life of one lease, as a state machine without clock or I/O: time is an argument.

use std::fmt;
use std::sync::Arc;

use crate::error::words;
use crate::node::CancelFlag;
use crate::protocol::{Claim, Command, Release, Request, SpentTicket, Wake};
use crate::quorum::queue_node::HolderPosition;
use crate::quorum::round::Sent;
use crate::types::{BootTime, FencingToken, Keys, OwnerToken, RwState, Ttl, deadline};

/// Why a lease was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// A majority of the nodes no longer has the key.
    Majority,
    /// The validity ran out: renewal is off, or no majority confirmed it in time.
    Expired,
    /// The longest time a lease may be held was reached.
    HoldLimit,
    /// The largest number of renewals was reached.
    RenewalLimit,
    /// The event loop that uses the lock has not answered for too long.
    HostSilent,
    /// The leader resigned.
    Resigned,
    /// Its client was closed.
    Closed,
}

impl Loss {
    words! {
        /// The reason in one stable lower-case word, as logs and metrics show it.
        self;
        Loss::Majority => "majority",
        Loss::Expired => "expired",
        Loss::HoldLimit => "hold_limit",
        Loss::RenewalLimit => "renewal_limit",
        Loss::HostSilent => "host_silent",
        Loss::Resigned => "resigned",
        Loss::Closed => "closed",
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Loss::Majority => "a majority of the nodes no longer has the key",
            Loss::Expired => "its time ran out: renewal is off, or no majority confirmed it",
            Loss::HoldLimit => "the longest time a lease may be held was reached",
            Loss::RenewalLimit => "the largest number of renewals was reached",
            Loss::HostSilent => "the event loop that uses it has not answered for too long",
            Loss::Resigned => "the leader resigned",
            Loss::Closed => "its client was closed",
        })
    }
}

/// What one try to renew came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewOutcome {
    /// A majority confirmed in time: the validity is extended.
    Extended,
    /// Too few answers: the old deadline stands.
    Unknown,
    /// It cannot be held any more.
    Lost(Loss),
    /// Its holder ended it meanwhile: the answers mean nothing any more.
    Ended,
}

/// Where a lease stands. There is no way back from `Lost` or `Ended`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseStatus {
    /// Held until the deadline.
    Held,
    /// Lost, once and for good.
    Lost(Loss),
    /// Released, or handed over.
    Ended,
}

/// One lease.
#[derive(Debug, Clone)]
pub struct LeaseState {
    deadline: BootTime,
    status: LeaseStatus,
}

impl LeaseState {
    /// A lease held until `deadline`.
    pub fn held_until(deadline: BootTime) -> Self {
        LeaseState {
            deadline,
            status: LeaseStatus::Held,
        }
    }

    /// Where it stands, its deadline apart.
    pub fn status(&self) -> LeaseStatus {
        self.status
    }

    /// The instant from which it may not be used, unless renewed before.
    pub fn deadline(&self) -> BootTime {
        self.deadline
    }

    /// True where it may be used at `now`.
    pub fn is_held(&self, now: BootTime) -> bool {
        self.status == LeaseStatus::Held && now < self.deadline
    }

    /// A renewal with `ttl`, asked for at `sent` and counted at `now`: `renewed` nodes confirmed
    /// it, `gone` said that the key is no longer this lease's. On anything but a majority before
    /// the old deadline, the old deadline stands.
    pub fn renew(
        &mut self,
        sent: BootTime,
        now: BootTime,
        ttl: Ttl,
        votes: LeaseVotes,
    ) -> RenewOutcome {
        match self.status {
            LeaseStatus::Held => {}
            LeaseStatus::Lost(loss) => return RenewOutcome::Lost(loss),
            LeaseStatus::Ended => return RenewOutcome::Ended,
        }
        if let Some(loss) = self.expire(now) {
            return RenewOutcome::Lost(loss);
        }
        if votes.renewed >= votes.quorum {
            self.deadline = self.deadline.max(deadline(sent, ttl));
            return RenewOutcome::Extended;
        }
        // A key that is gone is not set again, so this majority can never come together.
        if votes.gone > votes.nodes - votes.quorum {
            self.status = LeaseStatus::Lost(Loss::Majority);
            return RenewOutcome::Lost(Loss::Majority);
        }
        RenewOutcome::Unknown
    }

    /// Notices that the deadline has passed; says so once.
    pub fn expire(&mut self, now: BootTime) -> Option<Loss> {
        (self.status == LeaseStatus::Held && now >= self.deadline).then(|| self.lose(Loss::Expired))
    }

    /// Its keys are about to be given less time: it may be used until `deadline` at most, unless renewed.
    pub fn limit_deadline(&mut self, deadline: BootTime) {
        self.deadline = self.deadline.min(deadline);
    }

    /// A claim of the same owner was won at `now`, until `deadline`; false where the lease is over.
    pub fn reacquire(&mut self, deadline: BootTime, now: BootTime) -> bool {
        let held = self.is_held(now) && now < deadline;
        if held {
            self.deadline = deadline;
        }
        held
    }

    /// Ends the lease as lost.
    pub fn lose(&mut self, loss: Loss) -> Loss {
        if self.status == LeaseStatus::Held {
            self.status = LeaseStatus::Lost(loss);
        }
        loss
    }

    /// Ends the lease by its holder's will; true where it was held until now.
    pub fn end(&mut self, now: BootTime) -> bool {
        let held = self.is_held(now);
        if self.status == LeaseStatus::Held {
            self.status = LeaseStatus::Ended;
        }
        held
    }

    /// The planted bug: an extension counted after the deadline.
    pub fn revive(&mut self, until: BootTime) {
        self.status = LeaseStatus::Held;
        self.deadline = until;
    }
}

/// The answers to one renewal.
#[derive(Debug, Clone, Copy)]
pub struct LeaseVotes {
    /// Configured nodes.
    pub nodes: usize,
    /// How many make a majority.
    pub quorum: usize,
    /// Nodes that confirmed.
    pub renewed: usize,
    /// Nodes where the key is gone or another's.
    pub gone: usize,
    /// The nodes that confirmed, one bit for each.
    pub renewed_by: u32,
}

/// What a release needs to know of a lease.
#[derive(Debug, Clone)]
pub struct HeldLock {
    /// The resource.
    pub keys: Keys,
    /// The owner.
    pub token: OwnerToken,
    /// How long a key of it can live.
    pub ttl: Ttl,
    /// How its owner stands in a read/write lock; `None` for every other lock.
    pub rw_state: Option<RwState>,
    /// Its fencing token.
    pub fence: Option<FencingToken>,
    /// The ticket it was adopted by, to be marked as spent; or the mark of a job that runs once.
    pub ticket: Option<SpentTicket>,
    /// Where the claim went that won it.
    pub sent: Vec<Sent>,
    /// Stops what is left of that claim. A majority won without the last nodes; where one of them
    /// does not know the script any more, the claim is sent a second time, and must not be once the
    /// release is on its way.
    pub cancel: CancelFlag,
    /// The holder's position in the queue, if the release may have to remove it.
    pub position: Option<Arc<HolderPosition>>,
}

impl HeldLock {
    /// A command about this lock, in the words of its kind.
    pub(crate) fn wrap_command(&self, command: Command) -> Command {
        match self.rw_state {
            None => command,
            Some(stance) => Command::RwLock(stance, Box::new(command)),
        }
    }

    /// A release that deletes the key and calls the first waiter.
    pub(super) fn plain_release(&self) -> Release {
        Release {
            keys: self.keys.clone(),
            token: self.token.clone(),
            fence: None,
            tombstone_ms: 0,
            spent: None,
            wake: Wake::IfFree,
            requeue: None,
        }
    }

    /// The ticket that it came by, if it did without a gap.
    pub fn adopted(&self) -> Option<&SpentTicket> {
        let spent = self.ticket.as_ref();
        spent.filter(|spent| spent.from != self.token)
    }

    /// Returns the worker lock of this lease's ticket, if the lock type needs one.
    pub fn worker_lock(&self) -> Option<Keys> {
        let spent = self.ticket.as_ref()?;
        let needs_one = self.keys.needs_worker_lock();
        needs_one.then(|| self.keys.worker_lock(&spent.ticket))
    }

    /// Returns the command that registers this owner as its ticket's worker, on nodes where the owner has the lock.
    pub(super) fn registration(&self) -> Option<Arc<Request>> {
        let spent = self.ticket.as_ref()?;
        let claim = Claim {
            keys: self.keys.clone(),
            token: self.token.clone(),
            ttl: self.ttl,
            proposal: None,
            respects_queue: false,
            queued_since: None,
            checks_flag: false,
        };
        Some(Arc::from(self.wrap_command(Command::Adopt {
            claim,
            from: self.token.clone(),
            ticket: spent.ticket.clone(),
            retention_ms: spent.retention_ms,
            takes_free: false,
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(ms: u64) -> BootTime {
        BootTime::default() + Duration::from_millis(ms)
    }

    fn votes(renewed: usize, gone: usize) -> LeaseVotes {
        LeaseVotes {
            nodes: 5,
            quorum: 3,
            renewed,
            gone,
            renewed_by: 0,
        }
    }

    fn ttl() -> Ttl {
        Ttl::from_millis(1000).expect("in bounds")
    }

    #[test]
    fn a_majority_in_time_extends() {
        let mut lease = LeaseState::held_until(at(988));
        assert_eq!(
            lease.renew(at(300), at(310), ttl(), votes(3, 0)),
            RenewOutcome::Extended
        );
        assert_eq!(lease.deadline(), at(1288));
        assert!(lease.is_held(at(1287)));
        assert!(!lease.is_held(at(1288)));
    }

    #[test]
    fn a_majority_too_late_is_a_loss() {
        let mut lease = LeaseState::held_until(at(988));
        assert_eq!(
            lease.renew(at(900), at(988), ttl(), votes(5, 0)),
            RenewOutcome::Lost(Loss::Expired)
        );
        assert_eq!(
            lease.renew(at(989), at(990), ttl(), votes(5, 0)),
            RenewOutcome::Lost(Loss::Expired)
        );
        assert!(!lease.is_held(at(0)));
    }

    /// Found by the simulation: the answers to a renewal on its way when the lock was released.
    #[test]
    fn an_ended_lease_is_not_renewed() {
        let mut lease = LeaseState::held_until(at(988));
        assert!(lease.end(at(305)));
        assert_eq!(
            lease.renew(at(300), at(310), ttl(), votes(5, 0)),
            RenewOutcome::Ended
        );
        assert_eq!(lease.deadline(), at(988));
    }

    #[test]
    fn too_few_answers_leave_the_deadline() {
        let mut lease = LeaseState::held_until(at(988));
        assert_eq!(
            lease.renew(at(300), at(350), ttl(), votes(2, 2)),
            RenewOutcome::Unknown
        );
        assert_eq!(lease.deadline(), at(988));
        assert_eq!(
            lease.renew(at(400), at(450), ttl(), votes(2, 3)),
            RenewOutcome::Lost(Loss::Majority)
        );
    }

    /// Every sequence of six events from every kind ends with what was lost staying lost.
    #[test]
    fn nothing_lost_is_ever_held_again() {
        let events = 6usize;
        for code in 0..events.pow(6) {
            let mut lease = LeaseState::held_until(at(988));
            let mut rest = code;
            let mut now = 0;
            let mut dead = false;
            for _ in 0..6 {
                match rest % events {
                    0 => now += 200,
                    1 => now += 990,
                    2 => drop(lease.renew(at(now), at(now + 5), ttl(), votes(3, 0))),
                    3 => drop(lease.renew(at(now), at(now + 5), ttl(), votes(0, 3))),
                    4 => drop(lease.renew(at(now), at(now + 2000), ttl(), votes(5, 0))),
                    _ => drop(lease.expire(at(now))),
                }
                let held = lease.is_held(at(now));
                assert!(!(dead && held), "revived by {code}");
                dead |= !held;
                rest /= events;
            }
        }
    }
}
