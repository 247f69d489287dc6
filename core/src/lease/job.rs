//! The job that runs under a lease, and its outcome.
//!
//! A job is an adopted ticket, a run-once job or a schedule's firing. The [`Lease`](super::Lease) is the lock. Its
//! [`Job`] decides whether the end of that lock records the job as done. Other leases have a `Job` that records nothing.
//!
//! A `Job` does no I/O and calls no other code, so its methods may be called while the lease's state is locked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use crate::config::LeaseOptions;
use crate::lease::run::Run;
use crate::protocol::HistoryChange;
use crate::quorum::Loss;
use crate::runtime::locked;
use crate::types::{OwnerToken, TicketId};

/// How the holder ended a lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The holder's work has succeeded, so its job is recorded as done.
    Done,
    /// The holder dropped or abandoned it, or released a lost firing. Its job may have failed or never started.
    Abandoned,
    /// The holder with this [`Lease::holder_id`](super::Lease::holder_id) turned it into a ticket.
    Detached(u32),
}

/// The state of a lease's job.
#[derive(Default)]
pub(crate) struct Job {
    /// The ticket of another queued job, if the worker took the lock from that ticket.
    pub(crate) taken_over: OnceLock<TicketId>,
    /// The number of the lock's forwarded tickets that have expired in a row, if the worker has found a record.
    pub(crate) expired_forwards: OnceLock<u32>,
    /// The owner that gets the lock if the lease is abandoned. See `keep_queued.rs`.
    pub(crate) kept_owner: OnceLock<OwnerToken>,
    /// True while the end of the lease must delete the job's crash record. See `crash_record.rs`.
    pub(super) has_crash_record: AtomicBool,
    /// See [`Job::await_record_at_release`].
    awaits_record: AtomicBool,
    /// See [`Job::set_keyed`].
    is_keyed: AtomicBool,
    /// See [`Job::set_returned`].
    has_returned: AtomicBool,
    /// See [`Job::is_recordable`].
    is_recordable: bool,
    is_once: bool,
    is_firing: bool,
    /// A forked child must not lock this.
    outcome: Mutex<Outcome>,
}

#[derive(Default)]
struct Outcome {
    /// See [`Job::request_end`].
    requested_end: Option<End>,
    /// See [`Job::mark_freed`].
    is_freed: bool,
    /// See [`Job::defer_success`].
    has_succeeded: bool,
    /// See [`Job::confirm_record`].
    is_record_confirmed: bool,
    /// See [`Job::keep_finished_work`].
    keeps_finished_work: bool,
    /// See [`Job::reject_duplicate`].
    rejects_duplicate: bool,
    /// See [`Job::skip_final_renewal`].
    skips_final_renewal: bool,
    /// See [`Job::accept_late_loss`].
    has_late_loss: bool,
    /// See [`Job::set_done_retention`].
    done_ms: Option<u64>,
    /// The run of a schedule that the lease protects.
    run: Option<Box<Run>>,
    /// The record of that run's success, while a majority has not confirmed it.
    success: Option<Box<HistoryChange>>,
}

impl Job {
    /// Creates the job of a lease with these options. `has_mark` is true if a release can write a completion record.
    pub(super) fn new(options: &LeaseOptions, has_mark: bool) -> Self {
        Job {
            is_recordable: has_mark && !options.is_publisher,
            is_once: options.once_retention_ms.is_some(),
            is_firing: options.firing_ms.is_some(),
            ..Job::default()
        }
    }

    /// Returns true if the lease was acquired to run a job that is recorded as done.
    pub(super) fn is_recordable(&self) -> bool {
        self.is_recordable
    }

    /// Sets whether the current holder runs a queued job under a plain lock, which is that job's *key*.
    pub(super) fn set_keyed(&self, is_keyed: bool) {
        self.is_keyed.store(is_keyed, Ordering::SeqCst);
    }

    /// Returns true if the holder runs a job, which its queue or schedule repeats after an interruption.
    pub(super) fn exists(&self) -> bool {
        self.is_recordable || self.is_keyed.load(Ordering::SeqCst)
    }

    /// Sets whether the job's function has run to its end, so that there is nothing left to interrupt.
    pub(super) fn set_returned(&self, has_returned: bool) {
        self.has_returned.store(has_returned, Ordering::SeqCst);
    }

    /// Returns the value of [`Job::set_returned`].
    pub(super) fn has_returned(&self) -> bool {
        self.has_returned.load(Ordering::SeqCst)
    }

    /// Stores how the holder chose to end the job after a loss. The first choice applies when the lease ends.
    pub(super) fn request_end(&self, end: End) {
        locked(&self.outcome).requested_end.get_or_insert(end);
    }

    /// Returns true after [`Job::request_end`].
    pub(super) fn has_requested_end(&self) -> bool {
        locked(&self.outcome).requested_end.is_some()
    }

    /// Returns how the job ends if the last guard ends the lease with `end`.
    ///
    /// `is_withdrawn` is true if the lease was interrupted or offered as a ticket. Its work may then have stopped early.
    pub(super) fn decide_end(&self, end: End, was_held: bool, is_withdrawn: bool) -> End {
        let outcome = locked(&self.outcome);
        let is_lost_firing = !was_held && self.is_firing && !outcome.has_late_loss;
        match outcome.requested_end.unwrap_or(end) {
            _ if matches!(end, End::Detached(_)) => end,
            End::Done if is_lost_firing || is_withdrawn => End::Abandoned,
            end => end,
        }
    }

    /// Notes that the job has succeeded while other guards hold the lease.
    pub(super) fn defer_success(&self) {
        locked(&self.outcome).has_succeeded = true;
    }

    /// Returns true after [`Job::defer_success`].
    pub(crate) fn has_succeeded(&self) -> bool {
        locked(&self.outcome).has_succeeded
    }

    /// Notes that `Guard::release` has ended the lease, which records nothing.
    pub(super) fn mark_freed(&self) {
        locked(&self.outcome).is_freed = true;
    }

    /// Returns true after [`Job::mark_freed`].
    pub(crate) fn was_freed(&self) -> bool {
        locked(&self.outcome).is_freed
    }

    /// Notes that a majority has the completion record.
    pub(super) fn confirm_record(&self) {
        locked(&self.outcome).is_record_confirmed = true;
    }

    /// Returns true after [`Job::confirm_record`].
    pub(crate) fn is_record_confirmed(&self) -> bool {
        locked(&self.outcome).is_record_confirmed
    }

    /// Makes the release wait for the completion record if too few nodes confirm the release. See `unrecorded.rs`.
    pub(crate) fn await_record_at_release(&self) {
        self.awaits_record.store(true, Ordering::Relaxed);
    }

    /// Returns true after [`Job::await_record_at_release`].
    pub(super) fn awaits_record(&self) -> bool {
        self.awaits_record.load(Ordering::Relaxed)
    }

    /// Sets how many milliseconds the nodes keep the completion record of a run-once job.
    pub(crate) fn set_done_retention(&self, ms: u64) {
        locked(&self.outcome).done_ms = Some(ms);
    }

    /// Returns the retention of a run-once job's completion record, if `complete_for` has overridden it.
    pub(super) fn done_retention(&self) -> Option<u64> {
        self.is_once.then(|| locked(&self.outcome).done_ms)?
    }

    /// Makes `complete` record the job even if it finds the keys gone, as it does for a run-once job.
    pub(crate) fn keep_finished_work(&self) {
        locked(&self.outcome).keeps_finished_work = true;
    }

    /// Makes the release of a run-once job fail if its lock was lost and another holder has recorded the job.
    pub(crate) fn reject_duplicate(&self) {
        locked(&self.outcome).rejects_duplicate = self.is_once && !self.is_firing;
    }

    /// Returns true if [`Job::reject_duplicate`] applies.
    pub(super) fn rejects_duplicate(&self) -> bool {
        locked(&self.outcome).rejects_duplicate
    }

    /// Makes `complete` record a run-once job without renewing its lease first, and then wait for the record.
    ///
    /// A firing is still renewed, because it must not be recorded after a break. So is any other ticket, because only
    /// the renewal carries its `complete` through a brief outage.
    pub(crate) fn skip_final_renewal(&self) {
        locked(&self.outcome).skips_final_renewal = self.is_once && !self.is_firing;
    }

    /// Returns true if [`Job::skip_final_renewal`] applies.
    pub(super) fn skips_final_renewal(&self) -> bool {
        locked(&self.outcome).skips_final_renewal
    }

    /// Handles a loss that `complete` found after the work had finished. Returns true if the job is still recorded.
    pub(super) fn accept_late_loss(&self, loss: Option<Loss>) -> bool {
        let mut outcome = locked(&self.outcome);
        outcome.has_late_loss = self.keeps_work(&outcome) && loss == Some(Loss::Majority);
        outcome.has_late_loss
    }

    /// Returns true if finished work is recorded even if its keys turn out to be gone.
    fn keeps_work(&self, outcome: &Outcome) -> bool {
        outcome.keeps_finished_work || self.is_once || self.is_firing
    }

    /// Returns true if [`Job::accept_late_loss`] has accepted a loss.
    pub(super) fn has_late_loss(&self) -> bool {
        locked(&self.outcome).has_late_loss
    }

    /// Returns true if a job that ended as [`End::Done`] counts as recorded although its release found no keys.
    pub(super) fn survives(&self, loss_at_release: Option<Loss>) -> bool {
        let outcome = locked(&self.outcome);
        let is_late = outcome.has_late_loss || loss_at_release == Some(Loss::Majority);
        outcome.skips_final_renewal || self.keeps_work(&outcome) && is_late
    }

    /// Makes the end of the lease the end of `run`.
    pub(crate) fn start_run(&self, run: Run) {
        locked(&self.outcome).run = Some(Box::new(run));
    }

    /// Sets whether reaching `hold_max` is a failure of the run. Otherwise, it interrupts the run.
    pub(crate) fn set_fails_at_hold_max(&self, fails: bool) {
        if let Some(run) = &mut locked(&self.outcome).run {
            run.fails_at_hold_max = fails;
        }
    }

    /// Notes that the run has failed. Returns true if there is a run, and it had not failed before.
    pub(super) fn fail_run(&self) -> bool {
        let mut outcome = locked(&self.outcome);
        let run = outcome.run.as_mut();
        run.is_some_and(|run| !std::mem::replace(&mut run.has_failed, true))
    }

    /// Stores the record of a run that has exceeded `hold_max`.
    pub(super) fn set_timeout(&self, failure: HistoryChange) {
        if let Some(run) = &mut locked(&self.outcome).run {
            run.timeout = Some(failure);
        }
    }

    /// Returns a copy of the run.
    pub(super) fn run(&self) -> Option<Box<Run>> {
        locked(&self.outcome).run.clone()
    }

    /// Removes the run, because the lease has ended.
    pub(super) fn take_run(&self) -> Option<Box<Run>> {
        locked(&self.outcome).run.take()
    }

    /// Stores the record of the run's success. `None` means that the record is no longer being sent.
    pub(super) fn set_unconfirmed_success(&self, success: Option<HistoryChange>) {
        locked(&self.outcome).success = success.map(Box::new);
    }

    /// Returns the record of the run's success, while a majority has not confirmed it.
    pub(super) fn unconfirmed_success(&self) -> Option<Box<HistoryChange>> {
        locked(&self.outcome).success.clone()
    }
}
