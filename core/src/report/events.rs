//! What happens to locks, told four ways: to the client's observer, in its counters, through
//! `tracing`, and through the `metrics` facade. No I/O, and no secret: the resource's name, timings,
//! counts and words from fixed lists.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, histogram};
use tracing::{debug, info, warn};

use crate::error::{Error, NodeOutcome, NodeStatus, describe_faults, words};
use crate::quorum::{Loss, NodeSet, Released, VotingChange};
use crate::report::health::Warning;
use crate::report::stats::{Counts, Stats};
use crate::runtime::run_user_callback;
use crate::types::Keys;

const GUARDED: &str = "restarted without its data, or is new, and cannot vote";
const ADMITTED: &str = "can vote again";
const UNVERIFIED: &str = "is used without verifying its TLS certificate, because tls_verify is off. An attacker on the \
                          network can read and change the traffic";
const UNSHARED: &str = "is a separate in-memory node in each process, so several processes can hold the same lock. \
                        Use a Redis or Valkey server";
const LEFT_BEHIND: &str = "did not confirm every release before the client closed. The remaining keys expire with \
                           their TTL";

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// A lock was won.
    Acquired,
    /// A caller did not wait for a lock that somebody else has.
    Contended,
    /// A call failed.
    Failed,
    /// A lease was renewed.
    Renewed,
    /// A lease was lost.
    Lost,
    /// A lock was given back.
    Released,
    /// A lock was handed over as a ticket.
    Detached,
    /// A lock was taken over by its ticket.
    Adopted,
    /// A node came back without its data and does not vote for a while.
    Guarded,
    /// A node that did not vote votes again.
    Admitted,
    /// The connections to a node are made without a check of its certificate, as the options ask.
    Unverified,
    /// An embedded node is used in one of several processes, forked ones among them, though each has locks of its own
    /// there. Told once in each; and by each client that has one beside real servers, as its vote counts for this
    /// process only.
    Unshared,
    /// The client was closed, and a node has not heard of every release.
    LeftBehind,
    /// Something weakens the locks on a node: told once, when the client is first connected to it.
    Warned,
    /// A node cannot be reached, or not be used: it has no part in locks until [`EventKind::NodeBack`].
    NodeLost,
    /// A node repeatedly responds later than `node_timeout`, or later than 250 ms if that option is not set.
    NodeSlow,
    /// A node that was lost or slow votes again, and in time.
    NodeBack,
}

impl EventKind {
    words! {
        /// The kind in one stable lower-case word.
        self;
        EventKind::Acquired => "acquired",
        EventKind::Contended => "contended",
        EventKind::Failed => "failed",
        EventKind::Renewed => "renewed",
        EventKind::Lost => "lost",
        EventKind::Released => "released",
        EventKind::Detached => "detached",
        EventKind::Adopted => "adopted",
        EventKind::Guarded => "guarded",
        EventKind::Admitted => "admitted",
        EventKind::Unverified => "unverified",
        EventKind::Unshared => "unshared",
        EventKind::LeftBehind => "left_behind",
        EventKind::Warned => "warned",
        EventKind::NodeLost => "node_lost",
        EventKind::NodeSlow => "node_slow",
        EventKind::NodeBack => "node_back",
    }
}

/// One thing that happened to a lock of this client.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Event {
    /// What.
    pub kind: EventKind,
    /// The resource, as it was named; empty where it is about a node.
    pub resource: String,
    /// `Failed`: the error's code. `Lost`: the reason. `Released`: `released`, `already_expired` or
    /// `unknown`. `Detached`: the ticket's id. `Guarded`, `Admitted`, `Unverified`, `Unshared`, `LeftBehind`,
    /// `NodeLost`, `NodeSlow`, `NodeBack`: the node's address. `Warned`: the name of the [`Warning`]. Else empty.
    pub detail: Cow<'static, str>,
    /// `Lost`: why nodes did not renew it, where that is the reason. `Warned`: what is wrong with which node, and what
    /// helps. `NodeLost`, `NodeSlow`, `NodeBack`: what happened to which node, how many can vote, and how many more may
    /// fail before no lock can be had. Else empty.
    pub cause: String,
    /// `Acquired`, `Adopted`, `Failed`: time since the call. `Renewed`: validity that was left.
    /// `Released`: how long the lock was held. `Guarded`: until the node votes. `NodeSlow`: how
    /// long its answers take. `NodeBack`: how long it was away or slow. Else zero.
    pub span: Duration,
    /// Rounds tried; 0 where there are none.
    pub attempts: u32,
}

impl Event {
    fn new(kind: EventKind) -> Self {
        Event {
            kind,
            resource: String::new(),
            detail: Cow::Borrowed(""),
            cause: String::new(),
            span: Duration::ZERO,
            attempts: 0,
        }
    }

    /// One of a lock.
    fn for_lock(kind: EventKind, keys: &Keys) -> Self {
        Event {
            resource: keys.name().to_owned(),
            ..Event::new(kind)
        }
    }

    /// One of the node at this address.
    fn for_node(kind: EventKind, address: String) -> Self {
        Event {
            detail: Cow::Owned(address),
            ..Event::new(kind)
        }
    }
}

/// Who is told of every event.
pub(crate) type Observer = Arc<dyn Fn(&Event) + Send + Sync>;

/// One client's events.
pub(crate) struct EventEmitter {
    observer: Option<Observer>,
    counts: Counts,
}

impl EventEmitter {
    pub(crate) fn new(observer: Option<Observer>) -> Self {
        EventEmitter {
            observer,
            counts: Counts::new(),
        }
    }

    pub(crate) fn stats(&self) -> Stats {
        self.counts.snapshot()
    }

    /// A lock was won after `waited`, in the round numbered `attempts`.
    pub(crate) fn acquired(&self, keys: &Keys, waited: Duration, attempts: u32) {
        self.counts.acquired.add(1);
        self.counts.rounds.add(attempts.into());
        self.counts.waited_us.add(micros(waited));
        counter!("quorlock_acquire_total", "outcome" => "acquired").increment(1);
        histogram!("quorlock_acquire_seconds").record(waited.as_secs_f64());
        histogram!("quorlock_acquire_rounds").record(f64::from(attempts));
        debug!(target: "quorlock", resource = keys.name(), waited_us = micros(waited), attempts, "acquired");
        self.notify_observer(|| Event {
            span: waited,
            attempts,
            ..Event::for_lock(EventKind::Acquired, keys)
        });
    }

    /// A caller did not wait for a lock that somebody else has.
    pub(crate) fn contended(&self, keys: &Keys) {
        self.counts.contended.add(1);
        counter!("quorlock_acquire_total", "outcome" => "contended").increment(1);
        debug!(target: "quorlock", resource = keys.name(), "contended");
        self.notify_observer(|| Event::for_lock(EventKind::Contended, keys));
    }

    /// A call failed.
    pub(crate) fn failed(&self, keys: &Keys, error: &Error) {
        self.counts.failed.add(1);
        counter!("quorlock_acquire_total", "outcome" => error.kind().name()).increment(1);
        for outcome in error.outcomes() {
            if let NodeStatus::Faulted(fault) = &outcome.status {
                self.counts.node_faults.add(1);
                counter!("quorlock_node_fault_total", "class" => fault.class.name()).increment(1);
            }
        }
        info!(target: "quorlock", resource = keys.name(), code = error.code(), %error, "failed");
        self.notify_observer(|| Event {
            detail: Cow::Borrowed(error.code()),
            span: error.elapsed(),
            attempts: error.attempts(),
            ..Event::for_lock(EventKind::Failed, keys)
        });
    }

    /// A lease was renewed with `margin` of its validity left.
    pub(crate) fn renewed(&self, keys: &Keys, margin: Duration) {
        self.counts.renewed.add(1);
        self.counts.margin(micros(margin));
        counter!("quorlock_renew_total").increment(1);
        histogram!("quorlock_renew_margin_seconds").record(margin.as_secs_f64());
        tracing::trace!(target: "quorlock", resource = keys.name(), margin_us = micros(margin), "renewed");
        self.notify_observer(|| Event {
            span: margin,
            ..Event::for_lock(EventKind::Renewed, keys)
        });
    }

    /// A lease was lost.
    pub(crate) fn lost(&self, keys: &Keys, loss: Loss, outcomes: &[NodeOutcome]) {
        let cause = describe_faults(outcomes);
        self.counts.lost.add(1);
        counter!("quorlock_lost_total", "reason" => loss.name()).increment(1);
        warn!(target: "quorlock", resource = keys.name(), reason = loss.name(), cause, "lost");
        self.notify_observer(|| Event {
            detail: Cow::Borrowed(loss.name()),
            cause,
            ..Event::for_lock(EventKind::Lost, keys)
        });
    }

    /// A lock was given back after it was held for `held`.
    pub(crate) fn released(
        &self,
        keys: &Keys,
        released: &Released,
        took: Duration,
        held: Duration,
    ) {
        let outcome = released.name();
        self.counts.released.add(1);
        self.counts.held_us.add(micros(held));
        if outcome == "released" {
            // By far the most: a label that is known here costs nothing where nobody counts.
            counter!("quorlock_release_total", "outcome" => "released").increment(1);
        } else {
            counter!("quorlock_release_total", "outcome" => outcome).increment(1);
        }
        histogram!("quorlock_hold_seconds").record(held.as_secs_f64());
        debug!(
            target: "quorlock", resource = keys.name(), outcome,
            took_us = micros(took), held_us = micros(held), "released"
        );
        self.notify_observer(|| Event {
            detail: Cow::Borrowed(outcome),
            span: held,
            ..Event::for_lock(EventKind::Released, keys)
        });
    }

    /// A lock was handed over.
    pub(crate) fn detached(&self, keys: &Keys, ticket: &str) {
        self.counts.detached.add(1);
        counter!("quorlock_detach_total").increment(1);
        info!(target: "quorlock", resource = keys.name(), ticket, "detached");
        self.notify_observer(|| Event {
            detail: Cow::Owned(ticket.to_owned()),
            ..Event::for_lock(EventKind::Detached, keys)
        });
    }

    /// A lock was taken over.
    pub(crate) fn adopted(&self, keys: &Keys, waited: Duration, attempts: u32) {
        self.counts.adopted.add(1);
        self.counts.rounds.add(attempts.into());
        counter!("quorlock_adopt_total").increment(1);
        info!(target: "quorlock", resource = keys.name(), waited_us = micros(waited), attempts, "adopted");
        self.notify_observer(|| Event {
            span: waited,
            attempts,
            ..Event::for_lock(EventKind::Adopted, keys)
        });
    }

    /// A node stops voting, or votes again.
    pub(crate) fn node_voting_changed(&self, nodes: &NodeSet, change: VotingChange) {
        let (node, kind, span) = match change {
            VotingChange::NotVoting(node, left) => (node, EventKind::Guarded, left),
            VotingChange::Voting(node) => (node, EventKind::Admitted, Duration::ZERO),
        };
        let address = nodes.all[node].address().to_owned();
        counter!("quorlock_node_guard_total", "change" => kind.name()).increment(1);
        if kind == EventKind::Guarded {
            let left_ms = span.as_millis();
            warn!(target: "quorlock::node", node = address, left_ms, "the node {GUARDED}");
        } else {
            info!(target: "quorlock::node", node = address, "the node {ADMITTED}");
        }
        self.notify_observer(|| Event {
            span,
            ..Event::for_node(kind, address)
        });
    }

    /// The certificate of the node at `address` is not checked.
    pub(crate) fn unverified(&self, address: String) {
        warn!(
            target: "quorlock::node", node = address,
            "the node {UNVERIFIED}"
        );
        self.notify_observer(|| Event::for_node(EventKind::Unverified, address));
    }

    /// The embedded node `node` is used in one of several processes.
    pub(crate) fn unshared(&self, node: String) {
        warn!(
            target: "quorlock::node", node,
            "the node {UNSHARED}"
        );
        self.notify_observer(|| Event::for_node(EventKind::Unshared, node));
    }

    /// The client is closed, and the node at `index` has not heard of every release.
    pub(crate) fn left_behind(&self, nodes: &NodeSet, index: usize) {
        let address = nodes.all[index].address().to_owned();
        counter!("quorlock_left_behind_total").increment(1);
        warn!(
            target: "quorlock::node", node = address,
            "the node {LEFT_BEHIND}"
        );
        self.notify_observer(|| Event::for_node(EventKind::LeftBehind, address));
    }

    /// Something weakens the locks on `node`.
    pub(crate) fn warned(&self, node: &str, warning: &Warning) {
        warn!(target: "quorlock::node", node, warning = warning.name(), "{warning}");
        self.notify_observer(|| Event {
            detail: Cow::Borrowed(warning.name()),
            cause: warning.to_string(),
            ..Event::new(EventKind::Warned)
        });
    }

    /// `node` is lost, slow or back, and `cause` says what that means. Whoever sees the one in a log is to see the other.
    pub(crate) fn node_availability_changed(
        &self,
        kind: EventKind,
        node: &str,
        cause: String,
        span: Duration,
    ) {
        let count = match kind {
            EventKind::NodeLost => &self.counts.nodes_lost,
            EventKind::NodeSlow => &self.counts.nodes_slow,
            _ => &self.counts.nodes_back,
        };
        count.add(1);
        counter!("quorlock_node_total", "change" => kind.name()).increment(1);
        warn!(target: "quorlock::node", node, change = kind.name(), "{cause}");
        self.notify_observer(|| Event {
            cause,
            span,
            ..Event::for_node(kind, node.to_owned())
        });
    }

    fn notify_observer(&self, event: impl FnOnce() -> Event) {
        if let Some(observer) = &self.observer {
            let event = event();
            run_user_callback(|| observer(&event));
        }
    }
}

impl fmt::Debug for EventEmitter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events")
            .field("is_observed", &self.observer.is_some())
            .field("counts", &self.counts)
            .finish()
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
