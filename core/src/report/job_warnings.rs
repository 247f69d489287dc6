//! The warnings about jobs that do not run, or that may run twice.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::report::events::{EventEmitter, NOT_RECORDED, OVERTAKEN, PAUSED};
use crate::types::Keys;

impl EventEmitter {
    /// Returns true if [`EventEmitter::ticket_overtaken`] has emitted its warning.
    pub(crate) fn has_overtaken_warning(&self) -> bool {
        self.has_overtaken_warning.load(Ordering::Relaxed)
    }

    /// Reports the first job of this client whose ticket expired after `ttl`, and whose lock a newer queued job has.
    pub(crate) fn ticket_overtaken(&self, keys: &Keys, ttl: Duration) {
        if !self.has_overtaken_warning.swap(true, Ordering::Relaxed) {
            let cause = format!(
                "lock {:?}: a job cannot run yet, because its ticket expired in the queue and a newer queued job has \
                 the lock. If every ticket expires in this way, none of the jobs runs. Publish the job with once(), \
                 or raise the ticket's TTL ({} s) above the longest wait in the queue",
                keys.name(),
                ttl.as_secs_f64()
            );
            self.lock_warned(keys, OVERTAKEN, cause);
        }
    }

    /// Reports the first paused job of this client.
    pub(super) fn warn_of_pause(&self, keys: &Keys) {
        if !self.has_pause_warning.swap(true, Ordering::Relaxed) {
            let cause = format!(
                "lock {:?}: the job is paused for up to 10 minutes, because its worker died during its last two runs. \
                 This job, or another job in the same process, may use too much memory or cause an unhandled error. \
                 `quorlock ls` shows all paused jobs. After you have fixed the cause, `quorlock break` ends the pause",
                keys.name()
            );
            self.lock_warned(keys, PAUSED, cause);
        }
    }

    /// Reports the first finished job of this client whose record is unconfirmed.
    pub(crate) fn job_not_recorded(&self, keys: &Keys) {
        if self.has_record_warning.swap(true, Ordering::Relaxed) {
            return;
        }
        let cause = format!(
            "lock {:?}: the job has finished, but too few nodes have confirmed its completion record. The client \
             retries until it is closed or its process exits. Without the record, the job runs again if it is \
             published or delivered again. Check the nodes",
            keys.name()
        );
        self.lock_warned(keys, NOT_RECORDED, cause);
    }
}
