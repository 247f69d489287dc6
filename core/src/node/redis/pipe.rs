//! What is under way on one connection: commands put into words in order, and replies matched to them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Context;

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::node::redis::connection::Connection;
use crate::node::redis::dial::Session;
use crate::node::redis::ear::Ear;
use crate::node::redis::faults::{given_up, in_flight, stalled};
use crate::node::redis::handshake::Handshake;
use crate::node::redis::owner::Plan;
use crate::node::redis::promises::Promises;
use crate::node::redis::relogin::Relogin;
use crate::node::redis::send_queue::Told;
use crate::node::redis::sentinel::Primary;
use crate::node::{Submission, Watch};
use crate::protocol::{Abilities, Command, Line, Raw, Reply, joint};

/// While so much waits for a slow server, commands stay in the queue, where they can still be refused.
const UNSENT_BYTES_MAX: usize = 256 * 1024;

/// So many answers of a slow node may be open while a command is still said by whoever hands it in: those of one
/// caller that does not wait for the last node. With more under way, what leaves together is cheaper.
const UNANSWERED_MAX: usize = 3;

/// A command that was sent or is to be sent again.
pub(super) struct Entry {
    pub(super) submission: Submission,
    /// Replies that belong to it.
    pub(super) replies: usize,
    /// The abilities it was put into words for.
    pub(super) can: Abilities,
    /// True where its script goes with its text once more, because the server had lost it.
    pub(super) with_body: bool,
    /// True where something was asked behind it that promises wait for.
    pub(super) is_followed: bool,
    /// For how many releases its first line stands, itself included, where they are [`joint`]; else 0.
    pub(super) stands_for: usize,
    /// When it was sent.
    pub(super) at: Instant,
}

/// What is under way on one connection.
pub(super) struct Pipe {
    pub(super) connection: Connection,
    pub(super) handshake: Handshake,
    /// Where the channel has a connection of its own.
    pub(super) ear: Option<Ear>,
    /// Set if sentinels named the server.
    pub(super) primary: Option<Primary>,
    /// Sent and not answered, oldest first.
    pub(super) sent: VecDeque<Entry>,
    /// The replies to the oldest, as far as they have come.
    pub(super) words: Vec<Raw>,
    /// The first words of the next releases, which came in one reply.
    shares: std::vec::IntoIter<Raw>,
    /// Commands whose scripts were missing; they go before everything in the queue.
    pub(super) again: VecDeque<Entry>,
    /// The scripts that were sent with their text on this connection. Only those may go by digest:
    /// a script the server does not know would run later than what was sent behind it.
    taught: Vec<&'static str>,
    pub(super) last_reply: Instant,
    pub(super) stalled: bool,
    watch: Option<Watch>,
    pub(super) promises: Promises,
    /// Set once the connection is found to go to another server: it ends when all that was sent is answered, so
    /// that nothing of it runs behind what the next one says.
    pub(super) outdated: Option<Fault>,
    pub(super) relogin: Relogin,
    /// True while the owner looks at the clock without being told to.
    pub(super) is_watched: bool,
    /// Something was said since it last did.
    pub(super) was_used: bool,
}

impl Pipe {
    pub(super) fn new(session: Session, plan: &Arc<Plan>) -> Self {
        let (settings, run) = (&plan.settings, &session.handshake.run);
        let looked_at = session.handshake.began();
        let watch = settings.guard.as_ref();
        let watch = watch.map(|terms| Watch::new(terms, looked_at));
        Pipe {
            promises: Promises::new(plan.address.min_replicas, settings.stall_after, run),
            connection: session.connection,
            handshake: session.handshake,
            ear: session.ear,
            primary: session.primary,
            sent: VecDeque::new(),
            words: Vec::new(),
            shares: Default::default(),
            again: VecDeque::new(),
            taught: Vec::new(),
            last_reply: Instant::now(),
            stalled: false,
            watch,
            outdated: None,
            relogin: Relogin::new(plan, session.until),
            is_watched: false,
            was_used: false,
        }
    }

    /// True once everything sent is answered, and what was asked behind it.
    pub(super) fn is_done(&self) -> bool {
        self.sent.is_empty() && self.promises.asked_at().is_none()
    }

    /// True where everything before is said, and more may follow at once.
    pub(super) fn is_clear(&self) -> bool {
        let is_said = self.again.is_empty() && self.connection.unsent() == 0;
        let goes_on = self.outdated.is_none() && !self.promises.hold_up();
        is_said && goes_on
    }

    /// True where most of what was said is answered.
    pub(super) fn is_quiet(&self) -> bool {
        self.sent.len() <= UNANSWERED_MAX
    }

    /// Logs in anew behind what was said, once it is time.
    pub(super) fn log_in_anew(&mut self, cx: &mut Context<'_>) {
        if let Some(words) = self.relogin.due(cx, self.sent.len()) {
            for line in words.lines() {
                self.connection.say(&words, line, false);
            }
        }
    }

    /// Puts into words what may be sent now.
    pub(super) fn fill(&mut self, queue: &mut VecDeque<Submission>, plan: &Plan, told: &mut Told) {
        let most = plan.pipeline.commands_max.max(1);
        let mut clock = None;
        // A server that waits for its replicas runs nothing else: what comes now leaves together afterwards.
        while self.outdated.is_none()
            && !self.promises.hold_up()
            && self.sent.len() < most
            && self.connection.unsent() < UNSENT_BYTES_MAX
        {
            if self.again.is_empty() && queue.is_empty() {
                break;
            }
            let at = *clock.get_or_insert_with(Instant::now);
            if self.again.is_empty() && self.say_jointly(queue, most - self.sent.len(), at) {
                continue;
            }
            let again = self.again.pop_front().map(|entry| Entry { at, ..entry });
            let fresh = || queue.pop_front().map(|one| Entry::new(one, at));
            if let Some(entry) = again.or_else(fresh) {
                let command = &entry.submission.command;
                // Ahead of it, so that its answer is there first.
                if let Some(look) = plan.due_look(&mut self.watch, &self.handshake, command, at)
                    && let Some(look) = self.prepare(Entry::new(look, at), told)
                {
                    self.sent.push_back(look);
                }
                if let Some(entry) = self.prepare(entry, told) {
                    self.was_used = true;
                    self.promises.note(&entry.submission.command);
                    self.sent.push_back(entry);
                }
            }
        }
        // Once behind all of it.
        let Some(last) = self.sent.back_mut() else {
            return;
        };
        for question in self.promises.questions() {
            for line in question.lines() {
                self.connection.say(question, line, false);
            }
            last.is_followed = true;
        }
    }

    /// Says the releases that `queue` begins with, `most` of them, if they can share a call.
    fn say_jointly(&mut self, queue: &mut VecDeque<Submission>, most: usize, at: Instant) -> bool {
        let can = self.handshake.abilities;
        let commands = queue.iter().take(most).map(|one| &**one.command);
        let Some((call, count)) = joint::join(commands, &can) else {
            return false;
        };
        for line in call.lines() {
            let with_text = teaches(line, &mut self.taught);
            self.connection.say(&call, line, with_text);
        }
        for (index, submission) in queue.drain(..count).enumerate() {
            let said = submission.command.spell(&can, |speech| {
                for line in speech.lines().skip(1) {
                    self.connection.say(speech, line, false);
                }
                speech.lines().len()
            });
            self.promises.note(&submission.command);
            self.sent.push_back(Entry {
                replies: said.unwrap_or(1),
                can,
                stands_for: if index == 0 { count } else { 0 },
                ..Entry::new(submission, at)
            });
        }
        self.was_used = true;
        true
    }

    /// The next word that has come, as if each release had had a call of its own.
    pub(super) fn word(&mut self) -> Option<Raw> {
        if !self.words.is_empty() || self.promises.are_next || self.relogin.is_next() {
            return self.connection.reply();
        }
        if let Some(count @ 1..) = self.sent.front().map(|entry| entry.stands_for) {
            self.shares = joint::split(self.connection.reply()?, count).into_iter();
        }
        self.shares.next().or_else(|| self.connection.reply())
    }

    /// Says what an entry says; nothing where it is answered already and not sent.
    fn prepare(&mut self, mut entry: Entry, told: &mut Told) -> Option<Entry> {
        let submission = &entry.submission;
        let fault = if is_given_up(submission) {
            given_up()
        } else if self.stalled && submission.command.leaves_state() {
            stalled()
        } else if let Some(fault) = self.handshake.standing.refusal(&submission.command) {
            fault
        } else {
            let can = self.handshake.abilities_for(&submission.command);
            let completed = self.handshake.run.completed(&submission.command);
            let request = completed.as_ref().unwrap_or(&submission.command);
            let said = request.spell(&can, |speech| {
                for line in speech.lines() {
                    let with_text = entry.with_body || teaches(line, &mut self.taught);
                    self.connection.say(speech, line, with_text);
                }
                speech.lines().len()
            });
            match said {
                Ok(replies) => {
                    (entry.replies, entry.can) = (replies, can);
                    return Some(entry);
                }
                Err(fault) => fault,
            }
        };
        let result = shown(Err(fault), &submission.command, &self.handshake);
        told.add(entry.submission.answer, result);
        None
    }

    /// The connection has ended so: what was sent and not answered is unresolved from now on. What the server
    /// refused goes back to the `queue`, for the next connection.
    pub(super) fn end(self, end: &Fault, queue: &mut VecDeque<Submission>, told: &mut Told) {
        let Pipe {
            connection,
            mut promises,
            sent,
            again,
            ..
        } = self;
        // The bytes stop here.
        drop(connection);
        promises.fail(&in_flight(end), told);
        for entry in sent {
            told.add(entry.submission.answer, Err(in_flight(end)));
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
            replies: 0,
            can: Abilities::default(),
            with_body: false,
            is_followed: false,
            stands_for: 0,
            at,
        }
    }
}

/// True the first time a connection hears of a script.
fn teaches(line: Line, taught: &mut Vec<&'static str>) -> bool {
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
pub(super) fn shown(
    result: Result<Reply, Fault>,
    command: &Command,
    handshake: &Handshake,
) -> Result<Reply, Fault> {
    match result {
        Err(Fault {
            class: FaultClass::Permission | FaultClass::Unsupported,
            ..
        }) if matches!(command, Command::Facts) => {
            Ok(Reply::Facts(Box::new(handshake.facts.clone())))
        }
        result => result,
    }
}

/// True where the caller gave up, so that running the command now would leave something behind.
pub(super) fn is_given_up(submission: &Submission) -> bool {
    submission.void.is_set() && submission.command.leaves_state()
}
