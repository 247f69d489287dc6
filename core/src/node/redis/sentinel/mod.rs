//! Decides from the sentinels' reports which server is the primary, and when its votes stop counting.
//!
//! In a planned failover the old primary stays writable for about ten seconds, and the replica becomes writable about a
//! second before any sentinel announces it. Following `+switch-master` alone is therefore too late. The node stops
//! using its primary as soon as any sentinel *starts* a failover, which is at least 100 ms before the promotion, and
//! reconnects when a majority names a primary that no sentinel is replacing. See `docs/proofs.md`.
//!
//! This file does no I/O. `sentinel_watcher` connects to the sentinels and records their reports here.

mod report;
mod view;
mod watcher;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::config::Target;
use crate::error::Fault;
use crate::node::redis::owner::Dialer;
use crate::node::redis::tls::Tls;

pub(super) use view::Primary;
use view::View;
use watcher::Watcher;

/// The latest reports of a node's sentinels. Empty for a node without sentinels.
pub(super) struct Sentinels {
    view: watch::Sender<View>,
    /// The TLS configuration of the node's latest connection attempt. The watchers share it, so that they do not call
    /// the credentials provider each time they reconnect.
    tls: watch::Sender<Option<Tls>>,
}

impl Sentinels {
    pub(super) fn new(target: &Target) -> Self {
        let count = match target {
            Target::Sentinel { sentinels, .. } => sentinels.len(),
            _ => 0,
        };
        Sentinels {
            view: watch::Sender::new(View::new(count)),
            tls: watch::Sender::new(None),
        }
    }

    /// Returns the primary, or the failover that suspends it. Returns `None` unless a majority names a primary.
    pub(super) fn primary(&self) -> Option<Result<Primary, Fault>> {
        let view = self.view.borrow();
        view.majority().map(|_| view.primary(Instant::now()))
    }

    /// Returns an error if votes from `primary` must no longer count.
    pub(super) fn check(&self, primary: &Primary) -> Result<(), Fault> {
        self.view.borrow().check(primary, Instant::now())
    }

    /// Returns true if a poll is overdue because this process was paused. Replies from the primary must wait until the
    /// watchers have caught up. The watchers wake the task when they have.
    pub(super) fn is_stale(&self) -> bool {
        self.view.borrow().is_stale(Instant::now())
    }
}

/// Watches the node's sentinels and never returns. Must run in the same task as the node's connection, and be polled
/// first: a notification then takes effect before any reply that arrived after it.
pub(super) async fn watch_sentinels(plan: &Dialer) {
    if let Target::Sentinel {
        sentinels, primary, ..
    } = &plan.address.target
    {
        let watchers = sentinels.iter().enumerate();
        join_all(watchers.map(|(index, at)| Watcher::new(plan, index, at, primary).run())).await;
    }
    std::future::pending().await
}

/// Returns the primary that a majority of the sentinels names. A single sentinel may be partitioned from the others
/// and still name a primary that they have replaced.
pub(super) async fn find_primary(plan: &Dialer, tls: Option<&Tls>) -> Result<Primary, Fault> {
    let (sentinels, bound) = (&plan.sentinels, plan.settings.connect_timeout);
    sentinels.tls.send_replace(tls.cloned());
    let view = &sentinels.view;
    // Each watcher reports a result or a timeout, so this wait is bounded.
    until(view, |view| view.majority().is_some() || view.is_complete()).await;
    // Only the sentinel that leads a failover knows that it has started, and it may be the last to reply.
    let _ = timeout(bound / 4, until(view, View::is_complete)).await;
    // Reconnect as soon as a failover ends, instead of after the next backoff.
    let is_settled =
        |view: &View| view.majority().is_none() || view.primary(Instant::now()).is_ok();
    let _ = timeout(bound / 2, until(view, is_settled)).await;
    view.borrow().primary(Instant::now())
}

async fn until(view: &watch::Sender<View>, condition: impl FnMut(&View) -> bool) {
    // The sender outlives the receiver, so this cannot fail.
    let _ = view.subscribe().wait_for(condition).await;
}
