//! Closes the engine.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::config::DEFAULT_CLOSE_TIMEOUT;
use crate::engine::Engine;
use crate::lease::Lease;

/// The caller of `close`, in relation to the functions that run under the client's locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closer {
    /// The functions can end while the caller waits.
    OutsideWork,
    /// The caller is such a function, so it must not wait.
    InsideWork,
    /// The functions will never continue, because the process exits.
    Exit,
}

impl Engine {
    /// Closes the client within `limit`, and returns true if everything has finished by then.
    ///
    /// Running jobs get the first half of `limit` to finish (see `lease/closing.rs`). That leaves the second half for a
    /// job that checks its guard between steps to finish its current step. A job that starts during the first half also
    /// gets the second.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration, closer: Closer) -> bool {
        self.context.begin_closing();
        let wait = match closer {
            Closer::InsideWork => Duration::ZERO,
            Closer::OutsideWork | Closer::Exit => limit,
        };
        let is_idle = !self.context.runs_unlocked_job() && self.context.running_jobs().is_empty();
        if closer == Closer::Exit || limit.is_zero() || is_idle {
            return self.close_now(wait, closer != Closer::Exit).await;
        }
        let (engine, (sender, result)) = (Arc::clone(self), oneshot::channel());
        // A separate task finishes closing even if the caller stops waiting.
        self.env.spawner.spawn(Box::pin(async move {
            let started = Instant::now();
            let context = &engine.context;
            if timeout(limit / 2, context.wait_for_jobs()).await.is_err() {
                drop(timeout(limit / 2, context.wait_for_admitted_jobs()).await);
            }
            let time_left = limit.saturating_sub(started.elapsed());
            let _ = sender.send(engine.close_now(time_left, true).await);
        }));
        closer == Closer::OutsideWork && result.await == Ok(true)
    }

    /// Rejects new calls, cancels waiting calls and releases every lease. Waits at most `limit` for
    /// running operations and cleanups, and returns true if all of them finished.
    ///
    /// Returns false early if only a minority of the nodes has not responded. Keys on a minority cannot block a lock,
    /// and expire with their TTL. Their cleanup continues in the background until `limit`.
    ///
    /// If `keeps_running_work`, a lease with a running function reports its loss, but is renewed until that function
    /// has ended. Closing then finishes in the background, even after `limit`.
    async fn close_now(self: &Arc<Self>, limit: Duration, keeps_running_work: bool) -> bool {
        self.calls.close();
        let leases = self.context.leases.all().into_iter();
        let (running, idle): (Vec<_>, Vec<_>) =
            leases.partition(|lease| keeps_running_work && lease.has_running_work());
        running.iter().for_each(|lease| lease.interrupt());
        idle.iter().for_each(Lease::close);
        if running.is_empty() && !(keeps_running_work && self.context.runs_unlocked_job()) {
            return self.finish_closing(limit).await;
        }
        let (engine, (sender, result)) = (Arc::clone(self), oneshot::channel());
        self.env.spawner.spawn(Box::pin(async move {
            join_all(running.iter().map(Lease::close_after_work)).await;
            engine.context.wait_for_unlocked_jobs().await;
            let limit = limit.max(DEFAULT_CLOSE_TIMEOUT);
            // The caller may have stopped waiting.
            let _ = sender.send(engine.finish_closing(limit).await);
        }));
        matches!(timeout(limit, result).await, Ok(Ok(true)))
    }

    /// Waits for the operations and cleanups of a closed client, and disconnects.
    async fn finish_closing(self: &Arc<Self>, limit: Duration) -> bool {
        let deadline = Instant::now().checked_add(limit);
        let is_finished = timeout(limit, self.drain()).await.is_ok();
        let nodes = self.membership.current();
        let unclean = nodes.unclean();
        for node in &unclean {
            self.events.left_behind(&nodes, *node);
        }
        let drained = is_finished && unclean.is_empty();
        if drained || !is_finished {
            self.calls.disconnect();
            return drained;
        }
        let engine = Arc::clone(self);
        self.env.spawner.spawn(Box::pin(async move {
            let cleaned = nodes.wait_idle_except(0);
            match deadline {
                Some(deadline) => drop(timeout_at(deadline, cleaned).await),
                None => cleaned.await,
            }
            engine.calls.disconnect();
        }));
        false
    }

    /// Waits until no operation is running and a majority of the nodes is cleaned up. Gives the other nodes a short
    /// time to finish too.
    async fn drain(&self) {
        let nodes = self.membership.current();
        let minority = nodes.size() - nodes.quorum();
        loop {
            nodes.wait_idle_except(minority).await;
            let grace = nodes.env.settings.minority_timeout(nodes.env.settings.ttl);
            let is_clean = timeout(grace, nodes.wait_idle_except(0)).await.is_ok();
            if is_clean || nodes.env.tasks.is_idle() && nodes.unclean().len() <= minority {
                return;
            }
        }
    }
}
