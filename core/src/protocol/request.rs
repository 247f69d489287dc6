//! A command on its way to several nodes, put into words once.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::error::Fault;
use crate::protocol::command::Command;
use crate::protocol::encode::encode;
use crate::protocol::speech::Encoded;
use crate::protocol::wire::Capabilities;

/// A command that is shared by all nodes that it is sent to.
///
/// The encoding for the first node is cached and reused for every node with the same capabilities.
pub struct Request {
    command: Command,
    /// True if the command follows a cluster's `ASK` redirection and must be preceded by `ASKING`.
    is_asking: bool,
    encoded: OnceLock<(Capabilities, Result<Encoded, Fault>)>,
}

impl Request {
    /// Encodes the command for a server with the given capabilities, and passes the result to `consume`. Returns a
    /// fault if the server cannot run the command.
    pub fn encode<T>(
        &self,
        can: &Capabilities,
        say: impl FnOnce(&Encoded) -> T,
    ) -> Result<T, Fault> {
        let spell = || {
            let speech = encode(&self.command, can);
            match self.is_asking {
                true => speech.map(Encoded::with_asking),
                false => speech,
            }
        };
        let (abilities, speech) = self.encoded.get_or_init(|| (*can, spell()));
        if abilities == can {
            speech.as_ref().map(say).map_err(Clone::clone)
        } else {
            spell().as_ref().map(say).map_err(Clone::clone)
        }
    }

    /// Returns a copy to send to another server of a cluster. `is_ask` is true for `ASK` and false for `MOVED`.
    pub fn redirected(&self, once: bool) -> Self {
        Request {
            is_asking: once,
            ..Request::from(self.command.clone())
        }
    }

    /// Returns true if the first response belongs to `ASKING`, not to the command.
    pub fn is_asking(&self) -> bool {
        self.is_asking
    }
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Request {
            command,
            is_asking: false,
            encoded: OnceLock::new(),
        }
    }
}

impl From<Command> for Arc<Request> {
    fn from(command: Command) -> Self {
        Arc::new(Request::from(command))
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

impl Deref for Request {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}
