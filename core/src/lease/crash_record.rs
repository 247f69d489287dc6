//! Records the start and the end of a worker's run of a run-once job. `quorum/crashes.rs` has the rules.

use std::sync::atomic::Ordering;

use tokio::task::yield_now;

use crate::lease::Lease;
use crate::lease::context::LeaseContext;
use crate::protocol::ExpiryReset;
use crate::quorum::{clear_crashes, record_run};
use crate::types::InjectedBug;

impl Lease {
    /// Writes the crash record if this is the lease of a run-once job's worker. Waits for no reply.
    pub(crate) async fn write_crash_record(&self) {
        if !self.options.is_worker || self.options.once_retention_ms.is_none() {
            return;
        }
        let (nodes, keys) = (self.nodes(), &self.held.keys);
        record_run(&nodes, keys, &self.options, self.expiry_reset());
        self.job.has_crash_record.store(true, Ordering::Release);
        if !nodes.has_written_all(keys) {
            // Let the drivers of busy connections write the record, because the job can kill the process immediately.
            yield_now().await;
        }
    }

    /// Returns whether this run's start deletes the expiry record. Only a new job that still had its lock shows that no
    /// older copy is queued. The copies of a retry wait behind it.
    pub(super) fn expiry_reset(&self) -> ExpiryReset {
        match self.held.adopted().filter(|_| self.is_adopted()) {
            Some(spent) if spent.ticket.is_first_attempt() => ExpiryReset::Always,
            Some(_) => ExpiryReset::IfZero,
            None => ExpiryReset::Never,
        }
    }

    /// Deletes the record of [`Lease::write_crash_record`]. Call this before another worker can get the lock.
    pub(super) fn clear_crash_record(&self) {
        let bugs = &self.context.nodes.env.bugs;
        if self.job.has_crash_record.swap(false, Ordering::AcqRel)
            && !bugs.has(InjectedBug::EndedRunCountsAsCrash)
        {
            clear_crashes(&self.nodes(), &self.held.keys);
        }
    }
}

impl LeaseContext {
    /// Makes the running jobs count as crashed, even if their locks are released afterwards.
    pub(crate) fn keep_crash_records(&self) {
        for lease in self.leases.all() {
            lease.job.has_crash_record.store(false, Ordering::Release);
        }
    }
}
