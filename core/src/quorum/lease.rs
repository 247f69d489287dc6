//! The state of a held lock.
//!
//! A *lease* is the right to use a lock until a deadline. [`LeaseState`] tracks that deadline as a state machine
//! without I/O, and takes the time as an argument. Its main invariant is that a lost or expired lease never becomes
//! valid again, because another client may have acquired the lock in between.
//!
//! [`HeldLock`] describes what the lease has stored on the nodes, so that it can be renewed and released. If the lock
//! was handed over from another process, it includes the *ticket* that authorized the handover (see `adopt.rs`).

use std::fmt;
use std::sync::Arc;

use crate::error::words;
use crate::node::CancelFlag;
use crate::protocol::{Claim, Command, Release, Request, SpentTicket, Wake};
use crate::quorum::queue_node::HolderPosition;
use crate::quorum::round::Sent;
use crate::types::{BootTime, FencingToken, Keys, OwnerToken, RwState, Ttl, deadline};

/// The reason why a lease was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// A majority of the nodes no longer has the lock's key.
    Majority,
    /// The lease expired, because renewal is off or no majority confirmed a renewal in time.
    Expired,
    /// The lock was held for the maximum time, `hold_max`.
    HoldLimit,
    /// The lease reached the maximum number of renewals, `renewals_max`.
    RenewalLimit,
    /// The event loop that uses the lock was unresponsive for too long. See [`Pulse`](crate::Pulse).
    HostSilent,
    /// The leader resigned.
    Resigned,
    /// The client was closed.
    Closed,
    /// An operator broke the lock with [`Client::break_lock`](crate::Client::break_lock).
    Broken,
}

impl Loss {
    words! {
        /// Returns the stable lowercase name that logs and metrics use, such as `hold_limit`.
        self;
        Loss::Majority => "majority",
        Loss::Expired => "expired",
        Loss::HoldLimit => "hold_limit",
        Loss::RenewalLimit => "renewal_limit",
        Loss::HostSilent => "host_silent",
        Loss::Resigned => "resigned",
        Loss::Closed => "closed",
        Loss::Broken => "broken",
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Loss::Majority => "the lock's key is missing or has another owner on a majority of the nodes",
            Loss::Expired => "the lease expired. Either renewal is off, or too few nodes confirmed a renewal in time",
            Loss::HoldLimit => "the lock reached its maximum hold time. Increase hold_max for longer work",
            Loss::RenewalLimit => "the lease reached its maximum number of renewals. Increase renewals_max or use a \
                longer TTL",
            Loss::HostSilent => "renewal stopped because the event loop was unresponsive for too long; check for \
                blocking calls",
            Loss::Resigned => "the leader resigned",
            Loss::Closed => "the client was closed while it held the lock",
            Loss::Broken => "an operator broke the lock",
        })
    }
}

/// The result of one renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewOutcome {
    /// A majority confirmed in time, so the validity was extended.
    Extended,
    /// Too few nodes confirmed. The lease is still held until its previous deadline.
    Unknown,
    /// The lease is lost.
    Lost(Loss),
    /// The holder released or detached the lease in the meantime, so the replies were ignored.
    Ended,
}

/// The status of a lease. `Lost` and `Ended` are final.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseStatus {
    /// The lease is held until its deadline.
    Held,
    /// The lease was lost against the holder's will.
    Lost(Loss),
    /// The holder released the lease, or detached it into a ticket.
    Ended,
}

/// The deadline and status of one lease.
#[derive(Debug, Clone)]
pub struct LeaseState {
    deadline: BootTime,
    status: LeaseStatus,
}

impl LeaseState {
    /// Creates a lease that is held until `deadline`.
    pub fn held_until(deadline: BootTime) -> Self {
        LeaseState {
            deadline,
            status: LeaseStatus::Held,
        }
    }

    /// Returns the recorded status. This does not check the deadline; [`LeaseState::is_held`] does.
    pub fn status(&self) -> LeaseStatus {
        self.status
    }

    /// Returns the time at which the lease expires unless it is renewed.
    pub fn deadline(&self) -> BootTime {
        self.deadline
    }

    /// Returns true if the lease is valid at `now`.
    pub fn is_held(&self, now: BootTime) -> bool {
        self.status == LeaseStatus::Held && now < self.deadline
    }

    /// Applies the `votes` on a renewal for `ttl` that was sent at `sent` and counted at `now`.
    ///
    /// The deadline moves only if a majority confirmed before the previous deadline. An expired lease is never revived.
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
        if votes.is_lost() {
            self.status = LeaseStatus::Lost(Loss::Majority);
            return RenewOutcome::Lost(Loss::Majority);
        }
        RenewOutcome::Unknown
    }

    /// Marks the lease as lost if its deadline has passed. Returns the loss only from the call that marks it.
    pub fn expire(&mut self, now: BootTime) -> Option<Loss> {
        (self.status == LeaseStatus::Held && now >= self.deadline).then(|| self.lose(Loss::Expired))
    }

    /// Moves the deadline to `deadline` if that is earlier. Call this before sending a renewal with a shorter TTL.
    pub fn limit_deadline(&mut self, deadline: BootTime) {
        self.deadline = self.deadline.min(deadline);
    }

    /// Sets the `deadline` after the same owner won another vote, such as an upgrade. Returns false, and changes
    /// nothing, if the lease is no longer held or `deadline` has passed.
    pub fn reacquire(&mut self, deadline: BootTime, now: BootTime) -> bool {
        let held = self.is_held(now) && now < deadline;
        if held {
            self.deadline = deadline;
        }
        held
    }

    /// Marks a held lease as lost, and returns `loss`.
    pub fn lose(&mut self, loss: Loss) -> Loss {
        if self.status == LeaseStatus::Held {
            self.status = LeaseStatus::Lost(loss);
        }
        loss
    }

    /// Ends the lease at the holder's request. Returns true if it was still valid at `now`.
    pub fn end(&mut self, now: BootTime) -> bool {
        let held = self.is_held(now);
        if self.status == LeaseStatus::Held {
            self.status = LeaseStatus::Ended;
        }
        held
    }

    /// Injected bug: accepts a renewal after the deadline.
    pub fn revive(&mut self, until: BootTime) {
        self.status = LeaseStatus::Held;
        self.deadline = until;
    }
}

/// The votes on the renewal of one lease.
#[derive(Debug, Clone, Copy)]
pub struct LeaseVotes {
    /// The number of configured nodes.
    pub nodes: usize,
    /// The number of nodes that form a majority.
    pub quorum: usize,
    /// The number of nodes that confirmed the renewal.
    pub renewed: usize,
    /// The number of nodes on which the key is missing or has another owner.
    pub gone: usize,
    /// The number of nodes on which the renewal set a missing key.
    pub restored: usize,
    /// The nodes that confirmed, one bit for each.
    pub renewed_by: u32,
}

impl LeaseVotes {
    /// Returns true if too many nodes lack the key for the remaining nodes to form a majority.
    pub fn is_lost(&self) -> bool {
        self.gone > self.nodes - self.quorum
    }
}

/// The data that is needed to renew or release a held lock.
#[derive(Debug, Clone)]
pub struct HeldLock {
    /// The locked keys.
    pub keys: Keys,
    /// The owner token, which is stored as the value of the keys.
    pub token: OwnerToken,
    /// The maximum time that one of the keys can live without a renewal.
    pub ttl: Ttl,
    /// The owner's state in a read/write lock, or `None` for other lock types.
    pub rw_state: Option<RwState>,
    /// The fencing token, if there is one.
    pub fence: Option<FencingToken>,
    /// The mark that the release writes: the adopted ticket is spent, or the run-once job is done.
    pub ticket: Option<SpentTicket>,
    /// The nodes to which the acquire was sent. The release goes to the same nodes.
    pub sent: Vec<Sent>,
    /// The flag that cancels the remaining requests of the acquire. A slow node may still report a missing script,
    /// which normally resends the request. That must not happen after the release was sent.
    pub cancel: CancelFlag,
    /// The holder's position in the queue, if the release may have to remove it.
    pub position: Option<Arc<HolderPosition>>,
}

impl HeldLock {
    /// Returns `command` unchanged, or wrapped with the owner's state if this is a read/write lock.
    pub(crate) fn wrap_command(&self, command: Command) -> Command {
        match self.rw_state {
            None => command,
            Some(rw_state) => Command::RwLock(rw_state, Box::new(command)),
        }
    }

    /// Returns a release that deletes the key and notifies the first waiter.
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

    /// Makes the release leave the ticket unspent or the job not done, so that a redelivered job can lock again. The
    /// release still deletes the publisher's key.
    pub fn leave_job_undone(&mut self) {
        if let Some(ticket) = &mut self.ticket {
            ticket.shorten(u64::MAX);
        }
    }

    /// Returns the ticket from which this lock was adopted, unless the lock had expired and was reacquired.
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
    pub(super) fn registration(&self, is_backed: bool) -> Option<Arc<Request>> {
        let spent = self.ticket.as_ref()?;
        let claim = Claim {
            keys: self.keys.clone(),
            token: self.token.clone(),
            ttl: self.ttl,
            proposal: None,
            respects_queue: false,
            queued_since: None,
            checks_flag: false,
            ignores_memory_limit: false,
            is_backed,
        };
        Some(Arc::from(self.wrap_command(Command::Adopt {
            claim,
            from: self.token.clone(),
            ticket: spent.ticket.clone(),
            job: spent.job_id(),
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
            restored: 0,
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

    /// The replies to a renewal can arrive after the lock was released.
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

    /// Checks every sequence of six events.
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
