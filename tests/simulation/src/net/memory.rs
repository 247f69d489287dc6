//! The fault of servers that have reached `maxmemory`.
//!
//! Most of these faults end at a fixed time. In a run with a broker, some outlast all other faults, and end only when
//! workers have drained a payment's messages. The oracles allow no extra time for that.

use quorlock::Fault;
use quorlock::testing::protocol::Command;

use crate::counts::Count;
use crate::net::calendar::Event;
use crate::net::disturbances::NEVER;
use crate::net::faults::Trouble;
use crate::net::summaries::command_name;
use crate::net::{Net, micros};
use crate::plan::Plan;
use crate::rng::Rng;
use crate::scenario::Workload;

impl Net {
    /// Schedules the times at which servers become full.
    pub(super) fn schedule_full_memory(&mut self, plan: &Plan, seed: u64) {
        let (rng, scenario) = (&mut Rng::stream(seed, 84), &plan.scenario);
        let has_broker = matches!(scenario.workload, Workload::Publishing(_));
        for _ in 0..rng.within(scenario.full_memory) {
            let at = rng.below(plan.quiet_micros);
            let duration = micros(plan.ttl) * rng.within(scenario.trouble_percent) / 100;
            let until = match has_broker && rng.chance(400) {
                true => NEVER,
                false => (at + duration).min(plan.quiet_micros),
            };
            // All servers store the same data, so they often fill up together.
            let nodes = [rng.draw(), u64::MAX][rng.index(2)];
            let fill = Trouble::Fill { nodes, until };
            self.calendar.enter(at, Event::Trouble(fill));
        }
    }

    /// Makes the servers in the bit mask `nodes` full until `until`.
    pub(super) fn fill(&mut self, nodes: u64, until: u64) {
        for (node, server) in self.servers.iter_mut().enumerate() {
            if nodes >> node & 1 == 1 {
                self.counts.add(Count::Filled);
                self.disturbances
                    .server(node, until.min(self.plan.quiet_micros));
                server.full_until = server.full_until.max(until);
            }
        }
    }

    /// Lets the full servers recover when the other faults have stopped, because a payment has no messages.
    pub(crate) fn free_memory(&mut self) {
        if self.is_quiet {
            for server in &mut self.servers {
                server.full_until = 0;
            }
        }
    }

    /// Checks that a full server accepts the commands of a job whose errors no call reports.
    pub(super) fn check_rejection(&mut self, node: usize, command: &Command, fault: &Fault) {
        let must_run = matches!(
            command.inner(),
            Command::StoreTicketNote { .. }
                | Command::MarkDone { .. }
                | Command::Expiries { .. }
                | Command::Crashes { .. }
                | Command::Unadopt { .. }
                | Command::Extend { .. }
                | Command::Release(_)
        );
        if must_run && fault.detail.starts_with("OOM") {
            let name = command_name(command);
            self.rejected_write = Some(format!("the full node {node} rejected {name}"));
        }
    }

    /// Returns true if every server is full at `at`.
    pub(crate) fn are_all_full(&self, at: u64) -> bool {
        self.servers.iter().all(|server| at < server.full_until)
    }
}
