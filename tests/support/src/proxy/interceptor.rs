//! Faults that depend on the content of a request.

use std::fmt;
use std::time::Duration;

use super::Flow;
use super::state::{Direction, Link};

/// What a proxy does with one chunk of a client's bytes. See [`crate::Proxy::intercept`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Applies the connection's current [`Flow`].
    Pass,
    /// Cuts the connection instead of forwarding the chunk.
    LoseRequest,
    /// Forwards the chunk, and cuts the connection instead of forwarding the next reply.
    LoseReply,
}

type Decide = dyn Fn(&[u8]) -> Verdict + Send + Sync;

pub(crate) struct Interceptor(pub(crate) Box<Decide>);

impl Interceptor {
    /// Sets the flows of `link` according to the verdict for `chunk`.
    pub(crate) fn apply(&self, link: &Link, chunk: &[u8]) {
        let after = Duration::ZERO;
        match (self.0)(chunk) {
            Verdict::Pass => {}
            Verdict::LoseRequest => link.set(Direction::Requests, Flow::Cut { after }),
            Verdict::LoseReply => link.set(Direction::Replies, Flow::Cut { after }),
        }
    }
}

impl fmt::Debug for Interceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Interceptor")
    }
}
