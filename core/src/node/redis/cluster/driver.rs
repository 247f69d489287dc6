use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::error::Fault;
use crate::node::ConnectionState;
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::closed;
use crate::node::redis::cluster::map::SlotRange;
use crate::node::redis::cluster::shards::Shards;
use crate::node::redis::cluster::standing::combine_states;

/// A future that the cluster's driver runs.
pub(super) type Task = Pin<Box<dyn Future<Output = TaskOutput> + Send>>;

/// The result of a [`Task`].
pub(super) enum TaskOutput {
    /// A shard's driver has stopped.
    ServerClosed,
    /// A query for the slot map has finished.
    Slots(Result<Vec<SlotRange>, Fault>),
}

/// A notification for the cluster's driver.
pub(super) enum DriverEvent {
    /// A shard was added. The driver must run its task.
    NewServer(Task),
    /// A shard's connection state has changed.
    StateChanged,
    /// A slot has moved, so the slot map must be refreshed.
    Moved,
    /// The cluster node was closed.
    Closed,
}

/// Runs the shards' drivers, refreshes the slot map and publishes the combined connection state. Returns when the node
/// is closed and all shard drivers have stopped.
pub(super) async fn run(
    shards: Arc<Shards>,
    mut inbox: mpsc::UnboundedReceiver<DriverEvent>,
    link: watch::Sender<ConnectionState>,
) {
    let mut tasks: FuturesUnordered<Task> = FuturesUnordered::new();
    let mut backoff = Backoff::new(Arc::clone(&shards.dialer.settings.entropy));
    let (mut servers, mut is_asking, mut has_begun) = (0_usize, false, false);
    let mut ask_at = Some(Instant::now());
    let (mut unknown, mut turn) = (None, 0);
    while servers > 0 || !shards.is_closed() {
        let (mut is_moved, due) = (false, ask_at.filter(|_| !is_asking));
        tokio::select! {
            biased;
            Some(done) = tasks.next(), if !tasks.is_empty() => match done {
                TaskOutput::ServerClosed => servers -= 1,
                TaskOutput::Slots(slots) => {
                    is_asking = false;
                    unknown = slots.map(|slots| shards.update_slots(slots)).err();
                    unknown.iter().for_each(|fault| shards.record_failure(fault));
                }
            },
            Some(news) = inbox.recv() => match news {
                DriverEvent::NewServer(task) => {
                    servers += 1;
                    tasks.push(task);
                }
                DriverEvent::Moved => is_moved = true,
                DriverEvent::StateChanged | DriverEvent::Closed => {}
            },
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                (ask_at, is_asking) = (None, true);
                let (shards, this_turn) = (Arc::clone(&shards), turn);
                turn += 1;
                tasks.push(Box::pin(async move { TaskOutput::Slots(shards.query_slots(this_turn).await) }));
            }
        }
        let links = shards.states();
        let whole = match &unknown {
            Some(fault) if links.is_empty() => ConnectionState::Down(fault.clone()),
            _ => combine_states(&links, shards.epoch().unwrap_or(0), has_begun),
        };
        has_begun |= matches!(whole, ConnectionState::Up { .. });
        // If a shard is down, a replica may have taken over its slots. Keep refreshing the map, with backoff.
        let is_whole = unknown.is_none()
            && !links
                .iter()
                .any(|link| matches!(link, ConnectionState::Down(_)));
        if ask_at.is_none() && (is_moved || !is_whole && !is_asking) {
            let (Pause::Short(pause) | Pause::Long(pause)) = backoff.next();
            ask_at = Some(Instant::now() + pause);
        } else if is_whole && ask_at.is_none() && !is_asking {
            backoff.reset();
        }
        link.send_if_modified(|known| {
            let is_news = *known != whole;
            *known = whole;
            is_news
        });
    }
    link.send_replace(ConnectionState::Down(closed()));
}
