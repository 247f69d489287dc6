//! Renewing leases, with one command per node for many of them; and setting the keys of a valid lease again on nodes that
//! lost them, so that a long lease outlives the restart of every node, one after another, and the nodes that were out of
//! reach when it was won.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::config::{Moment, PlantedBug, TicketId};
use crate::node::Answered;
use crate::protocol::{Claim, Command, LeaseWord, Renewal, Reply, Request, Spent};
use crate::quorum::worker::WorkerRenewals;
use crate::quorum::{Backing, Connections, Held, Nodes, Round, Sent, Votes};

/// What the nodes said about each lease of a batch.
pub struct Extended {
    /// When the renewals were sent.
    pub sent: Moment,
    /// Per lease, in the order asked.
    pub votes: Vec<Votes>,
    /// What each node said, for reports.
    pub outcomes: Vec<crate::error::NodeOutcome>,
}

/// What came of a batch once no node is waited for any more.
pub struct Heard {
    /// Which lease has no key on which of all nodes, by their numbers, and whether another has it there.
    pub missing: Vec<(usize, usize, LeaseWord)>,
    /// Per lease the nodes that renewed it and have its token, one bit for each.
    pub confirmed: Vec<u32>,
    /// Per lease the nodes whose confirmation counts, including guarded nodes, one bit for each.
    pub renewed_by: Vec<u32>,
    /// Per lease: true if a node reported that the key expires later than requested.
    pub outlives_ttl: Vec<bool>,
    /// The connections that it went over.
    pub over: Arc<Connections>,
}

/// A batch of renewals under way.
pub struct Extension<'a> {
    nodes: &'a Arc<Nodes>,
    round: Round<'a>,
    sent: Moment,
    leases: usize,
    /// Set before a hand-over, which also waits this long for the nodes that the majority does not need.
    wait_for_all: Option<Duration>,
    /// Per lease, in the order asked. A guarded node does not count for a lease without an entry.
    backings: Vec<Backing>,
    heard: Heard,
    workers: Option<Box<WorkerRenewals<'a>>>,
}

impl<'a> Extension<'a> {
    /// Sends the renewal of `leases` to every node and waits for answers for `timeout` at most. The nodes of the
    /// bits `unsure` may not have all of their keys and fencing tokens. Ahead of a hand-over with the ticket `fill_in` it
    /// sets missing keys again, which only a lease still valid may ask for.
    pub fn start(
        nodes: &'a Arc<Nodes>,
        mut leases: Vec<Renewal>,
        unsure: u32,
        fill_in: Option<TicketId>,
        timeout: Duration,
    ) -> Self {
        let count = leases.len();
        let sent = nodes.now();
        let workers = WorkerRenewals::start(nodes, &leases, unsure, timeout);
        let mut round = Round::new(nodes, timeout);
        let heard = Heard {
            missing: Vec::new(),
            confirmed: vec![0; count],
            renewed_by: vec![0; count],
            outlives_ttl: vec![false; count],
            over: Connections::of(nodes),
        };
        let handed_over = leases.first().filter(|_| fill_in.is_some());
        let wait_for_all = handed_over.map(|lease| nodes.settings.minority_timeout(lease.ttl));
        let mut ask = |nodes: Vec<usize>, leases| {
            let fill_in = fill_in.clone();
            let request = Arc::<Request>::from(Command::Extend { leases, fill_in });
            for node in nodes {
                round.ask(node, &request);
            }
        };
        let (doubtful, sure): (Vec<_>, Vec<_>) =
            (0..nodes.size()).partition(|node| unsure & (1 << node) != 0);
        if !doubtful.is_empty() {
            let by_script = |lease: &Renewal| Renewal {
                by_script: true,
                ..lease.clone()
            };
            ask(doubtful, leases.iter().map(by_script).collect());
        }
        if !sure.is_empty() {
            leases.iter_mut().for_each(|lease| lease.fence = None);
            ask(sure, leases);
        }
        Extension {
            nodes,
            round,
            sent,
            leases: count,
            wait_for_all,
            backings: Vec::new(),
            heard,
            workers,
        }
    }

    /// Lets guarded nodes confirm the leases that they back. `backings` has one entry per lease, in the order asked.
    pub fn set_backings(&mut self, backings: Vec<Backing>) {
        if let Some(workers) = &mut self.workers {
            workers.set_backings(&backings);
        }
        self.backings = backings;
    }

    /// Counts the answers until every lease's fate is known, or the time is up.
    pub async fn finish(&mut self) -> Extended {
        let quorum = if self.nodes.planted.has(PlantedBug::ExtendByOne) {
            1
        } else {
            self.nodes.quorum()
        };
        let blank = Votes {
            nodes: self.nodes.size(),
            quorum,
            renewed: 0,
            gone: 0,
            renewed_by: 0,
        };
        let mut votes = vec![blank; self.leases];
        while let Some(answered) = self.round.next().await {
            let words = self.words(answered);
            for (votes, word) in votes.iter_mut().zip(words) {
                match word {
                    LeaseWord::Renewed
                    | LeaseWord::Uncounted
                    | LeaseWord::Longer
                    | LeaseWord::RenewedWhileGuarded => {
                        votes.renewed += 1;
                    }
                    LeaseWord::Other if self.nodes.planted.has(PlantedBug::OwnerNotAsked) => {
                        votes.renewed += 1;
                    }
                    LeaseWord::Missing | LeaseWord::Other => votes.gone += 1,
                    // Set again: it helps from now on, and is no vote that the lease held till now.
                    LeaseWord::FilledIn | LeaseWord::Unheard => {}
                }
            }
            let settled = |votes: &Votes| {
                votes.renewed >= votes.quorum || votes.gone > votes.nodes - votes.quorum
            };
            if votes.iter().all(settled) {
                match self.wait_for_all {
                    Some(grace) => self.round.shorten(grace),
                    None => break,
                }
            }
        }
        for (votes, nodes) in votes.iter_mut().zip(&self.heard.renewed_by) {
            votes.renewed_by = *nodes;
        }
        if let Some(workers) = &mut self.workers {
            Box::pin(workers.limit(&mut votes)).await;
        }
        let late = self.nodes.planted.has(PlantedBug::ExtendFromReply);
        let sent = if late { self.nodes.now() } else { self.sent };
        Extended {
            sent,
            votes,
            outcomes: self.round.outcomes(),
        }
    }

    /// Listens to the nodes that were not needed, for `most` at most.
    pub async fn rest(mut self, most: Duration) -> Heard {
        let by = Instant::now() + most;
        while let Ok(Some(answered)) = timeout_at(by, self.round.next()).await {
            self.words(answered);
        }
        if let Some(workers) = self.workers {
            Box::pin(workers.add_to(&mut self.heard, by)).await;
        }
        self.heard
    }

    /// What a node said about each lease, if it did.
    fn words(&mut self, answered: Answered) -> Vec<LeaseWord> {
        let Ok(Reply::Extended(mut words)) = answered.result else {
            return Vec::new();
        };
        let (node, now) = (answered.node, self.nodes.now());
        for ((lease, word), renewed_by) in
            words.iter_mut().enumerate().zip(&mut self.heard.renewed_by)
        {
            let backing = self.backings.get(lease);
            let is_backed = backing.is_some_and(|backing| backing.includes(node, now));
            match word {
                LeaseWord::RenewedWhileGuarded if !is_backed => *word = LeaseWord::Unheard,
                LeaseWord::Renewed
                | LeaseWord::Uncounted
                | LeaseWord::Longer
                | LeaseWord::RenewedWhileGuarded => *renewed_by |= 1 << node,
                _ => {}
            }
        }
        let missing =
            |(_, word): &(usize, &LeaseWord)| matches!(word, LeaseWord::Missing | LeaseWord::Other);
        let leases = words.iter().enumerate().filter(missing);
        let missing = leases.map(|(lease, word)| (lease, answered.node, *word));
        self.heard.missing.extend(missing);
        for (confirmed, word) in self.heard.confirmed.iter_mut().zip(&words) {
            *confirmed |= u32::from(*word == LeaseWord::Renewed) << answered.node;
        }
        for (outlives, word) in self.heard.outlives_ttl.iter_mut().zip(&words) {
            *outlives |= *word == LeaseWord::Longer;
        }
        words
    }
}

/// Claims what is held once more on `nodes`, which said that they have no key of it. Only for a lease that is
/// valid; and ahead of its release, which must go to where this went.
///
/// A node that missed the adoption of a lease has its publisher's key still: there it is adopted first.
///
/// It is as if the first claim arrived there now, so all that is true of a late claim is true of this. The answer is no
/// vote: a node counts again once it has renewed the key.
pub fn refill(nodes: &Nodes, held: &Held, missing: &[usize]) -> Vec<Sent> {
    let claim = Claim {
        keys: held.keys.clone(),
        token: held.token.clone(),
        ttl: held.ttl,
        // The counter gets the lease's own token with the next renewal.
        proposal: None,
        heed_queue: false,
        queued_since: None,
        checks_flag: false,
    };
    let adoption = held.adopted().map(|spent| {
        let adopt = Command::Adopt {
            claim: claim.clone(),
            from: spent.from.clone(),
            ticket: spent.ticket.clone(),
            seen_ms: spent.retention_ms,
            takes_free: false,
        };
        Arc::<Request>::from(held.say(adopt))
    });
    let request = Arc::<Request>::from(held.say(Command::Acquire(claim)));
    let registration = held.worker_lock().and_then(|_| held.registration());
    let timeout = nodes.settings.minority_timeout(held.ttl);
    let mut round = Round::new(nodes, timeout).voided_by(&held.void);
    for &node in missing {
        if let Some(adoption) = &adoption {
            round.ask(node, adoption);
        }
        round.ask(node, &request);
        if let Some(registration) = &registration {
            round.ask(node, registration);
        }
    }
    let mut sent = round.sent();
    for sent in &mut sent {
        sent.raised = false;
    }
    sent
}

impl Held {
    /// The ticket that it came by, if it did without a gap.
    pub fn adopted(&self) -> Option<&Spent> {
        let spent = self.ticket.as_ref();
        spent.filter(|spent| spent.from != self.token)
    }
}

/// Notes in `sent`, which says where a lock's keys may be, where they were set again.
pub fn add_refilled(sent: &mut Vec<Sent>, nodes: &Nodes, refilled: &[Sent]) {
    for new in refilled {
        match sent.iter_mut().find(|old| old.node == new.node) {
            // What may still arrive decides how carefully it is released there.
            Some(old) if old.may_come_late(nodes) => {
                old.raised = false;
                old.may_hold_others();
            }
            Some(old) => *old = new.clone(),
            None => sent.push(new.clone()),
        }
    }
}
