//! One server as the engine sees it: commands go in, answers come out, in order.

mod aside;
mod limits;
mod memory;
mod redis;
mod standing;
mod submission;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::error::Fault;
use crate::protocol::Abilities;

pub(crate) use aside::aside;
pub use memory::MemoryServer;
#[cfg(any(test, feature = "testing"))]
pub use memory::{LiveLock, MemoryNode, MemoryStore};
pub use redis::Batch;
#[cfg(feature = "testing")]
pub use redis::RedisPipeline;
#[cfg(target_family = "wasm")]
pub use redis::TlsFailure;
pub use redis::{ClusterNode, RedisNode, RedisSettings, check_identity, check_urls};
pub(crate) use standing::TAKES_TURNS;
pub use standing::{MarkerTerms, Standing, Watch};
pub use submission::{Answer, Answered, Listener, Mailbox, Submission, Void};

/// One server.
///
/// `submit` never blocks and never waits: it queues the command behind all that this client
/// submitted to this node before, and the node runs it to its end whatever becomes of the caller.
/// Every submission is answered exactly once.
pub trait Node: Send + Sync + 'static {
    /// The node's address without user, password or query, for errors and events.
    fn address(&self) -> &str;

    /// Queues a command.
    fn submit(&self, submission: Submission);

    /// Whether the node can be reached, and what it can do.
    fn link(&self) -> watch::Receiver<Link>;

    /// The number of the present connection, if there is one.
    fn epoch(&self) -> Option<u64> {
        self.link().borrow().epoch()
    }

    /// What the server and the user can do, while there is a connection.
    fn abilities(&self) -> Option<Abilities> {
        self.link().borrow().abilities()
    }

    /// Where the node stands, while there is a connection.
    fn standing(&self) -> Option<Standing> {
        self.link().borrow().standing().cloned()
    }

    /// True where there is a connection and its answers count.
    fn votes(&self) -> bool {
        self.link().borrow().votes()
    }

    /// True where there is a connection, and whether its answers count is about to be known.
    fn is_unsettled(&self) -> bool {
        let standing = self.standing();
        standing.as_ref().is_some_and(Standing::is_unsettled)
    }

    /// Returns the unique id of the server process that the latest connection reached, even if that connection is now
    /// closed. Returns `None` if the server reports no such id.
    fn last_run(&self) -> Option<Arc<str>> {
        None
    }

    /// Ends the connection once everything submitted so far is answered; later submissions are
    /// answered with [`crate::error::FaultClass::Closed`].
    fn close(&self);
}

/// The state of the way to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Link {
    /// Not tried yet, or a connection is being made.
    Connecting,
    /// Connected.
    Up {
        /// Counts connections, so that a reconnect shows.
        epoch: u64,
        /// What the server and the user can do.
        abilities: Abilities,
        /// Whether its answers count.
        standing: Standing,
        /// Why its votes may not count though it is there.
        trouble: Option<Trouble>,
    },
    /// The last try to connect failed, or the connection broke.
    Down(Fault),
}

/// What is wrong with a node that is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// Its answers take so long, which is longer than `node_timeout`, again and again.
    Late(Duration),
    /// One of its servers is away, and with it the locks that it keeps.
    Partial(Fault),
}

impl Link {
    /// See [`Node::epoch`].
    pub fn epoch(&self) -> Option<u64> {
        match self {
            Link::Up { epoch, .. } => Some(*epoch),
            Link::Connecting | Link::Down(_) => None,
        }
    }

    /// See [`Node::abilities`].
    pub fn abilities(&self) -> Option<Abilities> {
        match self {
            Link::Up { abilities, .. } => Some(*abilities),
            Link::Connecting | Link::Down(_) => None,
        }
    }

    /// See [`Node::standing`].
    pub fn standing(&self) -> Option<&Standing> {
        match self {
            Link::Up { standing, .. } => Some(standing),
            Link::Connecting | Link::Down(_) => None,
        }
    }

    /// See [`Node::votes`].
    pub fn votes(&self) -> bool {
        self.standing().is_some_and(Standing::votes)
    }

    /// What is wrong with a node that is there.
    pub fn trouble(&self) -> Option<&Trouble> {
        match self {
            Link::Up { trouble, .. } => trouble.as_ref(),
            Link::Connecting | Link::Down(_) => None,
        }
    }
}
