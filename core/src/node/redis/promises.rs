//! Answers that count only once what was asked behind them is answered.
//!
//! *The replicas*: a server answers before they have heard anything. `WAIT` tells how many have all that was said before
//! it on its connection. A server looks at the end of a `WAIT` only now and then: with `hz 10`, its default, too few
//! replicas may be told up to 100 ms late. So that is decided here, while whoever asked still listens.
//!
//! *The run*: a proxy may go on with another server and keep its clients' connections. So who is there is asked
//! again, except where the connection certainly ends at the server: an answer before that counts where it is still the
//! run whose marker was compared when the connection began.
//!
//! Both are asked once behind everything that leaves in one write.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::node::redis::connection::Connection;
use crate::node::redis::faults::replaced;
use crate::node::redis::run::ServerId;
use crate::node::redis::send_queue::Completions;
use crate::node::{Responder, Submission};
use crate::protocol::{Command, Encoded, Reply, RespValue, classify};

/// What the server of one connection has promised.
pub(super) struct Confirmations {
    /// How many replicas must have a promise; with 0 nobody is asked.
    min_replicas: u8,
    /// After so long without an answer they did not have it in time.
    replica_timeout: Duration,
    /// All that is said behind promises.
    questions: Vec<Encoded>,
    /// Something was promised since that was asked last.
    is_due: bool,
    /// How often it was asked and not answered, and when for the last time.
    outstanding: usize,
    asked_at: Instant,
    /// True where the next words are the answers.
    pub(super) is_next: bool,
    /// Those that have come.
    replies: Vec<RespValue>,
    /// Promises that the server gave and that are not confirmed.
    held: Vec<(Responder, Reply)>,
}

impl Confirmations {
    /// Half of the node timeout is the replicas', so that whoever waits still hears what is missing.
    pub(super) fn new(wanted: u8, node_timeout: Duration, run: &ServerId) -> Self {
        let ms = u64::try_from(node_timeout.as_millis() / 2).unwrap_or(u64::MAX);
        // For ever is 0.
        let ms = ms.max(1).to_string();
        let wait = Encoded::plain(&["WAIT", &wanted.to_string(), &ms]);
        let wait = (wanted > 0).then_some(wait);
        Confirmations {
            min_replicas: wanted,
            replica_timeout: node_timeout * 3 / 4,
            questions: wait.into_iter().chain(run.recheck_commands()).collect(),
            is_due: false,
            outstanding: 0,
            asked_at: Instant::now(),
            is_next: false,
            replies: Vec::new(),
            held: Vec::new(),
        }
    }

    /// Takes note of a command that was just said.
    pub(super) fn record_sent(&mut self, command: &Command) {
        self.is_due |= !self.questions.is_empty() && needs_confirmation(command);
    }

    /// What to say behind the commands noted since the last time.
    pub(super) fn questions(&mut self) -> &[Encoded] {
        if !std::mem::take(&mut self.is_due) {
            return &[];
        }
        self.outstanding += 1;
        self.asked_at = Instant::now();
        &self.questions
    }

    /// Gives an answer, or keeps it until it is confirmed.
    pub(super) fn complete_or_hold(
        &mut self,
        submission: Submission,
        result: Result<Reply, Fault>,
        told: &mut Completions,
    ) {
        match result {
            // What was refused is no promise.
            Ok(reply)
                if !self.questions.is_empty()
                    && needs_confirmation(&submission.command)
                    && !matches!(reply, Reply::Refused(_)) =>
            {
                self.held.push((submission.responder, reply));
            }
            result => told.add(submission.responder, result),
        }
    }

    /// When it was asked that is not answered.
    pub(super) fn asked_at(&self) -> Option<Instant> {
        (self.outstanding > 0).then_some(self.asked_at)
    }

    /// True while the server waits for its replicas and runs nothing else.
    pub(super) fn is_blocking(&self) -> bool {
        self.min_replicas > 0 && self.outstanding > 0
    }

    /// When replicas that were asked will be late.
    pub(super) fn replica_deadline(&self) -> Option<Instant> {
        self.is_blocking()
            .then(|| self.asked_at + self.replica_timeout)
    }

    /// How often to look whether they are late, where there are any.
    pub(super) fn check_interval(&self) -> Option<Duration> {
        (self.min_replicas > 0).then_some(self.replica_timeout / 4)
    }

    /// The fault of all that is to wait for them, where they are late.
    pub(super) fn timeout_fault(&self, now: Instant) -> Option<Fault> {
        self.replica_deadline()
            .filter(|late_at| *late_at <= now)
            .map(|_| {
                let why = format!(
                    "fewer than {} replicas had it in time (min_replicas)",
                    self.min_replicas
                );
                Fault::unresolved(FaultClass::Operator, why)
            })
    }

    /// Takes in the next answer to what was asked behind promises; a fault where the connection is of no more use.
    pub(super) fn on_reply(
        &mut self,
        word: RespValue,
        run: &ServerId,
        told: &mut Completions,
    ) -> Option<Fault> {
        self.replies.push(word);
        if self.replies.len() < self.questions.len() {
            return None;
        }
        (self.is_next, self.outstanding) = (false, self.outstanding.saturating_sub(1));
        let mut words = std::mem::take(&mut self.replies);
        let behind = words.split_off(usize::from(self.min_replicas > 0));
        let end = (!run.is_unchanged(&behind)).then(replaced);
        let missing = words.pop().and_then(|word| self.wait_fault(word));
        let fault = end.clone().or(missing);
        for (answer, reply) in self.held.drain(..) {
            told.add(answer, fault.clone().map_or(Ok(reply), Err));
        }
        end
    }

    /// Why the answer to `WAIT` does not do.
    fn wait_fault(&self, word: RespValue) -> Option<Fault> {
        let wanted = i64::from(self.min_replicas);
        match word {
            RespValue::Int(count) if count >= wanted => None,
            RespValue::Int(count) => {
                let why = format!("{count} of {wanted} replicas had it in time (min_replicas)");
                Some(Fault::unresolved(FaultClass::Operator, why))
            }
            RespValue::Error(code, text) => Some(Fault {
                may_have_run: true,
                ..classify(&code, &text)
            }),
            _ => {
                let why = "the reply is no number of replicas";
                Some(Fault::unresolved(FaultClass::Protocol, why))
            }
        }
    }

    /// They will not be confirmed in time, or the connection ended before.
    pub(super) fn fail(&mut self, fault: &Fault, told: &mut Completions) {
        for (answer, _) in self.held.drain(..) {
            told.add(answer, Err(fault.clone()));
        }
    }
}

/// A fault where the server cannot be asked for its replicas, though votes are to wait for them: told when a
/// connection begins, and not by a lock that is lost.
pub(super) async fn check_wait_allowed(
    connection: &mut Connection,
    wanted: u8,
) -> Result<(), Fault> {
    if wanted == 0 {
        return Ok(());
    }
    // Nobody is waited for.
    let mut answers = connection
        .exchange(&[Encoded::plain(&["WAIT", "0", "1"])])
        .await?;
    let Some(RespValue::Error(code, text)) = answers.pop() else {
        return Ok(());
    };
    let fault = classify(&code, &text);
    Err(match fault.class {
        FaultClass::Permission => {
            let why = "min_replicas needs WAIT, which this user may not use (+wait)";
            Fault::refused(FaultClass::Permission, why)
        }
        FaultClass::Unsupported | FaultClass::Unknown => {
            let why = "min_replicas needs WAIT, which the server or the service does not have";
            Fault::refused(FaultClass::Unsupported, why)
        }
        _ => fault,
    })
}

/// True where the answer is relied on later: votes, and that a job is done.
fn needs_confirmation(command: &Command) -> bool {
    match command.inner() {
        Command::Release(release) => release.spent.is_some(),
        Command::Trial { .. } => true,
        _ => command.votes(),
    }
}
