//! Determines whether two nodes with different addresses are the same server.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::node::{CancelFlag, Mailbox, Node, Responder, Submission};
use crate::protocol::{Claim, Command, Release, ReleaseStatus, Reply, Wake};
use crate::quorum::Environment;
use crate::types::{Keys, OwnerToken, random_hex};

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

/// Compares two nodes by locking a random key through both. This needs no permission beyond those of a lock, and works
/// behind proxies that hide the run id. Returns by `limit`.
pub async fn compare_servers(
    environment: &Environment,
    first: &dyn Node,
    second: &dyn Node,
    limit: Instant,
) -> Identity {
    if !first.votes() || !second.votes() {
        return Identity::Unknown;
    }
    // A writable replica sees the writes of its primary, so one direction is not enough.
    let forward = Probe::new(environment, limit).run(first, second).await;
    if forward != Identity::Same {
        return forward;
    }
    match Probe::new(environment, limit).run(second, first).await {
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
    fn new(environment: &Environment, limit: Instant) -> Self {
        let (settings, entropy) = (&environment.settings, &*environment.entropy);
        Probe {
            claim: Claim {
                keys: Keys::identity_probe(&settings.key_prefix, &random_hex(entropy)),
                token: OwnerToken::random(entropy, &environment.label),
                ttl: settings.ttl,
                proposal: None,
                respects_queue: false,
                queued_since: None,
                checks_flag: false,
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
            Reply::Released(word) => Some(word == ReleaseStatus::Done),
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
        let by = self.limit.min(Instant::now() + self.timeout);
        let mailbox = self.submit(node, command);
        timeout_at(by, mailbox.next()).await.ok()?.result.ok()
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
