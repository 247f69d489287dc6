//! One client's way to an embedded server.

use std::sync::Arc;

use tokio::sync::watch;

use crate::error::{Fault, FaultClass};
use crate::node::memory::server::MemoryServer;
use crate::node::{ConnectionState, Node, Submission, VoteStatus};
use crate::protocol::{Capabilities, ClientId, CompareDelete};

/// The embedded server's capabilities, which match the newest real servers.
pub(super) const CAPABILITIES: Capabilities = Capabilities {
    scripts: true,
    time: true,
    fencing: true,
    queue: true,
    publish: true,
    wake: true,
    dedicated_subscriber: false,
    plain: true,
    set_nx_get: true,
    msetex: true,
    pexpire_gt: true,
    mget_in_scripts: true,
    compare_delete: Some(CompareDelete::DelIfEq),
    sharded: false,
    hides_failovers: false,
};

/// One client's connection to a [`MemoryServer`].
///
/// Every command completes before `submit` returns. The connection is up from its creation until it is closed.
pub struct MemoryNode {
    server: Arc<MemoryServer>,
    address: String,
    client: ClientId,
    connection: u64,
    link: watch::Sender<ConnectionState>,
}

impl MemoryNode {
    pub(super) fn new(
        server: Arc<MemoryServer>,
        address: String,
        client: ClientId,
        connection: u64,
    ) -> Self {
        let link = watch::Sender::new(ConnectionState::Up {
            epoch: 1,
            capabilities: CAPABILITIES,
            // No restart check is needed: if the data is lost, so are all its holders.
            vote_status: VoteStatus::Unguarded,
            degradation: None,
        });
        MemoryNode {
            server,
            address,
            client,
            connection,
            link,
        }
    }
}

impl Node for MemoryNode {
    fn address(&self) -> &str {
        &self.address
    }

    fn submit(&self, submission: Submission) {
        let Submission {
            command,
            cancelled: void,
            responder: answer,
            ..
        } = submission;
        if void.is_set() && command.leaves_state() {
            answer.respond(Err(Fault::refused(
                FaultClass::Timeout,
                "the attempt was given up before it was sent",
            )));
            return;
        }
        let result = self.server.run(&self.client, self.connection, &command);
        answer.respond(result.unwrap_or_else(|| Err(closed())));
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.link.subscribe()
    }

    fn epoch(&self) -> Option<u64> {
        self.link.borrow().epoch()
    }

    fn capabilities(&self) -> Option<Capabilities> {
        self.link.borrow().capabilities()
    }

    fn close(&self) {
        self.server.disconnect(&self.client, self.connection);
        self.link.send_replace(ConnectionState::Down(closed()));
    }
}

impl Drop for MemoryNode {
    fn drop(&mut self) {
        self.server.disconnect(&self.client, self.connection);
    }
}

fn closed() -> Fault {
    Fault::refused(FaultClass::Closed, "the client was closed")
}
