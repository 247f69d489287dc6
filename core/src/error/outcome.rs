//! The result of an operation on a single node, which errors and reports list for each node.
//!
//! A [`NodeStatus`] is the node's answer. A [`Fault`] is the reason why a node gave no usable answer.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use crate::error::{excerpt, words};

/// The result of an operation on one node.
///
/// This struct is exhaustive and will not get new fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeOutcome {
    /// The node's address without credentials.
    pub node: String,
    /// The node's answer.
    pub status: NodeStatus,
    /// The time from sending the command until the reply arrived or the client stopped waiting.
    pub elapsed: Duration,
}

/// The answer of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeStatus {
    /// The node performed the request.
    Granted,
    /// Another owner holds the key on this node.
    HeldByAnother {
        /// The remaining TTL of the key, if the node reported it.
        ttl: Option<Duration>,
        /// Whether something other than Quorlock wrote the key.
        foreign: bool,
    },
    /// A newer version of Quorlock holds the key, in a format that this version cannot read.
    HeldByNewer {
        /// The remaining TTL of the key, if the node reported it.
        ttl: Option<Duration>,
    },
    /// The key is free, but other waiters are ahead in the queue.
    Queued,
    /// The key does not exist.
    Missing,
    /// The ticket is spent (consumed), because its job has already completed.
    Spent,
    /// The node could not run the command.
    Faulted(Fault),
    /// The command was sent, but the result was decided before this node replied.
    Unheard,
    /// The result was decided without contacting this node.
    NotAsked,
}

/// Lists each node that has a fault, separated by commas. Returns an empty string if there are none.
pub(crate) fn describe_faults(outcomes: &[NodeOutcome]) -> String {
    let faults = outcomes.iter().filter_map(|outcome| match &outcome.status {
        NodeStatus::Faulted(fault) => Some(format!("{} {fault}", excerpt(&outcome.node))),
        _ => None,
    });
    faults.collect::<Vec<_>>().join(", ")
}

impl NodeStatus {
    words! {
        /// Returns the stable lowercase name of the status.
        &self;
        NodeStatus::Granted => "granted",
        NodeStatus::HeldByAnother { .. } | NodeStatus::HeldByNewer { .. } => "held_by_another",
        NodeStatus::Queued => "queued",
        NodeStatus::Missing => "missing",
        NodeStatus::Spent => "spent",
        NodeStatus::Faulted(_) => "faulted",
        NodeStatus::Unheard => "unheard",
        NodeStatus::NotAsked => "not_asked",
    }
}

impl fmt::Display for NodeOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", excerpt(&self.node))?;
        match &self.status {
            NodeStatus::Granted => write!(f, "granted")?,
            NodeStatus::HeldByAnother { foreign: false, .. } => {
                write!(f, "reports the lock as held by another owner")?
            }
            NodeStatus::HeldByAnother { foreign: true, .. } => {
                write!(f, "key exists but was not written by Quorlock")?
            }
            NodeStatus::HeldByNewer { .. } => write!(
                f,
                "reports the lock as held by a client with a newer version of Quorlock"
            )?,
            NodeStatus::Queued => write!(f, "reports that other waiters are ahead in the queue")?,
            NodeStatus::Missing => write!(f, "key not found")?,
            NodeStatus::Spent => write!(f, "reports that the ticket was already used")?,
            NodeStatus::Faulted(fault) => write!(f, "{fault}")?,
            NodeStatus::Unheard => write!(f, "had not replied yet when the result was decided")?,
            NodeStatus::NotAsked => write!(f, "not contacted")?,
        }
        // A node that fails without any I/O would otherwise show "timed out (0.0 ms)".
        if self.elapsed >= Duration::from_micros(50) {
            write!(f, " ({:.1} ms)", self.elapsed.as_secs_f64() * 1e3)?;
        }
        Ok(())
    }
}

/// The category of a [`Fault`]. The category determines how the node counts towards a majority, and whether a retry can
/// help.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FaultClass {
    /// The client could not connect: the connection was refused, the name did not resolve, or there was no route.
    Unreachable,
    /// The connection closed before the reply arrived.
    Disconnected,
    /// The node did not reply within the node timeout.
    Timeout,
    /// The command was not sent, because an earlier command on the connection is overdue.
    Stalled,
    /// The server is temporarily unavailable, for example `LOADING`, `BUSY`, `TRYAGAIN` or too many clients.
    Transient,
    /// The server needs an operator's attention, for example `OOM`, `MISCONF`, `NOREPLICAS` or `READONLY`.
    Operator,
    /// Authentication failed, or the user lacks an ACL permission.
    Permission,
    /// The server's role does not fit the URL or the request. For example, a cluster node does not own the key's slot,
    /// or a sentinel does not monitor the named primary.
    Topology,
    /// A required command is missing or disabled on the server.
    Unsupported,
    /// The key holds a Redis type that Quorlock does not use for it. Quorlock never deletes such a key.
    ForeignFormat,
    /// The reply was malformed, too large or of the wrong type.
    Protocol,
    /// The TLS handshake failed.
    Tls,
    /// The server returned an error that this version does not recognize.
    Unknown,
    /// The client was closed.
    Closed,
    /// The node may have lost its data in a restart, so it temporarily does not count towards a majority.
    Guarded,
}

impl FaultClass {
    words! {
        /// Returns the stable lowercase name of the class, as used in logs and metrics.
        self;
        FaultClass::Unreachable => "unreachable",
        FaultClass::Disconnected => "disconnected",
        FaultClass::Timeout => "timeout",
        FaultClass::Stalled => "stalled",
        FaultClass::Transient => "transient",
        FaultClass::Operator => "operator",
        FaultClass::Permission => "permission",
        FaultClass::Topology => "topology",
        FaultClass::Unsupported => "unsupported",
        FaultClass::ForeignFormat => "foreign_format",
        FaultClass::Protocol => "protocol",
        FaultClass::Tls => "tls",
        FaultClass::Unknown => "unknown",
        FaultClass::Closed => "closed",
        FaultClass::Guarded => "guarded",
    }

    /// Returns whether retrying cannot help. A call fails immediately if a majority of nodes has such a fault.
    pub const fn is_permanent(self) -> bool {
        matches!(
            self,
            FaultClass::Permission | FaultClass::Topology | FaultClass::Unsupported
        )
    }
}

/// The detail of the transient fault that a shard reports until the client has fetched a new slot map.
pub(crate) const SLOTS_MOVED: &str =
    "slots have moved within the cluster, and the slot map is being refreshed";

/// The reason why one node could not run a command.
///
/// The detail never repeats a server's error message, only a known error prefix such as `NOAUTH`. Servers echo
/// arguments in their messages, and an argument can be a password or a token.
///
/// This struct is exhaustive and will not get new fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The category of the failure.
    pub class: FaultClass,
    /// A short description for people. It contains no secret.
    pub detail: Cow<'static, str>,
    /// Whether the command may have run. This is `false` only if it was never sent or the server rejected it.
    pub may_have_run: bool,
}

impl Fault {
    /// Creates a fault for a command that certainly had no effect.
    pub fn refused(class: FaultClass, detail: impl Into<Cow<'static, str>>) -> Self {
        Fault {
            class,
            detail: detail.into(),
            may_have_run: false,
        }
    }

    /// Creates a fault for a command that was sent but got no definite reply, and so may have run.
    pub fn unresolved(class: FaultClass, detail: impl Into<Cow<'static, str>>) -> Self {
        Fault {
            class,
            detail: detail.into(),
            may_have_run: true,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.class.name(), self.detail)
    }
}
