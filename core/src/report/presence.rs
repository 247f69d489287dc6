//! Servers that go and come: that a node is lost, slow or back is told when it happens, with what it means for locks, and
//! not by the next call that fails. Nothing is asked here: the ways to the nodes tell.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::FaultClass;
use crate::node::{ConnectionState, Degradation, Node, VoteStatus};
use crate::quorum::NodeSet;
use crate::report::events::{EventEmitter, EventKind};

/// A connection that is made anew within this time was no loss.
const RECONNECT_GRACE: Duration = Duration::from_millis(500);

/// A node that fails again so soon flaps. Each time it has to be well for longer before it is called back, up to this
/// time: in the long run there are two lines a minute at most.
const FLAP_WINDOW: Duration = Duration::from_secs(60);
/// What that begins with.
const RECOVERY_DELAY_MIN: Duration = Duration::from_secs(1);

/// Tells what becomes of the nodes of the newest list until the client is closed.
pub(crate) async fn watch_nodes(
    mut newest: Receiver<Arc<NodeSet>>,
    events: Arc<EventEmitter>,
    closed: Arc<AtomicBool>,
) {
    let mut nodes = Arc::clone(&newest.borrow_and_update());
    let mut watched = vec![Debouncer::default(); nodes.size()];
    loop {
        let list = Arc::clone(&newest.borrow_and_update());
        if !Arc::ptr_eq(&list, &nodes) {
            // What was told of those that both lists have stays told.
            let before = |node: &Arc<dyn Node>| nodes.index_of(&**node);
            let before = list.all.iter().map(before);
            let known = before.map(|place| place.map(|place| watched[place]));
            watched = known.map(Option::unwrap_or_default).collect();
            nodes = list;
        }
        let mut links: Vec<_> = nodes
            .all
            .iter()
            .map(|node| node.connection_state())
            .collect();
        let views: Vec<Availability> = links
            .iter_mut()
            .map(|link| Availability::of(&link.borrow_and_update()))
            .collect();
        if closed.load(Ordering::SeqCst) || views.iter().all(|view| *view == Availability::Closed) {
            return;
        }
        let now = Instant::now();
        let mut due = None;
        for (index, view) in views.iter().enumerate() {
            match watched[index].look(view, now) {
                Decision::Rest => {}
                Decision::At(time) => due = Some(due.map_or(time, |due: Instant| due.min(time))),
                Decision::Tell(kind, lasted) => {
                    let node = nodes.all[index].address();
                    let (what, span) = match view {
                        Availability::Away(what) => (what.clone(), Duration::ZERO),
                        Availability::Late(taken) => (late(*taken, &nodes), *taken),
                        _ => (
                            format!("is back after {:.1} s", lasted.as_secs_f64()),
                            lasted,
                        ),
                    };
                    let timeout = nodes.env.settings.node_timeout(nodes.env.settings.ttl);
                    let cause = format!(
                        "{node} {what}; {}",
                        quorum_summary(&views, nodes.quorum(), timeout)
                    );
                    events.node_availability_changed(kind, node, cause, span);
                }
            }
        }
        let open = links.iter_mut().zip(&views);
        let open = open.filter(|(_, view)| **view != Availability::Closed);
        let changes = open.map(|(link, _)| Box::pin(link.changed()));
        tokio::select! {
            biased;
            (changed, _, _) = select_all(changes) => {
                // The node has ended without a word.
                if changed.is_err() {
                    sleep(RECOVERY_DELAY_MIN).await;
                }
            }
            Ok(()) = newest.changed() => {}
            () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
        }
    }
}

fn late(taken: Duration, nodes: &NodeSet) -> String {
    let bound = nodes.env.settings.node_timeout(nodes.env.settings.ttl);
    let (taken, bound) = (taken.as_millis(), bound.as_millis());
    if taken <= bound {
        return format!(
            "is slow: it responds in {taken} ms, which delays every call that needs its vote"
        );
    }
    format!("is slow: it responds in {taken} ms but node_timeout is {bound} ms, so it cannot vote")
}

/// What it means for locks where the nodes are seen so, of which a lock needs `quorum`.
fn quorum_summary(views: &[Availability], quorum: usize, node_timeout: Duration) -> String {
    let votes = |view: &&Availability| match view {
        Availability::Late(taken) => *taken <= node_timeout,
        view => view.may_vote(),
    };
    let voting = views.iter().filter(votes).count();
    let rest = match voting.checked_sub(quorum) {
        None => "no lock can be acquired".to_owned(),
        Some(0) => "one more failure stops all locking".to_owned(),
        Some(spare) => format!("{spare} more may fail"),
    };
    let size = views.len();
    format!("{voting} of {size} nodes can vote and a lock needs {quorum}, so {rest}")
}

/// What a node is to locks.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Availability {
    /// The first connection is being made.
    Unknown,
    /// It votes.
    Votes,
    /// It is there without its data, and has no vote for a while. [`EventKind::Guarded`] tells of that.
    Guarded,
    /// It cannot be reached, or cannot be used, or not for all locks.
    Away(String),
    /// Its responses take this long, which is more than the stall timeout.
    Late(Duration),
    /// The client is closed.
    Closed,
}

impl Availability {
    fn of(link: &ConnectionState) -> Self {
        match link {
            ConnectionState::Connecting => Availability::Unknown,
            ConnectionState::Down(fault) if fault.class == FaultClass::Closed => {
                Availability::Closed
            }
            ConnectionState::Down(fault)
            | ConnectionState::Up {
                vote_status: VoteStatus::MarkerUnreadable(fault),
                ..
            } => Availability::Away(format!("is unavailable: {}", fault.detail)),
            link if !link.votes() => Availability::Guarded,
            link => match link.degradation() {
                None => Availability::Votes,
                Some(Degradation::Slow(taken)) => Availability::Late(*taken),
                Some(Degradation::ShardDown(fault)) => {
                    Availability::Away(format!("has lost one of its servers: {}", fault.detail))
                }
            },
        }
    }

    fn may_vote(&self) -> bool {
        matches!(self, Availability::Votes | Availability::Unknown)
    }
}

/// One node, as far as it was told.
#[derive(Clone, Copy)]
struct Debouncer {
    /// What was told last; at the beginning nothing is wrong.
    told: EventKind,
    /// What is to be told if it lasts, and since when it is so.
    next: Option<(EventKind, Instant)>,
    /// When the trouble began, or the last one ended.
    since: Option<Instant>,
    /// So long it has to be well before it is called back.
    calm: Duration,
}

/// What a look at a node comes to.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Rest,
    /// It is to be looked at again then, if nothing changes before.
    At(Instant),
    /// It is to be told; the trouble that is over has lasted so long.
    Tell(EventKind, Duration),
}

impl Default for Debouncer {
    fn default() -> Self {
        Debouncer {
            told: EventKind::NodeBack,
            next: None,
            since: None,
            calm: Duration::ZERO,
        }
    }
}

impl Debouncer {
    fn look(&mut self, view: &Availability, now: Instant) -> Decision {
        let (kind, pause) = match view {
            Availability::Away(_) => (EventKind::NodeLost, RECONNECT_GRACE),
            Availability::Late(_) => (EventKind::NodeSlow, Duration::ZERO),
            Availability::Votes => (EventKind::NodeBack, self.calm),
            // What was wrong is not over yet.
            Availability::Unknown | Availability::Guarded | Availability::Closed => {
                (self.told, Duration::ZERO)
            }
        };
        if kind == self.told {
            self.next = None;
            return Decision::Rest;
        }
        let known = self.next.filter(|(next, _)| *next == kind);
        let began = known.map_or(now, |(_, began)| began);
        self.next = Some((kind, began));
        if now < began + pause {
            return Decision::At(began + pause);
        }
        let lasted = self.since.map_or(Duration::ZERO, |since| now - since);
        if self.told == EventKind::NodeBack {
            let flaps = self.since.is_some() && lasted < FLAP_WINDOW;
            self.calm = match flaps {
                true => (self.calm * 2).clamp(RECOVERY_DELAY_MIN, FLAP_WINDOW),
                false => Duration::ZERO,
            };
            self.since = Some(began);
        } else if kind == EventKind::NodeBack {
            self.since = Some(now);
        }
        (self.told, self.next) = (kind, None);
        Decision::Tell(kind, lasted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn away() -> Availability {
        Availability::Away("is unavailable: connection refused".to_owned())
    }

    #[test]
    fn what_is_left_is_said_in_numbers() {
        let of = |voting: usize, size: usize| {
            let views: Vec<Availability> = (0..size)
                .map(|node| {
                    if node < voting {
                        Availability::Votes
                    } else {
                        away()
                    }
                })
                .collect();
            quorum_summary(&views, size / 2 + 1, Duration::ZERO)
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
        let unlike = [
            Availability::Votes,
            Availability::Unknown,
            Availability::Guarded,
            Availability::Late(RECOVERY_DELAY_MIN),
        ];
        assert!(quorum_summary(&unlike, 3, Duration::ZERO).starts_with("2 of 4 nodes"));
    }

    /// What is told of a node that is seen so, one view after the other, each at its time in milliseconds.
    fn told(seen: impl IntoIterator<Item = (u64, Availability)>) -> Vec<(u64, &'static str)> {
        let (mut watched, start) = (Debouncer::default(), Instant::now());
        let mut told = Vec::new();
        let mut seen = seen.into_iter().peekable();
        while let Some((at_ms, view)) = seen.next() {
            let until = seen.peek().map_or(u64::MAX, |(next_ms, _)| *next_ms);
            let mut now = start + Duration::from_millis(at_ms);
            loop {
                let after_ms = u64::try_from((now - start).as_millis()).expect("short");
                if after_ms >= until {
                    break;
                }
                match watched.look(&view, now) {
                    Decision::Rest => break,
                    Decision::At(later) => now = later,
                    Decision::Tell(kind, _) => told.push((after_ms, kind.name())),
                }
            }
        }
        told
    }

    #[test]
    fn a_node_is_lost_once_it_cannot_be_reached_again_at_once() {
        let late = || Availability::Late(RECOVERY_DELAY_MIN);
        assert_eq!(
            told([(0, Availability::Unknown), (9, Availability::Votes)]),
            []
        );
        assert_eq!(
            told([(0, Availability::Unknown), (9, away())]),
            [(509, "node_lost")]
        );
        let reconnects = (0..20).map(|step| {
            (
                100 * step,
                if step % 2 == 0 {
                    away()
                } else {
                    Availability::Votes
                },
            )
        });
        assert_eq!(told(reconnects), [], "each time at once");
        let restart = [
            (0, Availability::Votes),
            (1_000, away()),
            // Another reason is no news.
            (
                2_000,
                Availability::Away("is unavailable: no connection in time".to_owned()),
            ),
            (3_000, Availability::Guarded),
            (9_000, Availability::Votes),
        ];
        assert_eq!(told(restart), [(1_500, "node_lost"), (9_000, "node_back")]);
        let slow = [
            (0, late()),
            (100, away()),
            (700, late()),
            (900, Availability::Closed),
        ];
        let expected = [(0, "node_slow"), (600, "node_lost"), (700, "node_slow")];
        assert_eq!(told(slow), expected);
    }

    #[test]
    fn a_node_that_flaps_makes_no_storm_of_lines() {
        let hour_ms = 3_600_000;
        for period_ms in [1_000, 7_000, 30_000, 59_000, 65_000, 130_000] {
            let flaps = (0..hour_ms / period_ms).flat_map(|turn| {
                let at_ms = turn * period_ms;
                [(at_ms, away()), (at_ms + 600, Availability::Votes)]
            });
            let told = told(flaps);
            assert!(told.len() <= 2 * 60 + 14, "{period_ms}: {}", told.len());
            assert!(told.len() >= 2, "{period_ms}: {told:?}");
        }
    }
}
