//! Checks tickets: the number of adoptions, and that the previous owner can no longer use the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use quorlock::testing::protocol::{Command, ReleaseStatus, RenewStatus, Reply};
use quorlock::testing::types::{Keys, OwnerToken, quorum};
use quorlock::{Fault, Guard};

use crate::counts::Count;
use crate::judge::jobs::Job;
use crate::judge::marks::Mark;
use crate::judge::{Judge, Oracle};

/// One ticket.
#[derive(Debug, Default)]
pub(crate) struct TicketLog {
    resource: usize,
    adopters: Vec<usize>,
    /// True if one delivery must be adopted, because the run has no faults and all deliveries are prompt.
    must_be_taken: bool,
    /// True if its workers may use `relock`.
    is_relocked: bool,
    /// The ticket's job.
    job: Job,
    /// The clients that received a guard for it, by adoption or by relock.
    workers: Vec<(usize, Weak<Guard>)>,
}

impl Judge {
    /// Records a new ticket.
    pub(crate) fn detached(&mut self, now: u64, ticket: &str, places: &[usize], must: bool) {
        self.count(Count::Detached);
        let resource = places.first().copied().unwrap_or(0);
        self.trace
            .note(now, "ticket", &[resource as u64], || ticket.to_owned());
        for &place in places {
            self.resources[place].had_ticket = true;
        }
        self.tickets.insert(
            ticket.to_owned(),
            TicketLog {
                resource,
                adopters: Vec::new(),
                must_be_taken: must,
                is_relocked: false,
                job: Job::default(),
                workers: Vec::new(),
            },
        );
    }

    /// Records that `client` adopted a ticket, or reacquired its lock if `relocks` is true.
    pub(crate) fn adopted(&mut self, now: u64, ticket: &str, client: usize, relocks: bool) {
        self.count(Count::Adopted);
        let Some(log) = self.tickets.get_mut(ticket) else {
            return;
        };
        log.adopters.push(client);
        log.is_relocked |= relocks;
        if relocks && let Some(repeat) = log.job.begin(now, client) {
            return self.report_repeat(now, Oracle::Adoption, Mark::Ticket(ticket), &repeat);
        }
        // A ticket whose mark was lost can be adopted again. `ticket_work_begins` checks that its workers never overlap.
        if !relocks && log.adopters.len() > 1 && !self.lost_marks.contains(Mark::Ticket(ticket), 0)
        {
            let what = format!(
                "{}: one ticket was adopted by clients {:?}",
                self.resources[log.resource].name, log.adopters
            );
            self.report_violation(now, Oracle::Adoption, what);
        }
    }

    /// `client` starts the work of a ticket. No earlier worker of that ticket may still hold its guard, whatever the lock
    /// type. A lost guard is never held again, so every overlap is visible at this moment.
    pub(crate) fn ticket_work_begins(
        &mut self,
        now: u64,
        ticket: &str,
        client: usize,
        guard: &Arc<Guard>,
    ) {
        let Some(log) = self.tickets.get_mut(ticket) else {
            return;
        };
        let is_held = |guard: &Weak<Guard>| guard.upgrade().is_some_and(|guard| guard.is_held());
        log.workers.retain(|(_, guard)| is_held(guard));
        let other = log.workers.first().map(|(other, _)| *other);
        log.workers.push((client, Arc::downgrade(guard)));
        if let Some(other) = other.filter(|_| guard.is_held()) {
            let name = &self.resources[log.resource].name;
            let what = format!(
                "{name}: clients {other} and {client} run the work of one ticket concurrently"
            );
            self.report_violation(now, Oracle::Adoption, what);
        }
    }

    /// Records that a majority confirmed the completion of a ticket's work. `by` has the client and the time at which
    /// it began the completion.
    pub(crate) fn ticket_done(&mut self, now: u64, by: (usize, u64), ticket: &str) {
        let Some(log) = self.tickets.get_mut(ticket) else {
            return;
        };
        // Without `relock`, `adopted` has already checked that the ticket has only one worker.
        if log.is_relocked
            && let Some(repeat) = log.job.finish(by)
        {
            self.report_repeat(now, Oracle::Adoption, Mark::Ticket(ticket), &repeat);
        }
    }

    /// Returns true if a worker has received a guard for `ticket`.
    pub(crate) fn was_ticket_adopted(&self, ticket: &str) -> bool {
        self.tickets
            .get(ticket)
            .is_some_and(|log| !log.adopters.is_empty())
    }

    /// Checks at the end of the run that every ticket that had to be adopted was adopted.
    pub(crate) fn check_tickets(&mut self, now: u64) {
        let stuck = self
            .tickets
            .iter()
            .find(|(_, log)| log.must_be_taken && log.adopters.is_empty());
        if let Some((ticket, _)) = stuck {
            let what = format!("ticket {ticket} was not adopted in a run without faults");
            self.report_violation(now, Oracle::Adoption, what);
        }
    }
}

/// Returns true for a worker lock. It belongs to the ticket that its owner adopted, so the owner still releases it after
/// handing over the lock with a new ticket.
fn is_worker_lock(keys: &Keys) -> bool {
    keys.lock().ends_with(":worker")
}

/// Tracks which commands the servers still accept from owners that passed on their lock.
pub(crate) struct OldOwners {
    nodes: usize,
    /// The previous owner of each ticket, taken from the adopt commands.
    givers: BTreeMap<String, OwnerToken>,
    /// The permanently replaced owners, each with the servers that have accepted its commands since.
    replaced: BTreeMap<OwnerToken, BTreeSet<usize>>,
    /// The replaced owners whose key a late acquire has recreated, each with the server.
    recreated: BTreeSet<(OwnerToken, usize)>,
    /// The violation, if a majority accepted a command from a replaced owner.
    pub(crate) objection: Option<String>,
}

impl OldOwners {
    pub(crate) fn new(nodes: usize) -> Self {
        OldOwners {
            nodes,
            givers: BTreeMap::new(),
            replaced: BTreeMap::new(),
            recreated: BTreeSet::new(),
            objection: None,
        }
    }

    /// Records an adoption. From now on, no majority may accept commands from the ticket's previous owner.
    pub(crate) fn replace(&mut self, ticket: &str) {
        if let Some(giver) = self.givers.get(ticket) {
            self.replaced.entry(giver.clone()).or_default();
        }
    }

    /// Records a command that a server ran.
    pub(crate) fn see(&mut self, node: usize, command: &Command, result: &Result<Reply, Fault>) {
        match (command, result) {
            // A worker that only registers itself names its own token as the old owner.
            (
                Command::Adopt {
                    claim,
                    from,
                    ticket,
                    ..
                },
                Ok(Reply::Granted(_)),
            ) if *from != claim.token => {
                let id = ticket.as_str();
                if !self.givers.contains_key(id) {
                    self.givers.insert(id.to_owned(), from.clone());
                }
            }
            (Command::Acquire(claim) | Command::Poll(claim, _), Ok(Reply::Granted(_)))
                if self.replaced.contains_key(&claim.token) =>
            {
                self.recreated.insert((claim.token.clone(), node));
            }
            (
                Command::Extend {
                    leases,
                    restore_for,
                },
                Ok(Reply::Extended(words)),
            ) if !self.replaced.is_empty() => {
                for (lease, word) in leases.iter().zip(words) {
                    // A publisher that is still sending renews a recreated key, but must not give it the ticket's TTL.
                    let is_allowed = restore_for.is_none() && self.is_recreated(&lease.token, node);
                    if *word == RenewStatus::Renewed && !is_worker_lock(&lease.keys) && !is_allowed
                    {
                        self.obeyed(node, &lease.token);
                    }
                }
            }
            (Command::Release(release), Ok(Reply::Released(ReleaseStatus::Done)))
                if !is_worker_lock(&release.keys) && !self.is_recreated(&release.token, node) =>
            {
                self.obeyed(node, &release.token);
            }
            _ => {}
        }
    }

    fn is_recreated(&self, owner: &OwnerToken, node: usize) -> bool {
        self.recreated.contains(&(owner.clone(), node))
    }

    fn obeyed(&mut self, node: usize, owner: &OwnerToken) {
        let Some(nodes) = self.replaced.get_mut(owner) else {
            return;
        };
        nodes.insert(node);
        if nodes.len() >= quorum(self.nodes) {
            self.objection.get_or_insert_with(|| {
                format!("nodes {nodes:?} accepted a replaced owner's command")
            });
        }
    }
}
