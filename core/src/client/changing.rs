//! Changing the list of nodes of a running client.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::config::{NodeAddress, node_change_wait, parse_nodes};
use crate::error::Result;
use crate::node::check_urls;
use crate::runtime::Pending;

impl Client {
    /// Goes on to another list of nodes, while locks are held and waited for: `nodes` is the whole new list, as
    /// [`Client::connect`] takes it, with one node more or one less than before. The order does not matter.
    ///
    /// Ends once every lock of this client stands on the new list. **Only when that is so in every process may any of them
    /// take the next step**: a majority of one list and one of the next share a node, and two steps apart they need
    /// not. A node that is added has no vote for the longest ttl in use, as after a restart. The client goes on with its
    /// old list until then, and where that takes longer than `wait`, nothing has changed. `None` waits for as long as
    /// [`ClientBuilder::wait`](crate::ClientBuilder::wait) says.
    ///
    /// To rename a server, replace its address in one call, or add the new address and then remove the old one. The client
    /// verifies that both addresses reach the same server. The server keeps its locks and has one vote throughout.
    ///
    /// The list that it has already is no error: it ends once every lock stands on it.
    ///
    /// ```
    /// # use quorlock::blocking::Client;
    /// let client = Client::connect(["memory://change-a", "memory://change-b"])?;
    /// let guard = client.mutex("invoice:42").acquire(())?;
    /// client.change_nodes(["memory://change-b"], None)?;
    /// assert!(guard.is_held());
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// `Config` where the list is wrong, differs by more than one node, or another change is under way: the old list stays.
    /// `QuorumUnavailable` where the new list cannot serve in time: the old one stays. `Timeout` where the new list is in
    /// use and some locks do not stand on it yet: call again with the same list. `InvalidArgument` for a `wait` above
    /// seven days, `Closed`.
    pub async fn change_nodes<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: impl Into<Option<Duration>>,
    ) -> Result<()> {
        self.start_change_nodes(nodes, wait).await
    }

    /// Begins [`Client::change_nodes`]. Dropped before the new list is in use, the old one stays.
    pub fn start_change_nodes<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: impl Into<Option<Duration>>,
    ) -> Pending<()> {
        let ready = self.validate_node_change(nodes, wait.into());
        let listed = Arc::clone(&self.shared.nodes);
        self.start_call(("change_nodes", None), ready, |engine, (wanted, wait)| {
            let changing = Arc::clone(&engine);
            engine.calls.run(async move {
                let keep = |nodes: &[NodeAddress]| listed.store(Arc::new(nodes.to_vec()));
                changing.change_nodes(wanted, wait, keep).await
            })
        })
    }

    fn validate_node_change<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: Option<Duration>,
    ) -> Result<(Vec<NodeAddress>, Duration)> {
        let wanted = parse_nodes(nodes)?;
        check_urls(&self.settings().sources, &wanted)?;
        let wait = node_change_wait(self.settings(), wait)?;
        self.engine()?.validate_change(&wanted)?;
        Ok((wanted, wait))
    }
}
