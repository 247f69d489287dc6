//! Many seeds over several threads, each in a runtime of its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use quorlock::testing::types::InjectedBug;

use crate::counts::Counts;
use crate::plan::Order;
use crate::run::{Outcome, run};
use crate::scenario::Scenario;

/// Which runs.
pub struct Campaign {
    /// The first seed.
    pub from: u64,
    /// How many.
    pub seeds: u64,
    /// On how many threads.
    pub jobs: usize,
    /// The scenario of each seed.
    pub scenarios: Scenarios,
    /// A bug injected in every client.
    pub bug: Option<InjectedBug>,
}

/// How a campaign chooses the scenario of a seed.
pub enum Scenarios {
    /// The seed chooses a scenario of the message mode.
    Messages,
    /// The seed chooses a scenario of the socket mode.
    Sockets,
    /// All seeds use this scenario.
    One(Box<Scenario>),
}

impl From<Scenario> for Scenarios {
    fn from(scenario: Scenario) -> Self {
        Scenarios::One(Box::new(scenario))
    }
}

/// What came of a campaign.
#[derive(Debug, Default)]
pub struct Summary {
    /// Runs that ended.
    pub runs: u64,
    /// How often things happened in them.
    pub counts: Counts,
    /// The run with the smallest seed to which an oracle objected.
    pub caught: Option<Outcome>,
}

impl Campaign {
    /// The order of one seed.
    pub fn order(&self, seed: u64) -> Order {
        Order {
            seed,
            scenario: match &self.scenarios {
                Scenarios::Messages => Scenario::of_seed(seed),
                Scenarios::Sockets => Scenario::over_sockets_of_seed(seed),
                Scenarios::One(scenario) => Scenario::clone(scenario),
            },
            bug: self.bug,
            verbose: false,
        }
    }

    /// Runs until all is done or an oracle objects; `progress` hears of every run that ended.
    pub fn run(&self, progress: &(dyn Fn(u64) + Sync)) -> Summary {
        self.run_while(progress, &|_| false)
    }

    /// Runs like [`Campaign::run`], but continues after each violation for which `keeps_going` returns true.
    pub fn run_while(
        &self,
        progress: &(dyn Fn(u64) + Sync),
        keeps_going: &(dyn Fn(&Outcome) -> bool + Sync),
    ) -> Summary {
        let next = AtomicU64::new(0);
        // No seed behind the smallest that was caught needs to be run.
        let end = AtomicU64::new(self.seeds);
        let summary = Mutex::new(Summary::default());
        let work = || {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                if index >= end.load(Ordering::Relaxed) {
                    return;
                }
                let outcome = run(&self.order(self.from + index));
                let mut summary = locked(&summary);
                summary.runs += 1;
                summary.counts.merge(&outcome.counts);
                progress(summary.runs);
                if outcome.violation.is_some() {
                    if !keeps_going(&outcome) {
                        end.fetch_min(index, Ordering::Relaxed);
                    }
                    let earlier = summary.caught.take();
                    summary.caught = earlier
                        .filter(|earlier| earlier.seed < outcome.seed)
                        .or(Some(outcome));
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(work);
            }
        });
        summary.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The machine's cores.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn locked(summary: &Mutex<Summary>) -> MutexGuard<'_, Summary> {
    summary.lock().unwrap_or_else(PoisonError::into_inner)
}
