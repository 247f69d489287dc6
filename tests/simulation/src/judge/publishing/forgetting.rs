//! The oracles for `forget`: it never races with a running job, a removed record does not return, and each call
//! permits at most one more completed run. See "Forgetting a job" in `docs/internals/proofs.md`.

use quorlock::Fault;
use quorlock::testing::protocol::{Command, Reply};
use quorlock::testing::types::TicketId;

use crate::counts::Count;
use crate::judge::marks::Mark;
use crate::judge::{Judge, Oracle};
use crate::net::Net;
use crate::net::calendar::Arrival;

/// A copy that arrives this long after the record was shortened is outside the guarantee, in microseconds.
const COPY_DELAY_MAX: u64 = 1_000_000;

/// A request of `forget` that takes this long may have been overtaken by the call's next read, in microseconds.
const REQUEST_DELAY_MAX: u64 = 50_000;

/// The result of a call to `forget`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forgotten {
    Removed,
    NoRecord,
    Contended,
    /// The call failed or was cancelled.
    Interrupted,
}

/// A command that has written the completion record of the named lock on one server.
pub(crate) struct RecordWrite {
    name: String,
    at: u64,
    writer: Writer,
}

#[derive(Clone, Copy)]
enum Writer {
    Worker,
    Checker,
    Forget { is_late: bool },
}

impl RecordWrite {
    /// Returns the write that `arrival` has made, if any. `is_stale` means that its connection has ended.
    pub(crate) fn of(
        (at, is_stale): (u64, bool),
        arrival: &Arrival,
        result: Option<&Result<Reply, Fault>>,
    ) -> Option<Self> {
        let (command, once): (&Command, _) = (&arrival.command, TicketId::once());
        let writer = match command {
            Command::Release(release) => {
                let job = release.spent.as_ref()?.written_job()?;
                (job.id == once).then_some(Writer::Worker)?
            }
            Command::MarkDone { mark, .. } if *mark == once => Writer::Checker,
            Command::ExpireMark { .. } if !matches!(result, Some(Ok(Reply::Refused(_)))) => {
                let is_slow = at > arrival.sent + REQUEST_DELAY_MAX;
                let is_late = is_stale || is_slow || arrival.copy > 0;
                Writer::Forget { is_late }
            }
            _ => return None,
        };
        let name = command.keys()?.name().to_owned();
        Some(RecordWrite { name, at, writer })
    }
}

/// A call to `forget` that has begun.
pub(crate) struct ForgetCall {
    payment: usize,
    /// The index in [`Removals::permits`].
    number: usize,
    delivery: usize,
    began: u64,
    holders: Vec<u64>,
}

/// The calls to `forget` for one payment, and the writes of its record.
#[derive(Default)]
pub(super) struct Removals {
    /// For each call that may still explain another run, when it ended. That is `u64::MAX` until it returns.
    permits: Vec<Option<u64>>,
    /// The clients whose calls have not returned.
    callers: Vec<usize>,
    /// When a server last ran a write of `forget`, and the same for writes that arrived promptly.
    written_at: Option<u64>,
    shortened_at: u64,
    /// When a worker or a delayed request last wrote the record.
    restored_at: Option<u64>,
    /// When a checker last copied the record.
    copied_at: Option<u64>,
    success: Option<Success>,
}

/// The latest successful call.
#[derive(Clone, Copy)]
struct Success {
    returned_at: u64,
    /// The call's last read followed this time, and so detected every earlier write.
    verified_after: u64,
    /// The time from which a copy is later than the guarantee covers.
    copies_until: u64,
}

impl Judge {
    /// Returns true if the work of `payment` was done, and no call has forgotten it since.
    pub(crate) fn is_still_paid(&self, payment: usize) -> bool {
        self.is_paid(payment) && self.forgotten_at(payment).is_none()
    }

    pub(crate) fn forget_began(&mut self, now: u64, client: usize, payment: usize) -> ForgetCall {
        // Like a worker, the call is a reason for other workers to find the lock held.
        let delivery = self.lock_use_began(now, client, payment, None);
        let holders = self.holders_of(&self.publishing.payments[payment].places);
        let removals = &mut self.publishing.payments[payment].removals;
        removals.permits.push(Some(u64::MAX));
        removals.callers.push(client);
        ForgetCall {
            payment,
            number: removals.permits.len() - 1,
            delivery,
            began: now,
            holders,
        }
    }

    pub(crate) fn forget_ended(&mut self, now: u64, call: ForgetCall, result: Forgotten) {
        self.delivery_ended(now, call.delivery);
        self.count(match result {
            Forgotten::Removed => Count::RecordRemoved,
            Forgotten::NoRecord => Count::NoRecordToRemove,
            Forgotten::Contended => Count::ForgetContended,
            Forgotten::Interrupted => Count::ForgetInterrupted,
        });
        let removals = &mut self.publishing.payments[call.payment].removals;
        removals.callers.pop();
        let may_have_removed = matches!(result, Forgotten::Removed | Forgotten::Interrupted);
        let permit = &mut removals.permits[call.number];
        *permit = permit.and(may_have_removed.then_some(now));
        if matches!(result, Forgotten::Contended | Forgotten::Interrupted) {
            return;
        }
        let verified_after = removals.shortened_at.max(call.began);
        let has_written = removals.shortened_at >= call.began;
        removals.success = Some(Success {
            returned_at: now,
            verified_after,
            copies_until: verified_after + COPY_DELAY_MAX * u64::from(has_written),
        });
        let holders = self.holders_of(&self.publishing.payments[call.payment].places);
        if holders.iter().any(|holder| call.holders.contains(holder)) {
            let what = "forget succeeded while a job was running";
            self.object_to_payment(now, Oracle::Exclusion, call.payment, what);
        }
    }

    /// Returns true while a live process is in a call to `forget`, which keeps the lock from the payment's jobs.
    pub(super) fn is_being_forgotten(&self, payment: usize) -> bool {
        let callers = &self.publishing.payments[payment].removals.callers;
        // One operator makes its calls one after the other, so earlier entries belong to dead processes.
        (callers.last()).is_some_and(|client| !self.processes[*client].is_dead())
    }

    pub(crate) fn record_written(&mut self, RecordWrite { name, at, writer }: RecordWrite) {
        let mut payments = 0..self.publishing.payments.len();
        let Some(payment) = payments.find(|payment| self.name_of_payment(*payment) == name) else {
            return;
        };
        let removals = &mut self.publishing.payments[payment].removals;
        match writer {
            Writer::Checker => removals.copied_at = Some(at),
            Writer::Worker | Writer::Forget { is_late: true } => removals.restored_at = Some(at),
            Writer::Forget { is_late: false } => removals.shortened_at = at,
        }
        if matches!(writer, Writer::Forget { .. }) {
            removals.written_at = Some(at);
        }
    }

    /// Returns when `forget` last succeeded, unless the record may exist again: because of a later call or completion,
    /// a very late request, a restore from older data or a change of the node list.
    pub(super) fn forgotten_at(&self, payment: usize) -> Option<u64> {
        let (removals, plan) = (
            &self.publishing.payments[payment].removals,
            &self.causes.plan,
        );
        let success = removals.success?;
        let may_exist = removals.restored_at >= Some(success.verified_after)
            || removals.copied_at >= Some(success.copies_until) && !plan.calm
            || self.has_restored_keys
            || plan.relists > 0;
        (!may_exist).then_some(success.returned_at)
    }

    /// Checks that no server has the record of a forgotten payment.
    pub(crate) fn check_records(&mut self, now: u64, net: &Net) {
        for payment in 0..self.publishing.payments.len() {
            if self.forgotten_at(payment).is_none() {
                continue;
            }
            let mark = Mark::Once(self.name_of_payment(payment));
            let mut contents = net.servers.iter().map(|server| server.contents(now));
            if let Some(node) = contents.position(|data| data.keys().any(|key| mark.matches(key))) {
                let what = format!("node {node} has the record that forget has removed");
                self.object_to_payment(now, Oracle::Forget, payment, &what);
            }
        }
    }

    /// Returns true if a call to `forget` explains another run after the completion that began at `completed_at`. Each
    /// call explains one run, and only if a server has run a removal since that completion.
    pub(super) fn use_permit(&mut self, payment: usize, completed_at: u64) -> bool {
        let removals = &mut self.publishing.payments[payment].removals;
        let has_written = removals.written_at >= Some(completed_at);
        let mut permits = removals.permits.iter_mut();
        let permit = permits.find(|ended_at| has_written && **ended_at >= Some(completed_at));
        permit.and_then(Option::take).is_some()
    }
}
