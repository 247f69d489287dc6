//! Letting a node that is not voting vote before its time: the operator's override.

use std::sync::Arc;

use tokio::time::Instant;

use crate::client::Client;
use crate::config::NodeAddress;
use crate::error::{Error, ErrorKind, Result};
use crate::protocol::{Command, MarkerOp, Reply};
use crate::quorum::{NodeSet, Round};
use crate::runtime::Pending;

impl Client {
    /// Lets a node vote that is kept from voting because it came back without its data. Every client
    /// counts its answers from then on.
    ///
    /// Only where no lease from before the restart can be valid any more, or none matters: a lease that
    /// the node forgot may be given to a second holder.
    ///
    /// # Errors
    /// `InvalidArgument` where `node` is none of the client's nodes, as `health` names them, or where no
    /// node is kept from voting (`restart_guard`); `QuorumUnavailable` where it does not answer, `Closed`.
    pub async fn admit(&self, node: &str) -> Result<()> {
        self.start_admit(node).await
    }

    /// Begins [`Client::admit`].
    pub fn start_admit(&self, node: &str) -> Pending<()> {
        self.start_call(
            ("admit", None),
            self.resolve_node(node),
            |engine, (nodes, index)| engine.calls.run(async move { admit(&nodes, index).await }),
        )
    }

    fn resolve_node(&self, node: &str) -> Result<(Arc<NodeSet>, usize)> {
        // Also one that is being added to the list.
        let nodes = Arc::clone(&self.engine()?.membership.newest().borrow());
        if nodes.env.markers.is_none() {
            let message = "no node is kept from voting: restart_guard is off, or auto with fewer than three nodes";
            return Err(Error::invalid("node", message));
        }
        // However it is written, with a password or without.
        let wanted = NodeAddress::parse("node", node).map(|address| address.to_string());
        let index = nodes.all.iter().position(|one| {
            one.address() == node
                || wanted
                    .as_deref()
                    .is_ok_and(|wanted| wanted == one.address())
        });
        let unknown = || Error::invalid("node", "is none of the nodes of this client");
        Ok((nodes, index.ok_or_else(unknown)?))
    }
}

async fn admit(nodes: &Arc<NodeSet>, index: usize) -> Result<()> {
    let timeout = nodes.env.settings.connect_timeout;
    nodes.wait_connected(Instant::now() + timeout).await;
    let Some(terms) = &nodes.env.markers else {
        return Ok(());
    };
    let mut round = Round::new(nodes, timeout);
    let mark = terms.mark(MarkerOp::Admit, &*nodes.env.entropy);
    round.send(index, &Command::Marker(mark).into());
    match round.next().await.map(|answered| answered.result) {
        Some(Ok(Reply::Marker(_))) => Ok(()),
        _ => {
            let error = Error::new(
                ErrorKind::QuorumUnavailable,
                "the node did not admit itself",
            );
            Err(error
                .with_operation("admit")
                .with_outcomes(round.outcomes()))
        }
    }
}
