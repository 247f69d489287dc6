//! An operator who changes the node list while the clients are running.

use std::sync::Arc;
use std::time::Duration;

use quorlock::ErrorKind;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::counts::Count;
use crate::net::disturbances::NEVER;
use crate::net::micros;
use crate::rng::Rng;
use crate::sockets::url;
use crate::user::{Stage, User};

/// The minimum length of the node list.
const LEAST: usize = 2;

pub(crate) struct Operator {
    stage: Arc<Stage>,
    rng: Rng,
    seed: u64,
    /// The servers in the node list.
    listed: Vec<usize>,
    /// The next server that has never been in the list.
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

    /// Makes each change after every client has completed the previous one.
    pub(crate) async fn work(mut self) {
        let ttl_ms = self.stage.world.plan.ttl.as_millis() as u64;
        for _ in 0..self.stage.world.plan.relists {
            // The next change may follow immediately.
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
            // Try both changes in one step, which the engine must reject.
            let mut both = self.listed.clone();
            both[gone] = self.spare;
            let hurries = self.rng.chance(300);
            let mut done = None;
            for list in [both, wanted].into_iter().skip(usize::from(!hurries)) {
                match self.update_clients(&list).await {
                    Change::Done => done = Some(list),
                    Change::Rejected => continue,
                    // The next step is safe only after every client has completed this one.
                    Change::Stuck => return self.stage.world.net().retired.extend(0..=self.spare),
                }
                break;
            }
            let Some(done) = done else { continue };
            let is_gone = |node: &usize| !done.contains(node);
            let gone = self.listed.iter().copied().filter(is_gone);
            self.stage.world.net().retired.extend(gone);
            self.listed = done;
            self.spare = self
                .spare
                .max(self.listed.iter().max().map_or(0, |last| last + 1));
        }
    }

    /// Sends the new list to every client, each at a different time. Returns the worst result of the running clients.
    async fn update_clients(&mut self, wanted: &[usize]) -> Change {
        let plan = Arc::clone(&self.stage.world.plan);
        let (sender, mut results) = mpsc::unbounded_channel();
        let nodes: Vec<String> = wanted.iter().map(|node| url(&plan, *node, 0)).collect();
        let ttl_ms = plan.ttl.as_millis() as u64;
        for client in 0..=plan.clients {
            let (sender, nodes) = (sender.clone(), nodes.clone());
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
                    // The receiver no longer exists if the run has ended.
                    let _ = sender.send((client, change(&user, &nodes).await));
                })
            });
        }
        let (mut pending, mut worst) = (Vec::from_iter(0..=plan.clients), Change::Done);
        while !pending.is_empty() {
            match timeout(plan.longest_life(), results.recv()).await {
                Ok(Some((client, change))) => {
                    pending.retain(|other| *other != client);
                    worst = worst.max(change);
                }
                _ => {
                    let net = self.stage.world.net();
                    let died_by = self
                        .stage
                        .world
                        .now()
                        .saturating_sub(micros(plan.longest_life()));
                    pending.retain(|client| {
                        !net.processes[*client].is_dead()
                            || net.disturbances.healed(*client) > died_by
                    });
                }
            }
        }
        worst
    }
}

/// The result of changing a node list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Done,
    Rejected,
    /// A fault that never heals prevents the change.
    Stuck,
}

/// Changes the list of one client. Retries until the temporary faults have ended.
pub(crate) async fn change(user: &User, nodes: &[String]) -> Change {
    let world = &user.stage.world;
    let wait = world.plan.ttl * 2;
    loop {
        let changing = user.stage.clients[user.client].change_nodes(nodes, wait);
        let done = user.call("change_nodes", wait, None, changing).await;
        match done.and_then(Result::err).map(|error| error.kind()) {
            None => {
                world.judge().count(Count::Relisted);
                return Change::Done;
            }
            Some(ErrorKind::Closed) => return Change::Done,
            Some(ErrorKind::Config) => return Change::Rejected,
            Some(_) => {
                let net = world.net();
                let is_permanent = |node| net.disturbances.until(user.client, node) == NEVER;
                if net.is_quiet && (0..net.servers.len()).any(is_permanent) {
                    return Change::Stuck;
                }
            }
        }
    }
}
