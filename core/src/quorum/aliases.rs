//! Detects addresses that reach the same server, so that no server gets two votes.
//!
//! When an operator renames a server, its old and new addresses can be in the node list together. [`compare_servers`]
//! tests two addresses by writing a key through one and observing it through the other. [`Aliases`] stores the results
//! with the node list. If a comparison is inconclusive, the two addresses share one vote until a background check shows
//! two servers. Omitting a vote is always safe, because it cannot create a majority.
//!
//! See "Two addresses of one server" in `docs/internals/proofs.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::config::NodeAddress;
use crate::error::FaultClass;
use crate::node::{CancelFlag, ConnectionState, Mailbox, Node, Responder, Submission};
use crate::protocol::{Claim, Command, Release, ReleaseStatus, Reply, Wake};
use crate::quorum::environment::Environment;
use crate::types::{Keys, OwnerToken, random_hex};

/// The delay before an inconclusive comparison is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time limit for one comparison in the background.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a node list knows about addresses that are, or may be, the same server. Empty for a client's first list.
#[derive(Default)]
pub struct Aliases {
    /// A configured address without a connection or a vote, because another entry reaches the same server.
    pub alias: Option<Alias>,
    /// The index of the node that the change added. Its server may already have the keys of held leases.
    pub added: Option<usize>,
    /// True if the node that the change removed may be the same server as a remaining node. Leases then must not
    /// delete their keys through the removed node.
    pub keeps_removed_keys: bool,
    /// Pairs of nodes that could not be compared when the second one was added.
    pub unverified: Vec<Arc<UnverifiedPair>>,
}

/// The previous address of a renamed server, while both addresses are configured.
#[derive(Debug, Clone)]
pub struct Alias {
    /// The address that is no longer used.
    pub old: NodeAddress,
    /// The address that replaced it.
    pub new: NodeAddress,
}

/// Two nodes that may be the same server. They share one vote until a comparison shows two servers.
pub struct UnverifiedPair {
    old: Arc<dyn Node>,
    new: Arc<dyn Node>,
    is_distinct: AtomicBool,
}

impl Aliases {
    /// Returns true if `node` must not vote now, because a connected node may be the same server.
    pub fn suspends(&self, node: &dyn Node) -> bool {
        self.unverified.iter().any(|pair| {
            std::ptr::addr_eq(Arc::as_ptr(&pair.old), node)
                && !pair.is_distinct.load(Ordering::Acquire)
                && pair.new.epoch().is_some()
        })
    }

    /// Returns true if `node` may be the same server as another node of the list.
    pub fn may_be_alias(&self, node: &dyn Node) -> bool {
        self.unverified.iter().any(|pair| {
            let is_node = |one: &Arc<dyn Node>| std::ptr::addr_eq(Arc::as_ptr(one), node);
            (is_node(&pair.old) || is_node(&pair.new)) && !pair.is_distinct.load(Ordering::Acquire)
        })
    }

    /// Returns the pairs that still matter for a list of `nodes`.
    pub fn unverified_among(&self, nodes: &[Arc<dyn Node>]) -> Vec<Arc<UnverifiedPair>> {
        let has = |node| nodes.iter().any(|other| Arc::ptr_eq(other, node));
        let pairs = self.unverified.iter();
        pairs
            .filter(|pair| !pair.is_distinct.load(Ordering::Acquire))
            .filter(|pair| has(&pair.old) && has(&pair.new))
            .cloned()
            .collect()
    }
}

impl UnverifiedPair {
    /// Creates a pair of a node that was on the list and the node that is being added.
    pub fn new(old: Arc<dyn Node>, new: Arc<dyn Node>) -> Arc<Self> {
        Arc::new(UnverifiedPair {
            old,
            new,
            is_distinct: AtomicBool::new(false),
        })
    }

    /// Compares the nodes as soon as both can vote. Returns when the result is known or either node is closed.
    pub async fn verify(self: Arc<Self>, env: Arc<Environment>) {
        while self.both_vote().await {
            let limit = Instant::now() + COMPARE_TIMEOUT;
            match compare_servers(&env, &*self.old, &*self.new, limit).await {
                Identity::Same => return,
                Identity::Unknown if !self.report_different_runs() => sleep(RETRY_DELAY).await,
                // Run ids decide for a server that rejects the probe, for example if it is full and denies scripts.
                Identity::Distinct | Identity::Unknown => {
                    return self.is_distinct.store(true, Ordering::Release);
                }
            }
        }
    }

    fn report_different_runs(&self) -> bool {
        let runs = self.old.last_server_id().zip(self.new.last_server_id());
        self.old.votes() && self.new.votes() && runs.is_some_and(|(old, new)| old != new)
    }

    /// Waits until both nodes can vote. Returns false if either node is closed.
    async fn both_vote(&self) -> bool {
        let is_closed = |state: &ConnectionState| match state {
            ConnectionState::Down(fault) => fault.class == FaultClass::Closed,
            _ => false,
        };
        let (mut old, mut new) = (self.old.connection_state(), self.new.connection_state());
        loop {
            let states = [&mut old, &mut new].map(|state| state.borrow_and_update().clone());
            if states.iter().any(is_closed) {
                return false;
            }
            if states.iter().all(ConnectionState::votes) {
                return true;
            }
            let changed = tokio::select! {
                biased;
                changed = old.changed() => changed,
                changed = new.changed() => changed,
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}

/// The minimum time to wait for each reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of comparing two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    /// A write through either node is visible through the other node.
    Same,
    /// The nodes store their keys separately.
    Distinct,
    /// At least one node did not answer, or rejected the write.
    Unknown,
}

/// Determines whether two nodes are the same server, by locking a random key through both. Returns by `limit`.
///
/// This needs only the permissions that a lock needs, and works behind proxies that hide the run id.
pub async fn compare_servers(
    env: &Environment,
    first: &dyn Node,
    second: &dyn Node,
    limit: Instant,
) -> Identity {
    if !first.votes() || !second.votes() {
        return Identity::Unknown;
    }
    // A writable replica sees the writes of its primary, so one direction is not enough.
    let forward = Probe::new(env, limit).run(first, second).await;
    if forward != Identity::Same {
        return forward;
    }
    match Probe::new(env, limit).run(second, first).await {
        Identity::Same => Identity::Same,
        Identity::Distinct | Identity::Unknown => Identity::Unknown,
    }
}

/// A lock on a random key that no other client uses.
struct Probe {
    claim: Claim,
    timeout: Duration,
    limit: Instant,
}

impl Probe {
    fn new(env: &Environment, limit: Instant) -> Self {
        let (settings, entropy) = (&env.settings, &*env.entropy);
        Probe {
            claim: Claim {
                keys: Keys::identity_probe(&settings.key_prefix, &random_hex(entropy)),
                token: OwnerToken::random(entropy, &env.label),
                ttl: settings.ttl,
                proposal: None,
                respects_queue: false,
                queued_since: None,
                checks_flag: false,
                // Workers need these nodes' votes to drain a full server.
                ignores_memory_limit: true,
                is_backed: false,
            },
            timeout: settings.node_timeout(settings.ttl).max(REPLY_TIMEOUT),
            limit,
        }
    }

    async fn run(&self, first: &dyn Node, second: &dyn Node) -> Identity {
        let identity = self.observe(first, second).await;
        if identity.is_none() {
            // Best effort: the key blocks no lock, and expires after one TTL.
            for node in [first, second] {
                drop(self.submit(node, self.release_command()));
            }
        }
        identity.unwrap_or(Identity::Unknown)
    }

    /// Acquires and releases the key through both nodes. Returns `None` if a request fails or the replies are
    /// inconsistent.
    ///
    /// The releases confirm the result. A key that expired between the two acquires looks like two servers, but only
    /// two servers can both delete it.
    async fn observe(&self, first: &dyn Node, second: &dyn Node) -> Option<Identity> {
        self.acquire(first).await?;
        let was_there = self.acquire(second).await?;
        let deleted = (self.release(second).await?, self.release(first).await?);
        match (was_there, deleted) {
            (true, (true, false)) => Some(Identity::Same),
            (false, (true, true)) => Some(Identity::Distinct),
            _ => None,
        }
    }

    /// Returns whether the node already had the key.
    async fn acquire(&self, node: &dyn Node) -> Option<bool> {
        match self
            .request(node, Command::Acquire(self.claim.clone()))
            .await?
        {
            Reply::Granted(grant) => Some(grant.already_owned),
            _ => None,
        }
    }

    /// Returns whether the node deleted the key.
    async fn release(&self, node: &dyn Node) -> Option<bool> {
        match self.request(node, self.release_command()).await? {
            Reply::Released(status) => Some(status == ReleaseStatus::Done),
            _ => None,
        }
    }

    fn release_command(&self) -> Command {
        Command::Release(Release {
            keys: self.claim.keys.clone(),
            token: self.claim.token.clone(),
            fence: None,
            tombstone_ms: 0,
            spent: None,
            wake: Wake::Skip,
            requeue: None,
        })
    }

    async fn request(&self, node: &dyn Node, command: Command) -> Option<Reply> {
        let deadline = self.limit.min(Instant::now() + self.timeout);
        let mailbox = self.submit(node, command);
        timeout_at(deadline, mailbox.next()).await.ok()?.result.ok()
    }

    fn submit(&self, node: &dyn Node, command: Command) -> Arc<Mailbox> {
        let mailbox = Mailbox::new();
        node.submit(Submission {
            command: command.into(),
            connect_by: Instant::now(),
            cancelled: CancelFlag::never(),
            responder: Responder::new(0, Arc::clone(&mailbox) as _),
        });
        mailbox
    }
}
