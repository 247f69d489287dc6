//! The schedule of injected failures, and the log of those that have occurred.

use std::time::{Duration, Instant};

use crate::crew::{Crew, Event};
use crate::nodes::Nodes;
use crate::screen::Screen;

/// A failure or recovery to inject.
#[derive(Debug, Clone, Copy)]
enum Fault {
    KillHome,
    PauseNextHome,
    StartAgain,
    Resume,
    FreezeWorker,
}

/// The failures, each with its position as a fraction of the run. For part of the run, one server
/// is down and another is paused. The remaining three servers are exactly a quorum.
const PLAN: [(f64, Fault); 5] = [
    (0.17, Fault::KillHome),
    (0.33, Fault::PauseNextHome),
    (0.50, Fault::StartAgain),
    (0.62, Fault::Resume),
    (0.75, Fault::FreezeWorker),
];

/// An entry in the failure log.
pub(crate) struct Happening {
    /// The time since the start of the demo.
    pub(crate) at: Duration,
    /// The description.
    pub(crate) what: String,
}

/// The pending failures and the log of past failures.
pub(crate) struct Faults {
    due: Vec<(Duration, Fault)>,
    home: usize,
    next_home: usize,
    nodes: usize,
    /// The failures so far.
    pub(crate) happened: Vec<Happening>,
}

impl Faults {
    /// Creates the schedule for a run that lasts `span`.
    pub(crate) fn new(span: Duration, nodes: &Nodes) -> Faults {
        let names: Vec<&str> = nodes.nodes.iter().map(|node| &node.name[..]).collect();
        let what = format!("five servers: {}", names.join(", "));
        Faults {
            // Reverse the order so that `pop` returns the next failure.
            due: PLAN
                .iter()
                .rev()
                .map(|&(share, fault)| (span.mul_f64(share), fault))
                .collect(),
            home: 0,
            next_home: 0,
            nodes: nodes.nodes.len(),
            happened: vec![Happening {
                at: Duration::ZERO,
                what,
            }],
        }
    }

    /// Injects the failures that are due.
    pub(crate) fn act(
        &mut self,
        begun: Instant,
        nodes: &mut Nodes,
        crew: &mut Crew,
        screen: &mut Screen,
    ) {
        while let Some(&(when, fault)) = self.due.last() {
            if begun.elapsed() < when {
                return;
            }
            self.due.pop();
            // Record the time first. The action takes effect immediately but may be slow to return.
            let at = begun.elapsed();
            let what = match fault {
                Fault::KillHome => {
                    self.home = nodes.home();
                    nodes.kill(self.home);
                    format!(
                        "{} killed (kill -9); it held the waiter queue",
                        self.server(self.home, nodes)
                    )
                }
                Fault::PauseNextHome => {
                    self.next_home = nodes.home();
                    if self.next_home == self.home {
                        self.next_home = (self.home + 1) % self.nodes;
                    }
                    nodes.pause(self.next_home);
                    format!(
                        "{} paused (SIGSTOP); it had taken over the waiter queue",
                        self.server(self.next_home, nodes)
                    )
                }
                Fault::StartAgain => {
                    nodes.start_again(self.home);
                    format!("{} restarted with its data", self.server(self.home, nodes))
                }
                Fault::Resume => {
                    nodes.resume(self.next_home);
                    format!("{} resumed (SIGCONT)", self.server(self.next_home, nodes))
                }
                Fault::FreezeWorker => {
                    crew.freeze(crew.workers.len() / 2);
                    continue;
                }
            };
            self.happened(Happening { at, what }, screen);
        }
    }

    /// Logs an event from the workers.
    pub(crate) fn note(&mut self, event: Event, screen: &mut Screen) {
        let Event::KilledInSection { worker, at } = event;
        let what = format!("worker {} killed while holding the lock", worker + 1);
        self.happened(Happening { at, what }, screen);
    }

    fn happened(&mut self, happening: Happening, screen: &mut Screen) {
        screen.event(happening.at, &happening.what);
        self.happened.push(happening);
    }

    fn server(&self, index: usize, nodes: &Nodes) -> String {
        format!("server {} ({})", index + 1, nodes.nodes[index].name)
    }
}
