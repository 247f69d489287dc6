//! Rules that change how a `Service` handles commands.

use std::fmt;
use std::sync::Arc;

use crate::Reply;

/// A rule's decision for one command.
pub enum Decision {
    /// Forward the command and its reply unchanged.
    Pass,
    /// Send this reply without forwarding the command.
    Answer(Reply),
    /// Forward the command, and apply this function to its reply.
    Change(Change),
    /// Forward these arguments instead of the command.
    Rewrite(Vec<Vec<u8>>),
    /// Send this reply, and close the connection.
    ReplyAndClose(Reply),
}

/// A function that transforms a server's reply.
pub type Change = Box<dyn FnOnce(Reply) -> Reply + Send>;

/// A difference between a managed service and a plain server. The first rule that replies to a command wins, and all
/// changes to a reply are applied in order. Clones share their state, such as counters.
#[derive(Clone)]
pub struct Rule(Vec<Arc<dyn Fn() -> Handler + Send + Sync>>);

/// A rule's handler for one connection.
pub(super) type Handler = Box<dyn FnMut(&[Vec<u8>]) -> Decision + Send>;

impl Decision {
    /// Replies with an error. `message` includes the code, as in `ERR unknown command`.
    pub fn reject(message: impl Into<String>) -> Decision {
        Decision::Answer(Reply::Error(message.into()))
    }

    /// [`Decision::Change`]
    pub fn change(change: impl FnOnce(Reply) -> Reply + Send + 'static) -> Decision {
        Decision::Change(Box::new(change))
    }

    /// Changes a bulk string reply, such as that of `INFO`. Other replies stay unchanged.
    pub fn change_text(change: impl FnOnce(String) -> String + Send + 'static) -> Decision {
        Decision::change(|reply| match &reply {
            Reply::Bulk(Some(bytes)) => {
                Reply::bulk(change(String::from_utf8_lossy(bytes).into_owned()))
            }
            _ => reply,
        })
    }
}

impl Rule {
    /// Creates a rule without per-connection state.
    pub fn new(handler: impl Fn(&[Vec<u8>]) -> Decision + Send + Sync + 'static) -> Rule {
        let handler = Arc::new(handler);
        Rule::by_connection(move || {
            let handler = Arc::clone(&handler);
            move |command: &[Vec<u8>]| handler(command)
        })
    }

    /// Creates a rule with per-connection state. `begin` creates a handler for each connection.
    pub fn by_connection<J>(begin: impl Fn() -> J + Send + Sync + 'static) -> Rule
    where
        J: FnMut(&[Vec<u8>]) -> Decision + Send + 'static,
    {
        Rule(vec![Arc::new(move || Box::new(begin()))])
    }

    /// Returns a rule that applies this rule and then `other`.
    #[must_use]
    pub fn and(mut self, other: Rule) -> Rule {
        self.0.extend(other.0);
        self
    }

    /// Creates the handlers for a new connection.
    pub(super) fn begin(&self) -> Vec<Handler> {
        self.0.iter().map(|begin| begin()).collect()
    }
}

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rule")
    }
}

/// Returns whether a command starts with these words, ignoring case.
pub(super) fn is(command: &[Vec<u8>], words: &[impl AsRef<[u8]>]) -> bool {
    let mut both = command.iter().zip(words);
    command.len() >= words.len() && both.all(|(is, word)| is.eq_ignore_ascii_case(word.as_ref()))
}
