//! An operator who moves all clients to another address of the same server while they hold locks.
//!
//! The operator either replaces the address in one step, or adds the new address first and then removes the old one.
//! Each client makes each step at a different time. The next step starts when all clients have finished.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::counts::Count;
use crate::operator::{Change, change};
use crate::rng::Rng;
use crate::sockets::{ADDRESSES_PER_SERVER, url};
use crate::user::{Stage, User};

/// The delay before a client repeats a rename that it rejected because it could not compare the two addresses.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Performs the renames of a run.
pub(crate) async fn rename_servers(stage: Arc<Stage>, seed: u64) {
    let (plan, mut rng) = (&stage.world.plan, Rng::stream(seed, 41));
    let renames = plan.scenario.sockets.unwrap_or_default().renames;
    let mut aliases = vec![0; plan.nodes];
    let mut urls: Vec<_> = (0..plan.nodes).map(|node| url(plan, node, 0)).collect();
    for _ in 0..rng.within(renames) {
        let node = rng.index(plan.nodes);
        aliases[node] = (aliases[node] + 1) % ADDRESSES_PER_SERVER;
        let new = url(plan, node, aliases[node]);
        if rng.chance(500) {
            let both = [&urls[..], std::slice::from_ref(&new)].concat();
            change_all_clients(&stage, &mut rng, &both).await;
        }
        urls[node] = new;
        change_all_clients(&stage, &mut rng, &urls).await;
        stage.world.judge().count(Count::Renamed);
    }
}

/// Returns when every client uses `urls`.
async fn change_all_clients(stage: &Arc<Stage>, rng: &mut Rng, urls: &[String]) {
    let plan = &stage.world.plan;
    let (running, mut all_done) = mpsc::unbounded_channel::<()>();
    for client in 0..=plan.clients {
        let delay = Duration::from_millis(rng.below(plan.ttl.as_millis() as u64));
        let (running, urls) = (running.clone(), urls.to_vec());
        let user = User {
            stage: Arc::clone(stage),
            client,
            rng: rng.clone(),
            ticket: None,
        };
        user.start(move |user| {
            Box::pin(async move {
                sleep(delay).await;
                while change(&user, &urls).await == Change::Rejected {
                    sleep(RETRY_DELAY).await;
                }
                drop(running);
            })
        });
    }
    drop(running);
    all_done.recv().await;
}
