//! What is under way on one connection: commands put into words in order, and replies matched to them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Context;

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::node::redis::connection::Connection;
use crate::node::redis::dial::Session;
use crate::node::redis::ear::Subscriber;
use crate::node::redis::faults::{cancelled, in_flight, stalled};
use crate::node::redis::handshake::Handshake;
use crate::node::redis::owner::Dialer;
use crate::node::redis::promises::Confirmations;
use crate::node::redis::relogin::AuthRefresh;
use crate::node::redis::send_queue::Completions;
use crate::node::redis::sentinel::Primary;
use crate::node::{LastMarkerCheck, Submission};
use crate::protocol::{Capabilities, Command, Frame, Reply, RespValue, joint};

/// While so much waits for a slow server, commands stay in the queue, where they can still be refused.
const UNSENT_BYTES_MAX: usize = 256 * 1024;

/// So many answers of a slow node may be open while a command is still said by whoever hands it in: those of one
/// caller that does not wait for the last node. With more under way, what leaves together is cheaper.
const QUIET_COMMANDS_MAX: usize = 3;

/// A command that was sent or is to be sent again.
pub(super) struct Entry {
    pub(super) submission: Submission,
    /// Replies that belong to it.
    pub(super) reply_count: usize,
    /// The abilities it was put into words for.
    pub(super) capabilities: Capabilities,
    /// True where its script goes with its text once more, because the server had lost it.
    pub(super) resend_script: bool,
    /// True where something was asked behind it that promises wait for.
    pub(super) precedes_confirmation: bool,
    /// For how many releases its first line stands, itself included, where they are [`joint`]; else 0.
    pub(super) batch_size: usize,
    /// When it was sent.
    pub(super) sent_at: Instant,
}

/// What is under way on one connection.
pub(super) struct InFlight {
    pub(super) connection: Connection,
    pub(super) handshake: Handshake,
    /// Where the channel has a connection of its own.
    pub(super) subscriber: Option<Subscriber>,
    /// Set if sentinels named the server.
    pub(super) primary: Option<Primary>,
    /// Sent and not answered, oldest first.
    pub(super) sent: VecDeque<Entry>,
    /// The replies to the oldest, as far as they have come.
    pub(super) replies: Vec<RespValue>,
    /// The first words of the next releases, which came in one reply.
    batch_replies: std::vec::IntoIter<RespValue>,
    /// Commands whose scripts were missing; they go before everything in the queue.
    pub(super) retries: VecDeque<Entry>,
    /// The scripts that were sent with their text on this connection. Only those may go by digest:
    /// a script the server does not know would run later than what was sent behind it.
    loaded_scripts: Vec<&'static str>,
    pub(super) last_reply: Instant,
    pub(super) stalled: bool,
    last_marker_check: Option<LastMarkerCheck>,
    pub(super) confirmations: Confirmations,
    /// Set once the connection is found to go to another server: it ends when all that was sent is answered, so
    /// that nothing of it runs behind what the next one says.
    pub(super) outdated: Option<Fault>,
    pub(super) auth_refresh: AuthRefresh,
    /// True while the owner looks at the clock without being told to.
    pub(super) is_timer_armed: bool,
    /// Something was said since it last did.
    pub(super) was_used: bool,
}

impl InFlight {
    pub(super) fn new(session: Session, plan: &Arc<Dialer>) -> Self {
        let (settings, run) = (&plan.settings, &session.handshake.server_id);
        let looked_at = session.handshake.started_at();
        let watch = settings.restart_guard.as_ref();
        let watch = watch.map(|terms| LastMarkerCheck::new(terms, looked_at));
        InFlight {
            confirmations: Confirmations::new(plan.address.min_replicas, settings.stall_after, run),
            connection: session.connection,
            handshake: session.handshake,
            subscriber: session.subscriber,
            primary: session.primary,
            sent: VecDeque::new(),
            replies: Vec::new(),
            batch_replies: Default::default(),
            retries: VecDeque::new(),
            loaded_scripts: Vec::new(),
            last_reply: Instant::now(),
            stalled: false,
            last_marker_check: watch,
            outdated: None,
            auth_refresh: AuthRefresh::new(plan, session.credentials_expire_at),
            is_timer_armed: false,
            was_used: false,
        }
    }

    /// True once everything sent is answered, and what was asked behind it.
    pub(super) fn is_drained(&self) -> bool {
        self.sent.is_empty() && self.confirmations.asked_at().is_none()
    }

    /// True where everything before is said, and more may follow at once.
    pub(super) fn is_ready_to_write(&self) -> bool {
        let is_said = self.retries.is_empty() && self.connection.unsent_bytes() == 0;
        let goes_on = self.outdated.is_none() && !self.confirmations.is_blocking();
        is_said && goes_on
    }

    /// True where most of what was said is answered.
    pub(super) fn is_quiet(&self) -> bool {
        self.sent.len() <= QUIET_COMMANDS_MAX
    }

    /// Logs in anew behind what was said, once it is time.
    pub(super) fn refresh_auth(&mut self, cx: &mut Context<'_>) {
        if let Some(words) = self.auth_refresh.poll_command(cx, self.sent.len()) {
            for line in words.frames() {
                self.connection.enqueue(&words, line, false);
            }
        }
    }

    /// Puts into words what may be sent now.
    pub(super) fn fill(
        &mut self,
        queue: &mut VecDeque<Submission>,
        plan: &Dialer,
        told: &mut Completions,
    ) {
        let most = plan.pipeline.commands_max.max(1);
        let mut clock = None;
        // A server that waits for its replicas runs nothing else: what comes now leaves together afterwards.
        while self.outdated.is_none()
            && !self.confirmations.is_blocking()
            && self.sent.len() < most
            && self.connection.unsent_bytes() < UNSENT_BYTES_MAX
        {
            if self.retries.is_empty() && queue.is_empty() {
                break;
            }
            let at = *clock.get_or_insert_with(Instant::now);
            if self.retries.is_empty()
                && self.write_release_batch(queue, most - self.sent.len(), at)
            {
                continue;
            }
            let again = self.retries.pop_front().map(|entry| Entry {
                sent_at: at,
                ..entry
            });
            let fresh = || queue.pop_front().map(|one| Entry::new(one, at));
            if let Some(entry) = again.or_else(fresh) {
                let command = &entry.submission.command;
                // Ahead of it, so that its answer is there first.
                if let Some(look) =
                    plan.due_marker_check(&mut self.last_marker_check, &self.handshake, command, at)
                    && let Some(look) = self.write_entry(Entry::new(look, at), told)
                {
                    self.sent.push_back(look);
                }
                if let Some(entry) = self.write_entry(entry, told) {
                    self.was_used = true;
                    self.confirmations.record_sent(&entry.submission.command);
                    self.sent.push_back(entry);
                }
            }
        }
        // Once behind all of it.
        let Some(last) = self.sent.back_mut() else {
            return;
        };
        for question in self.confirmations.questions() {
            for line in question.frames() {
                self.connection.enqueue(question, line, false);
            }
            last.precedes_confirmation = true;
        }
    }

    /// Says the releases that `queue` begins with, `most` of them, if they can share a call.
    fn write_release_batch(
        &mut self,
        queue: &mut VecDeque<Submission>,
        most: usize,
        at: Instant,
    ) -> bool {
        let can = self.handshake.capabilities;
        let commands = queue.iter().take(most).map(|one| &**one.command);
        let Some((call, count)) = joint::merge(commands, &can) else {
            return false;
        };
        for line in call.frames() {
            let with_text = needs_source(line, &mut self.loaded_scripts);
            self.connection.enqueue(&call, line, with_text);
        }
        for (index, submission) in queue.drain(..count).enumerate() {
            let said = submission.command.encode(&can, |speech| {
                for line in speech.frames().skip(1) {
                    self.connection.enqueue(speech, line, false);
                }
                speech.frames().len()
            });
            self.confirmations.record_sent(&submission.command);
            self.sent.push_back(Entry {
                reply_count: said.unwrap_or(1),
                capabilities: can,
                batch_size: if index == 0 { count } else { 0 },
                ..Entry::new(submission, at)
            });
        }
        self.was_used = true;
        true
    }

    /// The next word that has come, as if each release had had a call of its own.
    pub(super) fn next_reply(&mut self) -> Option<RespValue> {
        if !self.replies.is_empty() || self.confirmations.is_next || self.auth_refresh.is_next() {
            return self.connection.next_reply();
        }
        if let Some(count @ 1..) = self.sent.front().map(|entry| entry.batch_size) {
            self.batch_replies = joint::split(self.connection.next_reply()?, count).into_iter();
        }
        self.batch_replies
            .next()
            .or_else(|| self.connection.next_reply())
    }

    /// Says what an entry says; nothing where it is answered already and not sent.
    fn write_entry(&mut self, mut entry: Entry, told: &mut Completions) -> Option<Entry> {
        let submission = &entry.submission;
        let fault = if is_cancelled(submission) {
            cancelled()
        } else if self.stalled && submission.command.leaves_state() {
            stalled()
        } else if let Some(fault) = self.handshake.vote_status.rejection(&submission.command) {
            fault
        } else {
            let can = self.handshake.capabilities_for(&submission.command);
            let completed = self.handshake.server_id.specialize(&submission.command);
            let request = completed.as_ref().unwrap_or(&submission.command);
            let said = request.encode(&can, |speech| {
                for line in speech.frames() {
                    let with_text =
                        entry.resend_script || needs_source(line, &mut self.loaded_scripts);
                    self.connection.enqueue(speech, line, with_text);
                }
                speech.frames().len()
            });
            match said {
                Ok(replies) => {
                    (entry.reply_count, entry.capabilities) = (replies, can);
                    return Some(entry);
                }
                Err(fault) => fault,
            }
        };
        let result = with_info_fallback(Err(fault), &submission.command, &self.handshake);
        told.add(entry.submission.responder, result);
        None
    }

    /// The connection has ended so: what was sent and not answered is unresolved from now on. What the server
    /// refused goes back to the `queue`, for the next connection.
    pub(super) fn end(self, end: &Fault, queue: &mut VecDeque<Submission>, told: &mut Completions) {
        let InFlight {
            connection,
            confirmations: mut promises,
            sent,
            retries: again,
            ..
        } = self;
        // The bytes stop here.
        drop(connection);
        promises.fail(&in_flight(end), told);
        for entry in sent {
            told.add(entry.submission.responder, Err(in_flight(end)));
        }
        for entry in again.into_iter().rev() {
            queue.push_front(entry.submission);
        }
    }
}

impl Entry {
    pub(super) fn new(submission: Submission, at: Instant) -> Self {
        Entry {
            submission,
            reply_count: 0,
            capabilities: Capabilities::default(),
            resend_script: false,
            precedes_confirmation: false,
            batch_size: 0,
            sent_at: at,
        }
    }
}

/// True the first time a connection hears of a script.
fn needs_source(line: Frame, taught: &mut Vec<&'static str>) -> bool {
    let Some(script) = line
        .script
        .filter(|script| !taught.contains(&script.name()))
    else {
        return false;
    };
    taught.push(script.name());
    true
}

/// The result as it is told: facts come from the handshake where the user may not ask for more.
pub(super) fn with_info_fallback(
    result: Result<Reply, Fault>,
    command: &Command,
    handshake: &Handshake,
) -> Result<Reply, Fault> {
    match result {
        Err(Fault {
            class: FaultClass::Permission | FaultClass::Unsupported,
            ..
        }) if matches!(command, Command::Info) => Ok(Reply::Info(Box::new(handshake.info.clone()))),
        result => result,
    }
}

/// True where the caller gave up, so that running the command now would leave something behind.
pub(super) fn is_cancelled(submission: &Submission) -> bool {
    submission.cancelled.is_set() && submission.command.leaves_state()
}
