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
use crate::protocol::Capabilities;

pub(crate) use aside::run_on_thread;
pub use memory::MemoryServer;
#[cfg(any(test, feature = "testing"))]
pub use memory::{LiveLock, MemoryNode, MemoryStore};
pub use redis::Batch;
#[cfg(feature = "testing")]
pub use redis::RedisPipeline;
#[cfg(target_family = "wasm")]
pub use redis::TlsFailure;
pub use redis::{ClusterNode, RedisNode, RedisSettings, check_identity, check_urls};
pub(crate) use standing::ALTERNATING_SERVERS;
pub use standing::{LastMarkerCheck, MarkerConfig, VoteStatus};
pub use submission::{CancelFlag, Listener, Mailbox, Responder, Response, Submission};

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
    fn connection_state(&self) -> watch::Receiver<ConnectionState>;

    /// The number of the present connection, if there is one.
    fn epoch(&self) -> Option<u64> {
        self.connection_state().borrow().epoch()
    }

    /// What the server and the user can do, while there is a connection.
    fn capabilities(&self) -> Option<Capabilities> {
        self.connection_state().borrow().capabilities()
    }

    /// Where the node stands, while there is a connection.
    fn vote_status(&self) -> Option<VoteStatus> {
        self.connection_state().borrow().vote_status().cloned()
    }

    /// True where there is a connection and its answers count.
    fn votes(&self) -> bool {
        self.connection_state().borrow().votes()
    }

    /// True where there is a connection, and whether its answers count is about to be known.
    fn is_unsettled(&self) -> bool {
        let standing = self.vote_status();
        standing.as_ref().is_some_and(VoteStatus::is_unsettled)
    }

    /// Returns the unique id of the server process that the latest connection reached, even if that connection is now
    /// closed. Returns `None` if the server reports no such id.
    fn last_server_id(&self) -> Option<Arc<str>> {
        None
    }

    /// Ends the connection once everything submitted so far is answered; later submissions are
    /// answered with [`crate::error::FaultClass::Closed`].
    fn close(&self);
}

/// The state of the way to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// Not tried yet, or a connection is being made.
    Connecting,
    /// Connected.
    Up {
        /// Counts connections, so that a reconnect shows.
        epoch: u64,
        /// What the server and the user can do.
        capabilities: Capabilities,
        /// Whether its answers count.
        vote_status: VoteStatus,
        /// Why its votes may not count though it is there.
        degradation: Option<Degradation>,
    },
    /// The last try to connect failed, or the connection broke.
    Down(Fault),
}

/// What is wrong with a node that is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Degradation {
    /// Its answers take so long, which is longer than `node_timeout`, again and again.
    Slow(Duration),
    /// One of its servers is away, and with it the locks that it keeps.
    ShardDown(Fault),
}

impl ConnectionState {
    /// See [`Node::epoch`].
    pub fn epoch(&self) -> Option<u64> {
        match self {
            ConnectionState::Up { epoch, .. } => Some(*epoch),
            ConnectionState::Connecting | ConnectionState::Down(_) => None,
        }
    }

    /// See [`Node::abilities`].
    pub fn capabilities(&self) -> Option<Capabilities> {
        match self {
            ConnectionState::Up {
                capabilities: abilities,
                ..
            } => Some(*abilities),
            ConnectionState::Connecting | ConnectionState::Down(_) => None,
        }
    }

    /// See [`Node::standing`].
    pub fn vote_status(&self) -> Option<&VoteStatus> {
        match self {
            ConnectionState::Up {
                vote_status: standing,
                ..
            } => Some(standing),
            ConnectionState::Connecting | ConnectionState::Down(_) => None,
        }
    }

    /// See [`Node::votes`].
    pub fn votes(&self) -> bool {
        self.vote_status().is_some_and(VoteStatus::votes)
    }

    /// What is wrong with a node that is there.
    pub fn degradation(&self) -> Option<&Degradation> {
        match self {
            ConnectionState::Up {
                degradation: trouble,
                ..
            } => trouble.as_ref(),
            ConnectionState::Connecting | ConnectionState::Down(_) => None,
        }
    }
}
