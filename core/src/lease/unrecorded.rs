//! Keeps a worker that exits after its job from losing the job's completion record during a brief outage.
//!
//! A release returns after one node timeout, so that the worker can acknowledge its message. The bindings wait for
//! unconfirmed records when the process exits, and the command waits in its release. Both the release's retries and that
//! wait also cover a client that the application has dropped.

use std::sync::Arc;
use std::thread::ThreadId;

use futures_util::FutureExt;
use tokio::time::{Instant, timeout};

use crate::config::DEFAULT_CLOSE_TIMEOUT;
use crate::error::{Error, ErrorKind, NodeOutcome, Result};
use crate::lease::Lease;
use crate::lease::context::{LeaseContext, clients_of_process};
use crate::quorum::{PendingRecord, Released, no_quorum_message};
use crate::runtime::{Pending, locked};
use crate::types::Ttl;

/// Starts [`crate::Client::start_flush`] for every client of this process, including dropped clients that still have a
/// confirmation or a record to send. With `thread`, only the clients that this thread has created are included.
#[doc(hidden)]
pub fn start_flushing_all(thread: Option<ThreadId>) -> Vec<Pending<()>> {
    let clients = clients_of_process(thread);
    clients.iter().map(LeaseContext::start_flush).collect()
}

impl Lease {
    /// Keeps the client's connections open while an unconfirmed release is retried, even if the client is dropped.
    pub(super) fn outlive_client_until_recorded(&self) {
        let (context, nodes) = (Arc::clone(&self.context), self.nodes());
        // The retries stop after this time.
        let limit = 2 * self.held.ttl.as_duration();
        self.context.nodes.env.spawner.spawn(Box::pin(async move {
            let recorded = nodes.wait_idle_except(nodes.size() - nodes.quorum());
            let waiting = timeout(limit, recorded).map(Ok);
            drop(context.calls.unless_closed(waiting).await);
        }));
    }

    /// Returns the end of the wait for the record, or `None` if the lease has no job. Call this before the release.
    pub(super) fn record_deadline(&self) -> Option<Instant> {
        let is_job = self.held.ticket.is_some() && self.options.firing_ms.is_none();
        let limit = match self.job.awaits_record() {
            true => Ttl::MINUTE.as_duration(),
            false => DEFAULT_CLOSE_TIMEOUT,
        };
        is_job.then(|| Instant::now() + self.remaining().min(limit))
    }

    /// Follows the unconfirmed release of a finished job. Warns unless a wait has confirmed the job's record.
    ///
    /// Unlike an outage, a denial by the ACL shows that the record is missing. The call then waits for the retries, and
    /// fails if they do not succeed by `deadline`.
    pub(super) async fn track_record(&self, released: &Released, deadline: Instant) -> Result<()> {
        let nodes = self.nodes();
        let Some(spent) =
            (self.held.ticket.as_ref()).filter(|_| !released.is_recorded_only(&nodes))
        else {
            return Ok(());
        };
        let record = PendingRecord::new(&self.held.keys, spent, deadline);
        let is_denied = released.is_record_denied(&nodes);
        if !is_denied && !self.job.awaits_record() {
            let mut pending = locked(&self.context.pending_records);
            pending.retain(|earlier| !earlier.is_overdue());
            pending.push(record);
        } else if self.context.wait_for_record(&record).await {
            return Ok(());
        }
        self.context.events.job_not_recorded(&self.held.keys);
        match is_denied {
            true => Err(self.annotate(
                "release",
                unrecorded_error(nodes.size(), released.unknown_outcomes()),
            )),
            false => Ok(()),
        }
    }
}

/// Returns the error for a finished job whose record too few nodes have confirmed.
pub(crate) fn unrecorded_error(node_count: usize, outcomes: &[NodeOutcome]) -> Error {
    let cause = no_quorum_message("mark the job as done", node_count, outcomes);
    let message =
        format!("{cause}. The job may run again, unless a retry succeeds before the client closes");
    Error::new(ErrorKind::QuorumUnavailable, message).with_outcomes(outcomes.to_vec())
}

impl LeaseContext {
    /// Waits for the confirmations of published jobs, and for the unconfirmed records that no release has waited for.
    pub(crate) fn start_flush(self: &Arc<Self>) -> Pending<()> {
        let running = Arc::clone(&self.nodes.env.confirmations);
        let records = std::mem::take(&mut *locked(&self.pending_records));
        if running.is_idle() && records.is_empty() {
            return Pending::ready(Ok(()));
        }
        let context = Arc::clone(self);
        self.calls.run_untracked(async move {
            running.wait_until(|| running.is_idle()).await;
            for record in records {
                context.wait_for_record(&record).await;
            }
            Ok(())
        })
    }

    /// Waits until a majority has `record`. Returns false if its deadline passes or the client closes first.
    async fn wait_for_record(&self, record: &PendingRecord) -> bool {
        let nodes = self.nodes.current();
        let waiting = async { Ok(record.wait(&nodes).await) };
        self.calls.unless_closed(waiting).await.unwrap_or(false)
    }
}
