//! One client's engine in one process: its nodes, its leases, and what its callers share.

mod changing;
mod connector;
mod renaming;
mod start;
mod wakeups;

#[cfg(feature = "testing")]
pub use start::Parts;
pub(crate) use start::start_engine;
pub(crate) use wakeups::WakeListener;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

use crate::engine::connector::{Connector, is_server};
use crate::engine::wakeups::WakeUps;
use crate::lease::{LeaseContext, LocalQueues};
use crate::protocol::ClientId;
use crate::quorum::{
    ContentionCache, Environment, Loss, Membership, NodeSet, QueueDepartures, monitor_restarts,
};
use crate::report::{EventEmitter, InfoCache, Observer, warn_on_first_connect};
use crate::runtime::{Calls, Pulse};

/// A client's engine.
pub(crate) struct Engine {
    pub(crate) env: Arc<Environment>,
    pub(crate) membership: Arc<Membership>,
    connector: Connector,
    /// Whoever changes the list of nodes has it meanwhile.
    change_lock: Mutex<()>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) events: Arc<EventEmitter>,
    /// What its leases know of it.
    pub(crate) context: Arc<LeaseContext>,
    pub(crate) local_queues: Arc<LocalQueues>,
    pub(crate) wakeups: Arc<WakeUps>,
    /// What was won lately though the node that keeps its queue has another one's key.
    pub(crate) bypassed_queue_nodes: ContentionCache,
    /// The locks whose waiting flag this client has set recently.
    pub(crate) announced: ContentionCache,
    pub(crate) departures: Arc<QueueDepartures>,
    /// What the nodes told of themselves.
    pub(crate) info_cache: Arc<InfoCache>,
}

/// What the caller's side hangs on a client: who is told of its events, and the watchdog of its loop.
#[derive(Clone, Default)]
pub(crate) struct HostHooks {
    pub(crate) observer: Option<Observer>,
    /// The watchdog, and how long it may be silent.
    pub(crate) watchdog: Option<(Pulse, Duration)>,
    /// Other processes do the same work, as the caller says.
    pub(crate) pool_worker: bool,
}

impl fmt::Debug for HostHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("is_observed", &self.observer.is_some())
            .field("pulse", &self.watchdog)
            .field("pool_worker", &self.pool_worker)
            .finish()
    }
}

impl Engine {
    /// An engine over `nodes`, which publish wake-ups as numbers on `numbers`.
    pub(crate) fn start(
        nodes: NodeSet,
        connector: Connector,
        numbers: mpsc::UnboundedReceiver<u64>,
        host: HostHooks,
        closed: Arc<AtomicBool>,
    ) -> Arc<Self> {
        let nodes = Arc::new(Membership::new(Arc::clone(&connector.environment), nodes));
        let wakeups = Arc::new(WakeUps::default());
        nodes
            .env
            .spawner
            .spawn(Box::pin(Arc::clone(&wakeups).run(numbers)));
        let events = Arc::new(EventEmitter::new(host.observer));
        if let Some(terms) = nodes.env.markers.clone() {
            let told = Arc::clone(&events);
            let tell = move |of: &NodeSet, change| told.node_voting_changed(of, change);
            nodes
                .env
                .spawner
                .spawn(Box::pin(monitor_restarts(nodes.newest(), terms, tell)));
        }
        let calls = Arc::new(Calls::new(Arc::clone(&nodes), closed));
        let context = LeaseContext::start(&nodes, &events, &calls, host.watchdog, &connector.id);
        Arc::new(Engine {
            env: Arc::clone(&connector.environment),
            membership: nodes,
            connector,
            change_lock: Mutex::default(),
            calls,
            events,
            context,
            local_queues: Arc::default(),
            wakeups,
            bypassed_queue_nodes: ContentionCache::default(),
            announced: ContentionCache::default(),
            departures: Arc::default(),
            info_cache: Arc::default(),
        })
    }

    /// Who it is in the queues of its nodes.
    pub(crate) fn id(&self) -> &ClientId {
        &self.connector.id
    }

    /// Tells of the node at `index` what weakens its locks: now where that is known, and once when it is connected.
    fn report_node_warnings(&self, nodes: &Arc<NodeSet>, index: usize) {
        let address = &nodes.addresses[index];
        if address.target.is_tls() && !nodes.env.settings.tls.verify {
            self.events.unverified(address.to_string());
        }
        if is_server(address) {
            let telling = warn_on_first_connect(Arc::clone(nodes), Arc::clone(&self.events), index);
            nodes.env.spawner.spawn(Box::pin(telling));
        }
    }

    /// Closes: nothing new begins, nobody waits for a lock any more, every lease is released, and what
    /// else is under way may end within `limit`. True where all of it did.
    ///
    /// Where a majority of the nodes has answered, the others are not waited for: what is left there is in
    /// nobody's way and ends with its ttl. Until `limit` the engine goes on cleaning up.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) -> bool {
        let by = Instant::now().checked_add(limit);
        if self.calls.close() {
            for lease in self.context.leases.all() {
                // Whoever still works under it must hear of that.
                lease.lose_now(Loss::Closed);
                lease.abandon_in_background();
            }
        }
        let is_over = timeout(limit, self.drain()).await.is_ok();
        let nodes = self.membership.current();
        let unclean = nodes.unclean();
        for node in &unclean {
            self.events.left_behind(&nodes, *node);
        }
        let drained = is_over && unclean.is_empty();
        if drained || !is_over {
            self.calls.disconnect();
            return drained;
        }
        let engine = Arc::clone(self);
        self.env.spawner.spawn(Box::pin(async move {
            let cleaned = nodes.wait_idle_except(0);
            match by {
                Some(by) => drop(timeout_at(by, cleaned).await),
                None => cleaned.await,
            }
            engine.calls.disconnect();
        }));
        false
    }

    /// Ends once nothing is under way, or nothing but clean-up on a minority of the nodes that has had time to
    /// answer.
    async fn drain(&self) {
        let nodes = self.membership.current();
        let minority = nodes.size() - nodes.quorum();
        loop {
            nodes.wait_idle_except(minority).await;
            let patience = nodes.env.settings.minority_timeout(nodes.env.settings.ttl);
            let is_clean = timeout(patience, nodes.wait_idle_except(0)).await.is_ok();
            if is_clean || nodes.env.tasks.is_idle() && nodes.unclean().len() <= minority {
                return;
            }
        }
    }
}
