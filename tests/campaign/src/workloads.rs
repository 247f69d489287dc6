//! The workloads. Each starts its own servers and lists the faults that it permits.

mod breaks;
mod counter;
mod failover;
mod order;
mod restart;
mod tickets;
mod upgrade;

use std::fmt;

use crate::options::Options;
use crate::report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Processes increment counters under locks, and no increment is lost
    Counter,
    /// Concurrent deliveries of one ticket never overlap
    Tickets,
    /// Waiters are served in their order of arrival
    Order,
    /// A planned Sentinel failover creates no second holder
    Failover,
    /// Running work keeps its lock through a restart or failover of its only server
    Restart,
    /// Breaking a lock creates no second holder
    Break,
    /// The previous release and the current version share locks during a rolling upgrade
    Upgrade,
}

impl Workload {
    pub fn run(self, options: &Options, report: &Report) {
        match self {
            Workload::Counter => counter::run(options, report),
            Workload::Tickets => tickets::run(options, report),
            Workload::Order => order::run(options, report),
            Workload::Failover => failover::run(options, report),
            Workload::Restart => restart::run(options, report),
            Workload::Break => breaks::run(options, report),
            Workload::Upgrade => report.check(upgrade::run(options, report)),
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}
