//! Background tasks that emit events about nodes, so that operators see a problem before a lock call fails.
//!
//! * [`watch_nodes`] emits `NodeLost`, `NodeSlow` and `NodeBack`. It sends no commands: it only follows the connection
//!   state that each node publishes. A [`Debouncer`] for each node ignores quick reconnects and limits the events of a
//!   node that fails repeatedly. It also emits `Warned` if a new connection shows that a server has restarted.
//! * [`warn_on_first_connect`] emits `Warned` for missing permissions and unsafe settings, once for each node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::FaultClass;
use crate::node::{ConnectionState, Degradation, Node, VoteStatus};
use crate::protocol::{Command, Reply, ServerInfo};
use crate::quorum::{NodeSet, Round};
use crate::report::events::{EventEmitter, EventKind};
use crate::report::eviction::policy_warning;
use crate::report::server_warnings::Restarts;
use crate::report::warnings::{Warning, bypassed_sentinel_warning, handshake_warnings};

/// A node that reconnects within this time is not reported as lost.
const RECONNECT_GRACE: Duration = Duration::from_millis(500);

/// A node that fails again within this time of its recovery is flapping.
///
/// Each flap doubles the time that the node must stay healthy before it is reported as back, up to this same value.
/// A flapping node thus causes at most two events per minute in the long run.
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// How long a node must stay healthy after its first flap.
const RECOVERY_DELAY_MIN: Duration = Duration::from_secs(1);

/// How long to wait after connecting before the server's settings are read, so that the first locks are not delayed.
const SETTINGS_CHECK_DELAY: Duration = Duration::from_millis(200);

/// Emits an event whenever a node becomes unavailable, becomes slow, or recovers. Returns when the client closes.
///
/// `node_lists` yields the client's current node list, which the user can replace at run time.
pub(crate) async fn watch_nodes(
    mut node_lists: Receiver<Arc<NodeSet>>,
    events: Arc<EventEmitter>,
    closed: Arc<AtomicBool>,
) {
    let _reset = ResetNodeGauges(&events);
    let mut nodes = Arc::clone(&node_lists.borrow_and_update());
    let mut debouncers = vec![Debouncer::default(); nodes.size()];
    let mut restarts = Restarts::default();
    loop {
        let current = Arc::clone(&node_lists.borrow_and_update());
        if !Arc::ptr_eq(&current, &nodes) {
            // A node that is in both lists keeps its debouncer, so its state is not reported twice.
            let carry_over = |node: &Arc<dyn Node>| {
                let old_index = nodes.index_of(&**node);
                old_index.map_or_else(Debouncer::default, |index| debouncers[index])
            };
            debouncers = current.all.iter().map(carry_over).collect();
            nodes = current;
        }
        let mut receivers: Vec<_> = nodes
            .all
            .iter()
            .map(|node| node.connection_state())
            .collect();
        let states: Vec<Availability> = receivers
            .iter_mut()
            .map(|receiver| Availability::of(&receiver.borrow_and_update()))
            .collect();
        if closed.load(Ordering::SeqCst)
            || states.iter().all(|state| *state == Availability::Closed)
        {
            return;
        }
        restarts.check(&nodes, &events);
        let timeout = nodes.env.settings.node_timeout(nodes.env.settings.ttl);
        events.nodes_counted(states.len(), count_voting(&states, timeout));
        let now = Instant::now();
        let mut next_check = None;
        for (index, state) in states.iter().enumerate() {
            match debouncers[index].update(state, now) {
                Decision::Nothing => {}
                Decision::CheckAt(time) => {
                    next_check =
                        Some(next_check.map_or(time, |earliest: Instant| earliest.min(time)));
                }
                Decision::Emit(kind, outage) => {
                    let address = nodes.all[index].address();
                    let (change, span) = match state {
                        Availability::Unavailable(problem) => (problem.clone(), Duration::ZERO),
                        Availability::Slow(response_time) => {
                            (describe_slow(*response_time, timeout), *response_time)
                        }
                        _ => (
                            format!("is back after {:.1} s", outage.as_secs_f64()),
                            outage,
                        ),
                    };
                    let summary = quorum_summary(&states, nodes.quorum(), timeout);
                    events.node_availability_changed(
                        kind,
                        address,
                        format!("{address} {change}; {summary}"),
                        span,
                    );
                }
            }
        }
        let open = receivers.iter_mut().zip(&states);
        let open = open.filter(|(_, state)| **state != Availability::Closed);
        let changes = open.map(|(receiver, _)| Box::pin(receiver.changed()));
        tokio::select! {
            biased;
            (changed, _, _) = select_all(changes) => {
                // The node's task ended without publishing a final state. Pause, or this loop would spin.
                if changed.is_err() {
                    sleep(RECOVERY_DELAY_MIN).await;
                }
            }
            Ok(()) = node_lists.changed() => {}
            () = sleep_until(next_check.unwrap_or(now)), if next_check.is_some() => {}
        }
    }
}

/// Removes a client's nodes from the gauges when [`watch_nodes`] returns or is cancelled.
struct ResetNodeGauges<'a>(&'a EventEmitter);

impl Drop for ResetNodeGauges<'_> {
    fn drop(&mut self) {
        self.0.nodes_counted(0, 0);
    }
}

/// Returns the number of nodes that can vote.
fn count_voting(states: &[Availability], node_timeout: Duration) -> usize {
    let can_vote = |state: &&Availability| match state {
        Availability::Slow(response_time) => *response_time <= node_timeout,
        state => matches!(state, Availability::Voting | Availability::Connecting),
    };
    states.iter().filter(can_vote).count()
}

/// Returns the part of a `NodeSlow` message that follows the node's address.
fn describe_slow(response_time: Duration, node_timeout: Duration) -> String {
    let (response_ms, timeout_ms) = (response_time.as_millis(), node_timeout.as_millis());
    if response_ms <= timeout_ms {
        return format!(
            "is slow: it responds in {response_ms} ms, which delays every call that needs its vote"
        );
    }
    format!(
        "is slow: it responds in {response_ms} ms but node_timeout is {timeout_ms} ms, so it cannot vote"
    )
}

/// Describes how many nodes can vote, and how many more can fail before the quorum is lost.
fn quorum_summary(states: &[Availability], quorum: usize, node_timeout: Duration) -> String {
    let voting = count_voting(states, node_timeout);
    let consequence = match voting.checked_sub(quorum) {
        None => "no lock can be acquired".to_owned(),
        Some(0) => "one more failure stops all locking".to_owned(),
        Some(spare) => format!("{spare} more may fail"),
    };
    let total = states.len();
    format!("{voting} of {total} nodes can vote and a lock needs {quorum}, so {consequence}")
}

/// A node's connection state, reduced to what matters for events.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Availability {
    /// The first connection is being made.
    Connecting,
    /// The node is connected and its votes count.
    Voting,
    /// The node is connected, but the restart guard keeps it from voting. A separate `Guarded` event reports that.
    Guarded,
    /// The node, or one shard of it, is unreachable or unusable. The text follows the node's address in the message.
    Unavailable(String),
    /// The node's responses take this long, which is more than the stall timeout.
    Slow(Duration),
    /// The client is closed.
    Closed,
}

impl Availability {
    fn of(state: &ConnectionState) -> Self {
        match state {
            ConnectionState::Connecting => Availability::Connecting,
            ConnectionState::Down(fault) if fault.class == FaultClass::Closed => {
                Availability::Closed
            }
            ConnectionState::Down(fault)
            | ConnectionState::Up {
                vote_status: VoteStatus::MarkerUnreadable(fault),
                ..
            } => Availability::Unavailable(format!("is unavailable: {}", fault.detail)),
            state if !state.votes() => Availability::Guarded,
            state => match state.degradation() {
                None => Availability::Voting,
                Some(Degradation::Slow(response_time)) => Availability::Slow(*response_time),
                Some(Degradation::ShardDown(fault)) => Availability::Unavailable(format!(
                    "has lost one of its servers: {}",
                    fault.detail
                )),
            },
        }
    }
}

/// Decides when a change in one node's availability has lasted long enough to be reported.
#[derive(Clone, Copy)]
struct Debouncer {
    /// The last event that was emitted. A new node counts as healthy, which is `NodeBack`.
    reported: EventKind,
    /// The event to emit if the current state lasts, and when that state began.
    pending: Option<(EventKind, Instant)>,
    /// When the current outage began or, for a healthy node, when its last outage ended.
    changed_at: Option<Instant>,
    /// How long the node must stay healthy before it is reported as back.
    recovery_delay: Duration,
}

/// The result of [`Debouncer::update`].
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// There is nothing to report.
    Nothing,
    /// Update the debouncer again at this time, even if the node's state has not changed.
    CheckAt(Instant),
    /// Emit this event. For `NodeBack`, the duration is the length of the outage.
    Emit(EventKind, Duration),
}

impl Default for Debouncer {
    fn default() -> Self {
        Debouncer {
            reported: EventKind::NodeBack,
            pending: None,
            changed_at: None,
            recovery_delay: Duration::ZERO,
        }
    }
}

impl Debouncer {
    /// Records the node's current state and returns what to do about it.
    fn update(&mut self, state: &Availability, now: Instant) -> Decision {
        let (kind, delay) = match state {
            Availability::Unavailable(_) => (EventKind::NodeLost, RECONNECT_GRACE),
            Availability::Slow(_) => (EventKind::NodeSlow, Duration::ZERO),
            Availability::Voting => (EventKind::NodeBack, self.recovery_delay),
            // These states neither start nor end an outage.
            Availability::Connecting | Availability::Guarded | Availability::Closed => {
                (self.reported, Duration::ZERO)
            }
        };
        if kind == self.reported {
            self.pending = None;
            return Decision::Nothing;
        }
        let same_pending = self.pending.filter(|(pending, _)| *pending == kind);
        let began = same_pending.map_or(now, |(_, began)| began);
        self.pending = Some((kind, began));
        if now < began + delay {
            return Decision::CheckAt(began + delay);
        }
        let since_change = self
            .changed_at
            .map_or(Duration::ZERO, |changed_at| now - changed_at);
        if self.reported == EventKind::NodeBack {
            let is_flapping = self.changed_at.is_some() && since_change < FLAP_WINDOW;
            self.recovery_delay = match is_flapping {
                true => (self.recovery_delay * 2).clamp(RECOVERY_DELAY_MIN, FLAP_WINDOW),
                false => Duration::ZERO,
            };
            self.changed_at = Some(began);
        } else if kind == EventKind::NodeBack {
            self.changed_at = Some(now);
        }
        (self.reported, self.pending) = (kind, None);
        Decision::Emit(kind, since_change)
    }
}

/// Waits until the node at `index` is connected, and emits each of its warnings once.
///
/// Returns when the server's settings have been checked, or when the client closes.
pub(crate) async fn warn_on_first_connect(
    nodes: Arc<NodeSet>,
    events: Arc<EventEmitter>,
    index: usize,
) {
    let node = &nodes.all[index];
    let address = node.address();
    let mut states = node.connection_state();
    let mut is_first = true;
    loop {
        let state = states.borrow_and_update().clone();
        match &state {
            ConnectionState::Up {
                capabilities,
                vote_status,
                ..
            } => {
                if std::mem::take(&mut is_first) {
                    for warning in handshake_warnings(
                        address,
                        capabilities,
                        Some(vote_status),
                        &nodes.env.settings,
                    ) {
                        events.warned(address, &warning);
                    }
                    if vote_status.has_alternating_servers() {
                        events.warned(address, &Warning::ActiveReplicas(address.to_owned()));
                    }
                }
                sleep(SETTINGS_CHECK_DELAY).await;
                if let Some(info) = read_safety_info(&nodes, index).await {
                    if let Some(warning) = policy_warning(address, &info, capabilities) {
                        events.warned(address, &warning);
                    }
                    // Only `health` reports the uncertain form, which also applies to many managed services.
                    let bypassed = bypassed_sentinel_warning(&nodes, index, &info).await;
                    if let Some(warning @ Warning::SentinelBypassed(_, true)) = bypassed {
                        events.warned(address, &warning);
                    }
                    return;
                }
            }
            ConnectionState::Down(fault) if fault.class == FaultClass::Closed => return,
            _ => {}
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Reads a server's memory settings and replicas. Returns `None` if the request should be retried later.
async fn read_safety_info(nodes: &NodeSet, index: usize) -> Option<ServerInfo> {
    let mut round = Round::new(nodes, nodes.env.settings.connect_timeout);
    round.send(index, &Command::SafetyInfo.into());
    match round.next().await?.result {
        Ok(Reply::Info(info)) => Some(*info),
        // The server denies the command, so a retry would not help.
        Err(fault) if fault.class.is_permanent() => Some(ServerInfo::default()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable() -> Availability {
        Availability::Unavailable("is unavailable: connection refused".to_owned())
    }

    #[test]
    fn summary_counts_voting_and_spare_nodes() {
        let of = |voting: usize, size: usize| {
            let states: Vec<Availability> = (0..size)
                .map(|node| {
                    if node < voting {
                        Availability::Voting
                    } else {
                        unavailable()
                    }
                })
                .collect();
            quorum_summary(&states, size / 2 + 1, Duration::ZERO)
        };
        let cases = [
            (
                5,
                5,
                "5 of 5 nodes can vote and a lock needs 3, so 2 more may fail",
            ),
            (
                4,
                5,
                "4 of 5 nodes can vote and a lock needs 3, so 1 more may fail",
            ),
            (
                3,
                5,
                "3 of 5 nodes can vote and a lock needs 3, so one more failure stops all locking",
            ),
            (
                2,
                5,
                "2 of 5 nodes can vote and a lock needs 3, so no lock can be acquired",
            ),
            (
                1,
                2,
                "1 of 2 nodes can vote and a lock needs 2, so no lock can be acquired",
            ),
            (
                0,
                1,
                "0 of 1 nodes can vote and a lock needs 1, so no lock can be acquired",
            ),
        ];
        for (voting, size, text) in cases {
            assert_eq!(of(voting, size), text);
        }
        let mixed = [
            Availability::Voting,
            Availability::Connecting,
            Availability::Guarded,
            Availability::Slow(RECOVERY_DELAY_MIN),
        ];
        assert!(quorum_summary(&mixed, 3, Duration::ZERO).starts_with("2 of 4 nodes"));
    }

    /// Returns the events for a node that goes through these states. Times are in milliseconds.
    fn emitted(
        timeline: impl IntoIterator<Item = (u64, Availability)>,
    ) -> Vec<(u64, &'static str)> {
        let (mut debouncer, start) = (Debouncer::default(), Instant::now());
        let mut emitted = Vec::new();
        let mut timeline = timeline.into_iter().peekable();
        while let Some((at_ms, state)) = timeline.next() {
            let until = timeline.peek().map_or(u64::MAX, |(next_ms, _)| *next_ms);
            let mut now = start + Duration::from_millis(at_ms);
            loop {
                let after_ms = u64::try_from((now - start).as_millis()).expect("short");
                if after_ms >= until {
                    break;
                }
                match debouncer.update(&state, now) {
                    Decision::Nothing => break,
                    Decision::CheckAt(later) => now = later,
                    Decision::Emit(kind, _) => emitted.push((after_ms, kind.name())),
                }
            }
        }
        emitted
    }

    #[test]
    fn a_node_is_lost_only_if_it_does_not_reconnect_quickly() {
        let late = || Availability::Slow(RECOVERY_DELAY_MIN);
        assert_eq!(
            emitted([(0, Availability::Connecting), (9, Availability::Voting)]),
            []
        );
        assert_eq!(
            emitted([(0, Availability::Connecting), (9, unavailable())]),
            [(509, "node_lost")]
        );
        let reconnects = (0..20).map(|step| {
            (
                100 * step,
                if step % 2 == 0 {
                    unavailable()
                } else {
                    Availability::Voting
                },
            )
        });
        assert_eq!(emitted(reconnects), [], "every reconnect is quick");
        let restart = [
            (0, Availability::Voting),
            (1_000, unavailable()),
            // A different reason causes no second event.
            (
                2_000,
                Availability::Unavailable("is unavailable: no connection in time".to_owned()),
            ),
            (3_000, Availability::Guarded),
            (9_000, Availability::Voting),
        ];
        assert_eq!(
            emitted(restart),
            [(1_500, "node_lost"), (9_000, "node_back")]
        );
        let slow = [
            (0, late()),
            (100, unavailable()),
            (700, late()),
            (900, Availability::Closed),
        ];
        let expected = [(0, "node_slow"), (600, "node_lost"), (700, "node_slow")];
        assert_eq!(emitted(slow), expected);
    }

    #[test]
    fn a_flapping_node_causes_few_events() {
        let hour_ms = 3_600_000;
        for period_ms in [1_000, 7_000, 30_000, 59_000, 65_000, 130_000] {
            let flaps = (0..hour_ms / period_ms).flat_map(|turn| {
                let at_ms = turn * period_ms;
                [(at_ms, unavailable()), (at_ms + 600, Availability::Voting)]
            });
            let emitted = emitted(flaps);
            assert!(
                emitted.len() <= 2 * 60 + 14,
                "{period_ms}: {}",
                emitted.len()
            );
            assert!(emitted.len() >= 2, "{period_ms}: {emitted:?}");
        }
    }
}
