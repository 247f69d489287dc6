//! Implements the engine's node interface for a simulated server.

use std::sync::Arc;

use quorlock::testing::node::{ConnectionState, Node, ServerTime, Submission};
use tokio::sync::watch;

use crate::world::World;

/// One client's handle to one simulated server.
pub(crate) struct SimulatedNode {
    pub(crate) world: Arc<World>,
    pub(crate) wire: usize,
    pub(crate) address: String,
}

impl Node for SimulatedNode {
    fn address(&self) -> &str {
        &self.address
    }

    fn submit(&self, submission: Submission) {
        self.world.submit(self.wire, submission);
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.world.net().wires[self.wire].watch()
    }

    fn epoch(&self) -> Option<u64> {
        match &self.world.net().wires[self.wire].link {
            ConnectionState::Up { epoch, .. } => Some(*epoch),
            ConnectionState::Connecting | ConnectionState::Down(_) => None,
        }
    }

    fn votes(&self) -> bool {
        let net = self.world.net();
        let wire = &net.wires[self.wire];
        wire.is_up() && wire.standing.votes()
    }

    fn server_time(&self) -> Option<ServerTime> {
        let net = self.world.net();
        let pace = &net.servers[net.wires[self.wire].node].pace;
        Some(ServerTime::exact(pace.server_micros(self.world.now())))
    }

    fn close(&self) {
        self.world.close(self.wire);
    }
}
