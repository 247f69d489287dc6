//! Sends a client's commands. A command may be delivered immediately, late, twice or never.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::node::{CancelFlag, Mailbox, Responder, Submission};
use quorlock::testing::protocol::{Command, Encoded};
use quorlock::testing::types::{InjectedBug, Ttl};
use quorlock::{Fault, FaultClass};
use tokio::time::Instant;

use crate::counts::Count;
use crate::net::calendar::{Arrival, Event};
use crate::net::wire::{Unanswered, is_given_up};
use crate::net::{GIVE_UP_MIN_MICROS, Net, micros};
use crate::rng::{Rng, SeededEntropy};

impl Net {
    /// Sends a command, or queues it until it can be sent.
    pub(crate) fn submit(&mut self, now: u64, index: usize, mut submission: Submission) {
        let wire = &mut self.wires[index];
        if self.is_over || wire.is_closed {
            let fault = Fault::refused(FaultClass::Closed, "the client was closed");
            return self
                .pending_replies
                .push((submission.responder, Err(fault)));
        }
        let client = wire.client;
        self.maybe_freeze_at_send(now, client);
        let wire = &mut self.wires[index];
        if self.processes[client].is_frozen() {
            wire.waiting.push_back(submission);
        } else if wire.is_up() {
            self.send(now, index, submission);
        } else if let Some(fault) = &wire.resting {
            self.pending_replies
                .push((submission.responder, Err(fault.clone())));
        } else {
            // A real node fails its queued commands when an attempt to connect times out.
            let by = submission
                .connect_by
                .min(Instant::now() + Duration::from_micros(GIVE_UP_MIN_MICROS));
            submission.connect_by = by;
            let left = by.saturating_duration_since(tokio::time::Instant::now());
            wire.waiting.push_back(submission);
            self.calendar
                .enter(now + micros(left), Event::Refuse { wire: index });
        }
    }

    /// Freezes `client`, with the chance that the plan specifies, just before it sends.
    pub(crate) fn maybe_freeze_at_send(&mut self, now: u64, client: usize) {
        let risk = self.plan.freeze_at_send_per_myriad;
        if !self.is_quiet && self.rng.rarely(risk) && client < self.plan.clients {
            // The process freezes between reading the clock and sending.
            let span = self.rng.within(self.plan.scenario.trouble_percent);
            let until = now + 1000 + micros(self.plan.ttl) * span / 100;
            self.freeze(client, until);
        }
    }

    pub(crate) fn send_waiting(&mut self, now: u64, index: usize) {
        for submission in std::mem::take(&mut self.wires[index].waiting) {
            self.send(now, index, submission);
        }
    }

    fn send(&mut self, now: u64, index: usize, mut submission: Submission) {
        let wire = &mut self.wires[index];
        if wire.is_outdated {
            wire.waiting.push_back(submission);
            return self.refuse_in_time(now, index);
        }
        // A release cancels the lease's write-backs, so this bug must disable that second protection too.
        let ignores_release = self.bug == Some(InjectedBug::RestoreWithoutLease)
            && matches!(submission.command.inner(), Command::Acquire(claim) if claim.is_backed);
        if is_given_up(&submission) && !ignores_release {
            let fault = Fault::refused(FaultClass::Timeout, "given up before it was sent");
            return self
                .pending_replies
                .push((submission.responder, Err(fault)));
        }
        let stalled = !self.plan.hostile && wire.is_stalled(now, self.stall_after);
        if stalled && submission.command.leaves_state() {
            let fault = Fault::refused(FaultClass::Stalled, "an older command is unanswered");
            return self
                .pending_replies
                .push((submission.responder, Err(fault)));
        }
        let counts = self.bug == Some(InjectedBug::NotVotingAnswersCount);
        if let Some(fault) = wire
            .standing
            .rejection(&submission.command)
            .filter(|_| !counts)
        {
            self.counts.add(Count::NotVoting);
            return self
                .pending_replies
                .push((submission.responder, Err(fault)));
        }
        self.check_marker_first(now, index, &submission.command);
        let wire = &mut self.wires[index];
        if let Command::Marker(mark) = &**submission.command {
            submission.command = Command::Marker(wire.with_evidence(mark.clone())).into();
        }
        let can = wire.capabilities_for(&submission.command);
        let encoded = match submission.command.encode(&can, Encoded::clone) {
            Ok(encoded) => Arc::new(encoded),
            Err(fault) => {
                return self
                    .pending_replies
                    .push((submission.responder, Err(fault)));
            }
        };
        self.requests += 1;
        let (request, command) = (self.requests, submission.command);
        self.counts.add(Count::Sent);
        let numbers = [wire.client as u64, wire.node as u64, request];
        self.trace
            .note(now, "send", &numbers, || format!("{command:?}"));
        let unanswered = Unanswered {
            answer: submission.responder,
            command: Arc::clone(&command),
            sent: now,
            ran: None,
            has_other_copy_run: false,
            line_replies: BTreeMap::new(),
        };
        let arrival = Arrival {
            wire: index,
            connection: wire.connection,
            run: wire.run,
            request,
            sent: now,
            command,
            encoded,
            can,
            copy: 0,
            line: None,
            late: false,
        };
        let lines = self.lines_of(&arrival);
        self.wires[index].unanswered.insert(request, unanswered);
        if self.plan.hostile && !self.is_quiet {
            self.send_hostile(now, &arrival, &lines);
        } else {
            self.send_orderly(now, &arrival, &lines);
        }
    }

    /// Checks the marker before a command that needs the check, as the real node does.
    fn check_marker_first(&mut self, now: u64, index: usize, command: &Command) {
        let wire = &mut self.wires[index];
        let Some((terms, watch)) = self.terms[wire.client].as_ref().zip(wire.watch.as_mut()) else {
            return;
        };
        let entropy = SeededEntropy::new(Rng::stream(self.requests, 8));
        let at = Instant::now();
        let Some(mut mark) = terms.check_before(watch, &wire.standing, command, at, &entropy)
        else {
            return;
        };
        if self.bug == Some(InjectedBug::TtlNotRecorded) {
            mark.ttl = Ttl::MIN;
        }
        let look = Submission {
            command: Command::Marker(mark).into(),
            connect_by: at,
            cancelled: CancelFlag::never(),
            responder: Responder::new(0, Mailbox::new()),
        };
        self.send(now, index, look);
    }

    /// Returns the lines of an acquire in sending order. The result is empty if the acquire is a single Redis command.
    fn lines_of(&self, arrival: &Arrival) -> Vec<usize> {
        let encoded = &arrival.encoded;
        if !matches!(**arrival.command, Command::Acquire(_)) || encoded.frames().len() == 1 {
            return Vec::new();
        }
        let mut lines: Vec<usize> = (0..encoded.frames().len()).collect();
        if self.bug == Some(InjectedBug::CountBeforeSet) {
            let verbs: Vec<_> = encoded
                .frames()
                .map(|line| encoded.args_of(line)[0])
                .collect();
            lines.sort_by_key(|line| verbs[*line] != b"ZADD");
        }
        lines
    }

    fn send_hostile(&mut self, now: u64, arrival: &Arrival, lines: &[usize]) {
        let copies = match self.rng.below(100) {
            0..4 => 0,
            4..16 => 2,
            _ => 1,
        };
        self.counts.add(match copies {
            0 => Count::Cut,
            1 => Count::Ran,
            _ => Count::Twice,
        });
        let wire = &self.wires[arrival.wire];
        let (delay, blocked) = (wire.delay, wire.blocked_until);
        let (ttl, stall_after) = (micros(self.plan.ttl), self.stall_after);
        for copy in 0..copies {
            let mut held_up = |rng: &mut Rng| match rng.below(100) {
                0..6 => rng.below(2 * ttl),
                6..20 => rng.below(stall_after),
                _ => 0,
            };
            let at = (now + self.rng.within(delay)).max(blocked) + held_up(&mut self.rng);
            let arrival = Arrival {
                copy,
                late: true,
                ..arrival.clone()
            };
            self.schedule_lines(at, &arrival, lines, &mut held_up);
        }
    }

    /// Schedules the arrival of a command, or of each of its lines in order. Returns the time of the last arrival.
    fn schedule_lines(
        &mut self,
        mut at: u64,
        arrival: &Arrival,
        lines: &[usize],
        held_up: &mut dyn FnMut(&mut Rng) -> u64,
    ) -> u64 {
        if lines.is_empty() {
            self.calendar.enter(at, Event::Arrive(arrival.clone()));
        }
        for (index, &line) in lines.iter().enumerate() {
            // The lines usually arrive together.
            if index > 0 && self.rng.chance(150) {
                at += held_up(&mut self.rng);
            }
            let arrival = Arrival {
                line: Some(line),
                ..arrival.clone()
            };
            self.calendar.enter(at, Event::Arrive(arrival));
        }
        at
    }

    fn send_orderly(&mut self, now: u64, arrival: &Arrival, lines: &[usize]) {
        let (index, connection) = (arrival.wire, arrival.connection);
        let is_lost = !self.is_quiet && self.rng.rarely(self.plan.drop_per_myriad);
        let wire = &mut self.wires[index];
        if is_lost && !wire.is_cut {
            wire.is_cut = true;
            self.counts.add(Count::Cut);
            let noticed = match self.rng.below(10) {
                0..7 => self.rng.within((500, 20_000)),
                _ => self.rng.within((500, 400_000)),
            };
            self.disturbances.route(index, now + noticed);
            self.calendar.enter(
                now + noticed,
                Event::Break {
                    wire: index,
                    connection,
                    class: FaultClass::Disconnected,
                },
            );
        }
        if !wire.is_watched {
            wire.is_watched = true;
            let at = now + GIVE_UP_MIN_MICROS.max(5 * self.stall_after);
            self.calendar.enter(
                at,
                Event::Silence {
                    wire: index,
                    connection,
                },
            );
        }
        if wire.is_cut {
            let late = |line| Arrival {
                line,
                late: true,
                ..arrival.clone()
            };
            if lines.is_empty() {
                wire.swallowed.push(late(None));
            }
            wire.swallowed
                .extend(lines.iter().map(|&line| late(Some(line))));
            return;
        }
        let delay = wire.delay;
        let at = now + self.rng.within(delay);
        let at = at.max(wire.arrives).max(wire.blocked_until);
        let end = self.schedule_lines(at, arrival, lines, &mut |rng| rng.within(delay));
        self.wires[index].arrives = end;
    }
}
