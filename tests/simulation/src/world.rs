//! The shared state of one run: the network, servers, processes, oracles and virtual time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorlock::testing::node::Submission;
use quorlock::testing::types::OwnerToken;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::counts::Count;
use crate::judge::{Judge, Oracle};
use crate::net::calendar::Event;
use crate::net::server::Server;
use crate::net::{Net, faults, micros};
use crate::plan::{Order, Plan};
use crate::process::Process;
use crate::trace::Trace;

/// Everything that clients share in a run.
pub(crate) struct World {
    pub(crate) began: Instant,
    pub(crate) plan: Arc<Plan>,
    pub(crate) trace: Arc<Trace>,
    net: Mutex<Net>,
    judge: Mutex<Judge>,
    /// Notified if an event is scheduled before the pump's next check.
    changed: Notify,
    /// Notified if an oracle reports a violation.
    pub(crate) stopped: Notify,
    /// The number of running users of each client.
    users: Mutex<Vec<usize>>,
}

impl World {
    /// Creates the initial state of a run.
    pub(crate) fn new(order: &Order, plan: Plan, names: &[String]) -> Arc<Self> {
        let began = Instant::now();
        let plan = Arc::new(plan);
        let trace = Arc::new(Trace::new(order.verbose));
        let mut net = Net::new(&plan, order.seed, order.bug, &trace);
        net.processes = (0..=plan.clients).map(|_| Process::new(began)).collect();
        faults::schedule_all(&mut net, &plan, order.seed);
        net.calendar.enter(0, Event::Look);
        let mut judge = Judge::new(net.processes.clone(), names, &trace, &plan);
        judge.observe_fencing(0, &net);
        Arc::new(World {
            began,
            users: Mutex::new(vec![0; plan.clients + 1]),
            plan,
            trace,
            net: Mutex::new(net),
            judge: Mutex::new(judge),
            changed: Notify::new(),
            stopped: Notify::new(),
        })
    }

    /// True time in microseconds since the run began.
    pub(crate) fn now(&self) -> u64 {
        micros(self.began.elapsed())
    }

    pub(crate) fn net(&self) -> MutexGuard<'_, Net> {
        self.net.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn judge(&self) -> MutexGuard<'_, Judge> {
        self.judge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Submits a client's command to one of its nodes.
    pub(crate) fn submit(&self, wire: usize, submission: Submission) {
        let now = self.now();
        let mut net = self.net();
        net.submit(now, wire, submission);
        self.deliver_replies(net);
    }

    /// Calls `change` with the network and the current time, and then wakes the pump for any new events.
    pub(crate) fn with_net<T>(&self, change: impl FnOnce(&mut Net, u64) -> T) -> T {
        let now = self.now();
        let mut net = self.net();
        let result = change(&mut net, now);
        self.deliver_replies(net);
        result
    }

    /// A client connects a server that was added to its list.
    pub(crate) fn dial(&self, wire: usize) {
        let now = self.now();
        let mut net = self.net();
        net.wires[wire].reopen();
        net.calendar.enter(now, Event::Dial { wire });
        self.deliver_replies(net);
    }

    /// A client closes one of its nodes.
    pub(crate) fn close(&self, wire: usize) {
        let now = self.now();
        let mut net = self.net();
        net.close_wire(now, wire);
        self.deliver_replies(net);
    }

    /// Wakes the pump if an event is due before its next check, and delivers the pending replies.
    fn deliver_replies(&self, mut net: MutexGuard<'_, Net>) {
        if net
            .calendar
            .next()
            .is_some_and(|next| next < net.next_check_at)
        {
            self.changed.notify_one();
        }
        let replies = std::mem::take(&mut net.pending_replies);
        drop(net);
        for (answer, result) in replies {
            answer.respond(result);
        }
    }

    /// Runs each event at its scheduled time, until the run ends.
    pub(crate) async fn pump(self: Arc<Self>) {
        loop {
            let now = self.now();
            let next = {
                let mut net = self.net();
                if net.is_over {
                    return;
                }
                let next = net.run_due(now).unwrap_or(now + 1000);
                net.next_check_at = next;
                let objection = net
                    .old_owners
                    .objection
                    .take()
                    .map(|what| (Oracle::Adoption, what))
                    .or(net
                        .broken_owners
                        .objection
                        .take()
                        .map(|what| (Oracle::Break, what)))
                    .or(net
                        .rejected_write
                        .take()
                        .map(|what| (Oracle::Progress, what)))
                    .or(net.sockets.violation.take());
                self.judge().observe_fencing(now, &net);
                self.judge().lost_marks.append(&mut net.lost_marks);
                self.judge().misses.0.append(&mut net.short_pauses.misses);
                for write in net.record_writes.drain(..) {
                    self.judge().record_written(write);
                }
                let losses = [Count::Wiped, Count::Tailed, Count::Replaced];
                let has_lost_data = losses.iter().any(|loss| net.counts.of(*loss) > 0);
                let has_old_data =
                    net.counts.of(Count::Tailed) + net.counts.of(Count::Replaced) > 0;
                self.deliver_replies(net);
                let mut judge = self.judge();
                judge.has_restored_keys = has_old_data;
                judge.has_lost_records = has_lost_data && self.plan.scenario.may_lose_records;
                if let Some((oracle, what)) = objection {
                    judge.report_violation(now, oracle, what);
                }
                judge.look(now);
                next
            };
            self.stop_if_violated();
            let next = self.began + Duration::from_micros(next);
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Checks a lock of `owner` that was reported to `client` as released.
    pub(crate) fn returned(&self, client: usize, owner: OwnerToken) {
        let now = self.now();
        let has_it = |server: &Server| {
            let mut locks = server.locks(now).into_iter();
            locks.any(|lock| lock.value == owner.as_bytes())
        };
        let nodes = self.net().servers.iter().filter(|one| has_it(one)).count();
        if 2 * nodes > self.plan.nodes {
            self.judge().still_there(now, client, owner);
        }
    }

    /// Stops the run if an oracle has reported a violation, or if the run has reached a limit of the guarantees.
    pub(crate) fn stop_if_violated(&self) {
        let judge = self.judge();
        if judge.violation.is_some() || judge.is_beyond_limits {
            self.stopped.notify_one();
        }
    }

    /// Records that a user has started.
    pub(crate) fn user_started(&self, client: usize) {
        self.users()[client] += 1;
    }

    /// Records that a user has finished.
    pub(crate) fn user_finished(&self, client: usize) {
        self.users()[client] -= 1;
    }

    /// Returns true if `client` has no running user, or its process has ended.
    pub(crate) fn is_idle(&self, client: usize) -> bool {
        let users = self.users()[client];
        users == 0 || self.net().processes[client].is_dead()
    }

    fn users(&self) -> MutexGuard<'_, Vec<usize>> {
        self.users.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
