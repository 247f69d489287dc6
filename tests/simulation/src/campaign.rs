//! Runs many seeds on several threads. Each seed gets a separate runtime.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use quorlock::testing::types::InjectedBug;

use crate::counts::Counts;
use crate::plan::Order;
use crate::run::{Outcome, run};
use crate::scenario::Scenario;

/// The runs to execute.
pub struct Campaign {
    /// The first seed.
    pub from: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The number of threads.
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

/// The result of a campaign.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of finished runs.
    pub runs: u64,
    /// The event counts of all runs.
    pub counts: Counts,
    /// The run with the smallest seed that had a violation.
    pub caught: Option<Outcome>,
}

impl Campaign {
    /// Returns the run configuration for `seed`.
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

    /// Runs until all seeds have finished or an oracle reports a violation. Calls `progress` after each run.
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
        // Seeds above the smallest failing seed can be skipped.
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

/// Returns the number of CPU cores.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn locked(summary: &Mutex<Summary>) -> MutexGuard<'_, Summary> {
    summary.lock().unwrap_or_else(PoisonError::into_inner)
}
