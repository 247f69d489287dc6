//! A command on its way to several nodes, put into words once.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::error::Fault;
use crate::protocol::command::Command;
use crate::protocol::encode::encode;
use crate::protocol::speech::Encoded;
use crate::protocol::wire::Capabilities;

/// A command shared by the nodes it goes to. Nodes with the same abilities get the same words, so
/// these are made once.
pub struct Request {
    command: Command,
    /// True where it is said to a server that is about to get the slot.
    is_asking: bool,
    encoded: OnceLock<(Capabilities, Result<Encoded, Fault>)>,
}

impl Request {
    /// Hands the words for a server with these abilities to `say`; a fault where it cannot serve
    /// the command.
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

    /// The same for another server of a cluster: `once`, where the slot is only on its way there.
    pub fn redirected(&self, once: bool) -> Self {
        Request {
            is_asking: once,
            ..Request::from(self.command.clone())
        }
    }

    /// True where its first reply is not about the command.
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
