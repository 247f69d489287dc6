//! Serving: commands out in order, replies back, and the watch over a server that falls silent.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::error::Fault;
use crate::node::Submission;
use crate::node::redis::dial::Session;
use crate::node::redis::faults::{ends_connection, given_up, silent, stalled};
use crate::node::redis::owner::Owner;
use crate::node::redis::pipe::{Entry, Pipe, is_given_up, shown};
use crate::node::redis::send_queue::{State, Told};
use crate::protocol::{Raw, Redirect, Reply, parse};

/// However short the node timeout, a server is given this long before its connection is given up.
const GIVE_UP_MIN: Duration = Duration::from_secs(1);

/// A stall of no length would make the watch spin.
const STALL_MIN: Duration = Duration::from_millis(1);

impl Owner {
    /// Serves until the connection ends, and says why; `None` where the node was closed.
    pub(super) async fn serve(&mut self, session: Session) -> Option<Fault> {
        let send_queue = Arc::clone(&self.send_queue);
        send_queue.lock().pipe = Some(Pipe::new(session, &self.plan));
        let mut alarm = std::pin::pin!(sleep_until(Instant::now()));
        // Its memory is kept from one time to the next.
        let mut told = Told::default();
        poll_fn(|cx| {
            let mut state = send_queue.lock();
            let end = self.poll_serve(&mut state, alarm.as_mut(), cx, &mut told);
            if let Poll::Ready(end) = &end {
                if let Some(pipe) = &state.pipe {
                    self.late_renewals.record(pipe, self.epoch);
                }
                state.end_pipe(end, &mut told);
            }
            drop(state);
            told.give();
            end
        })
        .await
    }

    /// Moves bytes until there is nothing to do. What was answered before the connection ended is told first.
    fn poll_serve(
        &mut self,
        state: &mut State,
        mut alarm: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
        told: &mut Told,
    ) -> Poll<Option<Fault>> {
        state.listen(cx);
        state.hand_over(told);
        if self.begin_closing(state.is_closed) {
            alarm.as_mut().reset(Instant::now());
        }
        let (queue, fresh) = match state.is_collected {
            true => (&mut VecDeque::new(), 0),
            false => (&mut state.queue, std::mem::take(&mut state.fresh)),
        };
        let Some(pipe) = &mut state.pipe else {
            return Poll::Ready(None);
        };
        if let Some(ear) = &mut pipe.ear
            && ear.poll(cx)
        {
            pipe.handshake.abilities.wake = ear.is_listening();
            self.show(&pipe.handshake);
        }
        if pipe.stalled {
            refuse_stalled(queue, fresh, pipe, told);
        }
        loop {
            if let Some(primary) = &pipe.primary {
                // Replies that are still unread must not count, so the connection is not drained.
                if let Err(fault) = self.plan.sentinels.check(primary) {
                    return Poll::Ready(Some(fault));
                }
                if self.plan.sentinels.is_stale() {
                    return Poll::Pending;
                }
            }
            pipe.log_in_anew(cx);
            pipe.fill(queue, &self.plan, told);
            if pipe.is_done() && (pipe.outdated.is_some() || self.closing.is_some()) {
                // What waits is for the next connection, also where the node is being closed.
                return Poll::Ready(pipe.outdated.take());
            }
            if let Poll::Ready(replies) = pipe.connection.poll_replies(cx) {
                let end = replies.err().or_else(|| self.settle(pipe, told));
                if end.is_some() {
                    return Poll::Ready(end);
                }
                continue;
            }
            let looks = pipe.is_watched || !pipe.is_done() || self.closing.is_some();
            if !looks && self.pace.poll_ping(cx, pipe.last_reply).is_ready() {
                queue.push_back(self.plan.ping());
                continue;
            }
            if !looks || alarm.as_mut().poll(cx).is_pending() {
                pipe.is_watched = looks;
                return Poll::Pending;
            }
            if self.closing.is_some_and(|end| end <= Instant::now()) {
                return Poll::Ready(None);
            }
            let was_stalled = pipe.stalled;
            match self.watch(pipe, told) {
                Some(next) => alarm.as_mut().reset(next),
                None => return Poll::Ready(Some(silent())),
            }
            if pipe.stalled && !was_stalled {
                let all = queue.len();
                refuse_stalled(queue, all, pipe, told);
            }
        }
    }

    /// Answers the commands whose replies have come; a fault where the connection is of no more use.
    fn settle(&mut self, pipe: &mut Pipe, told: &mut Told) -> Option<Fault> {
        pipe.last_reply = Instant::now();
        pipe.stalled = false;
        let mut end = None;
        while let Some(word) = pipe.word() {
            if pipe.promises.are_next {
                let outdated = pipe.promises.hear(word, &pipe.handshake.run, told);
                pipe.outdated = pipe.outdated.take().or(outdated);
                continue;
            }
            if pipe.relogin.is_next() {
                pipe.relogin.answered(&word);
                continue;
            }
            pipe.words.push(word);
            let oldest = pipe.sent.front().map(|entry| entry.replies);
            if oldest.is_some_and(|replies| pipe.words.len() >= replies) {
                let fault = self.answer(pipe, told);
                end = end.or(fault);
            }
        }
        end
    }

    /// Answers the oldest command, whose replies are complete.
    fn answer(&mut self, pipe: &mut Pipe, told: &mut Told) -> Option<Fault> {
        let entry = pipe.sent.pop_front()?;
        pipe.relogin.count();
        pipe.promises.are_next = entry.is_followed;
        let lost = |word: &Raw| matches!(word, Raw::Error(code, _) if code == "NOSCRIPT");
        if !entry.with_body && pipe.words.iter().any(lost) {
            pipe.words.clear();
            if is_given_up(&entry.submission) {
                told.add(entry.submission.answer, Err(given_up()));
            } else {
                pipe.again.push_back(Entry {
                    with_body: true,
                    is_followed: false,
                    stands_for: 0,
                    ..entry
                });
            }
            return None;
        }
        let command = &entry.submission.command;
        let took = pipe.last_reply.duration_since(entry.at);
        if self.pace.note(command, took, pipe.last_reply) {
            self.show(&pipe.handshake);
        }
        if command.is_asking() && !pipe.words.is_empty() {
            pipe.words.remove(0);
        }
        let redirect = entry
            .can
            .sharded
            .then(|| Redirect::read(command, &pipe.words));
        if let Some(redirect) = redirect.flatten() {
            pipe.words.clear();
            told.add(entry.submission.answer, redirect.map(Reply::Elsewhere));
            return None;
        }
        let result = parse(command, &entry.can, pipe.words.drain(..));
        let result = shown(result, command, &pipe.handshake);
        let outdated = self.hear(&mut pipe.handshake, command, &result);
        pipe.outdated = pipe.outdated.take().or(outdated);
        let mut result = pipe.handshake.standing.counted(command, result);
        self.late_renewals.discount(command, &mut result);
        let end = match &result {
            Ok(_) => {
                self.backoff.reset();
                None
            }
            Err(fault) => ends_connection(fault).then(|| fault.clone()),
        };
        pipe.promises.give(entry.submission, result, told);
        end
    }

    /// Looks at the clock: when to look again, or nothing where the connection is to be given up.
    fn watch(&mut self, pipe: &mut Pipe, told: &mut Told) -> Option<Instant> {
        let now = Instant::now();
        let stall_after = self.plan.settings.stall_after.max(STALL_MIN);
        let was_used = std::mem::take(&mut pipe.was_used);
        let oldest = pipe.sent.front().map(|entry| entry.at);
        let look_every = pipe.promises.look_every().unwrap_or(stall_after);
        let Some(oldest) = oldest.or(pipe.promises.asked_at()) else {
            // Whoever comes soon need not wake the owner for this.
            pipe.is_watched = was_used;
            return Some(self.closing.unwrap_or(now + look_every));
        };
        if let Some(fault) = pipe.promises.lateness(now) {
            pipe.promises.fail(&fault, told);
            pipe.stalled = true;
        }
        let quiet_since = oldest.max(pipe.last_reply);
        let give_up = quiet_since + GIVE_UP_MIN.max(4 * stall_after);
        if give_up <= now {
            return None;
        }
        let stall = quiet_since + stall_after;
        if !pipe.stalled && stall <= now {
            pipe.stalled = true;
        }
        // Never further than a stall ahead: a reply may lift the gate before this alarm.
        let next = if pipe.stalled {
            give_up.min(now + stall_after)
        } else {
            stall
        };
        let late_at = pipe.promises.late_at().filter(|late_at| *late_at > now);
        let next = late_at.map_or(next, |late_at| late_at.min(next));
        let next = next.min(now + look_every);
        Some(self.closing.map_or(next, |end| end.min(next)))
    }
}

/// Answers those of the last `fresh` in the queue that must not come late.
fn refuse_stalled(queue: &mut VecDeque<Submission>, fresh: usize, pipe: &Pipe, told: &mut Told) {
    let lateness = pipe.promises.lateness(Instant::now());
    let fault = lateness.map_or_else(stalled, |fault| Fault {
        may_have_run: false,
        ..fault
    });
    for submission in queue.split_off(queue.len().saturating_sub(fresh)) {
        if submission.command.leaves_state() {
            told.add(submission.answer, Err(fault.clone()));
        } else {
            queue.push_back(submission);
        }
    }
}
