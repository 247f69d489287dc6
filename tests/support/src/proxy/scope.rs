//! Selects the connections that a fault applies to.

use std::sync::Arc;
use std::time::Duration;

use super::Flow;
use super::state::{Direction, Link, ProxyState};

/// A set of connections of a [`crate::Proxy`]. Each setting is in effect when the call returns.
///
/// ```no_run
/// # use quorlock_test_support::{Flow, Proxy};
/// # use std::time::Duration;
/// # let proxy = Proxy::start(([127, 0, 0, 1], 6379).into());
/// // A request is late on the old connection, while a new one passes.
/// let old = proxy.existing();
/// old.requests(Flow::Hold);
/// // … the client reconnects …
/// old.requests(Flow::Pass);
/// ```
#[derive(Clone, Debug)]
pub struct Scope {
    shared: Arc<ProxyState>,
    selection: Selection,
}

#[derive(Clone, Debug)]
pub(crate) enum Selection {
    All,
    New,
    These(Vec<Arc<Link>>),
}

impl Scope {
    pub(crate) fn new(shared: &Arc<ProxyState>, selection: Selection) -> Scope {
        Scope {
            shared: Arc::clone(shared),
            selection,
        }
    }

    /// Sets the flow from the clients to the server.
    pub fn requests(&self, flow: Flow) {
        self.set(Direction::Requests, flow);
    }

    /// Sets the flow from the server to the clients.
    pub fn replies(&self, flow: Flow) {
        self.set(Direction::Replies, flow);
    }

    /// Sets the flow of both directions.
    pub fn both(&self, flow: Flow) {
        self.requests(flow);
        self.replies(flow);
    }

    /// Removes the faults of both directions.
    pub fn pass(&self) {
        self.both(Flow::Pass);
    }

    /// Closes the connections and waits until they are closed. The client gets a reset, and the server gets the end of
    /// the stream. Held and delayed bytes are lost. Has no effect on [`crate::Proxy::new_connections`].
    pub fn cut(&self) {
        match &self.selection {
            Selection::All => self.shared.cut(&self.shared.links()),
            Selection::New => {}
            Selection::These(links) => self.shared.cut(links),
        }
    }

    /// Simulates a lost reply. Each connection still forwards requests, holds its next reply, and is cut `after` that
    /// reply arrives. The server has then executed a command whose reply the client never receives.
    pub fn hold_replies_then_cut(&self, after: Duration) {
        self.replies(Flow::Cut { after });
    }

    /// Returns how many of these connections are open. Returns 0 for [`crate::Proxy::new_connections`].
    pub fn open_connections(&self) -> usize {
        let open = self.shared.links();
        match &self.selection {
            Selection::All => open.len(),
            Selection::New => 0,
            Selection::These(links) => links
                .iter()
                .filter(|link| open.iter().any(|open| open.id == link.id))
                .count(),
        }
    }

    fn set(&self, direction: Direction, flow: Flow) {
        match &self.selection {
            Selection::All => self.shared.set_for_new(direction, flow, true),
            Selection::New => self.shared.set_for_new(direction, flow, false),
            Selection::These(links) => links.iter().for_each(|link| link.set(direction, flow)),
        }
    }
}
