//! An operator who changes the list of servers while the clients are at work.

use std::sync::Arc;
use std::time::Duration;

use quorlock::ErrorKind;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::counts::Count;
use crate::rng::Rng;
use crate::sockets::url;
use crate::user::{Stage, User};

/// Fewer servers than this are left by nobody.
const LEAST: usize = 2;

pub(crate) struct Operator {
    stage: Arc<Stage>,
    rng: Rng,
    seed: u64,
    /// The servers on the list.
    listed: Vec<usize>,
    /// The next one that was never on it.
    spare: usize,
}

impl Operator {
    pub(crate) fn new(stage: &Arc<Stage>, seed: u64) -> Self {
        let nodes = stage.world.plan.nodes;
        Operator {
            stage: Arc::clone(stage),
            rng: Rng::stream(seed, 15),
            seed,
            listed: (0..nodes).collect(),
            spare: nodes,
        }
    }

    /// Takes each step once the one before is done in every client.
    pub(crate) async fn work(mut self) {
        let ttl_ms = self.stage.world.plan.ttl.as_millis() as u64;
        for _ in 0..self.stage.world.plan.relists {
            // The next step may follow at once.
            let pause = [0, 0, self.rng.below(ttl_ms)][self.rng.index(3)];
            sleep(Duration::from_millis(pause)).await;
            let removes = self.listed.len() > LEAST && self.rng.chance(600);
            let gone = self.rng.index(self.listed.len());
            let mut wanted = self.listed.clone();
            if removes {
                wanted.remove(gone);
            } else {
                wanted.push(self.spare);
            }
            // Somebody in a hurry tries both at once, and is refused.
            let mut both = self.listed.clone();
            both[gone] = self.spare;
            let hurries = self.rng.chance(300);
            let done = match hurries && self.tell_all(&both).await {
                true => both,
                false if self.tell_all(&wanted).await => wanted,
                false => continue,
            };
            let is_gone = |node: &usize| !done.contains(node);
            let gone = self.listed.iter().copied().filter(is_gone);
            self.stage.world.net().retired.extend(gone);
            self.listed = done;
            self.spare = self
                .spare
                .max(self.listed.iter().max().map_or(0, |last| last + 1));
        }
    }

    /// Tells every client of the list, each at its own time; false where it is refused. Ends once all have done it.
    async fn tell_all(&mut self, wanted: &[usize]) -> bool {
        let plan = Arc::clone(&self.stage.world.plan);
        let (said, mut heard) = mpsc::unbounded_channel();
        let nodes: Vec<String> = wanted.iter().map(|node| url(&plan, *node, 0)).collect();
        let ttl_ms = plan.ttl.as_millis() as u64;
        for client in 0..=plan.clients {
            let (said, nodes) = (said.clone(), nodes.clone());
            let late = Duration::from_millis(self.rng.below(ttl_ms));
            let user = User {
                stage: Arc::clone(&self.stage),
                client,
                rng: Rng::stream(self.seed, 200 + client as u64),
                ticket: None,
            };
            user.start(move |user| {
                Box::pin(async move {
                    sleep(late).await;
                    // Nobody is left to hear it where the run has ended.
                    let _ = said.send(change(&user, &nodes).await);
                })
            });
        }
        drop(said);
        let mut is_done = true;
        while let Some(done) = heard.recv().await {
            is_done &= done;
        }
        is_done
    }
}

/// Changes the list of one client, however often it has to be asked; false where it refuses.
pub(crate) async fn change(user: &User, nodes: &[String]) -> bool {
    let world = &user.stage.world;
    let wait = world.plan.ttl * 2;
    loop {
        let changing = user.stage.clients[user.client].change_nodes(nodes, wait);
        let done = user.call("change_nodes", wait, None, changing).await;
        match done.and_then(Result::err).map(|error| error.kind()) {
            None => {
                world.judge().count(Count::Relisted);
                return true;
            }
            Some(ErrorKind::Closed) => return true,
            Some(ErrorKind::Config) => return false,
            Some(_) => {}
        }
    }
}
