//! Recognizes the key that a rollback leaves behind if its job completes after a takeover.
//!
//! A failed adoption restores the ticket's key on the nodes that granted it. The release that marks the ticket as spent
//! normally deletes that key. If the worker has taken the lock over from another ticket, such as a lost retry, its
//! release names that ticket's owner instead, and the restored key stays until it expires.

use std::collections::BTreeMap;

use quorlock::testing::protocol::{Command, ReleaseStatus, Reply};
use quorlock::testing::types::{OwnerToken, TicketId};

/// The keys that rollbacks have restored, by node and ticket. Only the message mode records them.
#[derive(Default)]
pub(crate) struct Rollbacks(BTreeMap<(usize, TicketId), RestoredKey>);

struct RestoredKey {
    owner: OwnerToken,
    /// True if the release that marked the ticket as spent has named another owner.
    is_left: bool,
}

impl Rollbacks {
    /// Records a command that `node` has run.
    pub(crate) fn see(&mut self, node: usize, command: &Command, reply: &Reply) {
        match (command, reply) {
            (
                Command::Unadopt {
                    from,
                    ticket,
                    ticket_ttl: Some(_),
                    ..
                },
                Reply::Released(ReleaseStatus::Done),
            ) => self.restored(node, ticket, from),
            (Command::Release(release), _) => {
                if let Some(spent) = &release.spent
                    && spent.retention_ms > 0
                {
                    self.spent(node, &spent.ticket, &spent.from);
                }
            }
            _ => {}
        }
    }

    /// Records that a rollback has restored the key of `owner`, which created `ticket`.
    pub(crate) fn restored(&mut self, node: usize, ticket: &TicketId, owner: &OwnerToken) {
        let key = RestoredKey {
            owner: owner.clone(),
            is_left: false,
        };
        self.0.insert((node, ticket.clone()), key);
    }

    /// Records a release that has marked `ticket` as spent, and that must have deleted the key of `named`.
    pub(crate) fn spent(&mut self, node: usize, ticket: &TicketId, named: &OwnerToken) {
        let place = (node, ticket.clone());
        match self.0.get_mut(&place) {
            Some(key) if key.owner != *named => key.is_left = true,
            _ => drop(self.0.remove(&place)),
        }
    }

    /// Returns true if a rollback restored the key of `owner` on `node`, and the job's later release did not name it.
    pub(crate) fn has_left(&self, node: usize, owner: &OwnerToken) -> bool {
        let mut keys = self.0.iter();
        keys.any(|((on, _), key)| *on == node && key.owner == *owner && key.is_left)
    }
}
