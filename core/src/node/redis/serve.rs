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
use crate::node::redis::faults::{cancelled, ends_connection, stalled, unresponsive};
use crate::node::redis::owner::Driver;
use crate::node::redis::pipe::{Entry, InFlight, is_cancelled, with_info_fallback};
use crate::node::redis::send_queue::{Completions, QueueState};
use crate::protocol::{Redirect, Reply, RespValue, parse};

/// The minimum time without a reply before a connection is closed, however short the node timeout is.
const DISCONNECT_AFTER_MIN: Duration = Duration::from_secs(1);

/// The minimum stall timeout. With zero, the timer would fire in a busy loop.
const STALL_MIN: Duration = Duration::from_millis(1);

impl Driver {
    /// Runs one connection until it ends. Returns the cause, or `None` if the node was closed.
    pub(super) async fn serve(&mut self, session: Session) -> Option<Fault> {
        let send_queue = Arc::clone(&self.send_queue);
        send_queue.lock().in_flight = Some(InFlight::new(session, &self.dialer));
        let mut alarm = std::pin::pin!(sleep_until(Instant::now()));
        // Declared outside the closure to reuse its allocation across polls.
        let mut told = Completions::default();
        poll_fn(|cx| {
            let mut state = send_queue.lock();
            let end = self.poll_serve(&mut state, alarm.as_mut(), cx, &mut told);
            if let Poll::Ready(end) = &end {
                if let Some(pipe) = &state.in_flight {
                    self.late_renewals.record(pipe, self.epoch);
                }
                state.end_connection(end, &mut told);
            }
            drop(state);
            told.deliver();
            end
        })
        .await
    }

    /// Writes queued commands, reads replies and checks timeouts until all of them would block. Returns `Ready` when
    /// the connection ends, after processing the replies that arrived before the end.
    fn poll_serve(
        &mut self,
        state: &mut QueueState,
        mut alarm: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
        told: &mut Completions,
    ) -> Poll<Option<Fault>> {
        state.register_waker(cx);
        state.take_rejected(told);
        if self.begin_closing(state.is_closed) {
            alarm.as_mut().reset(Instant::now());
        }
        let (queue, fresh) = match state.is_batched {
            true => (&mut VecDeque::new(), 0),
            false => (&mut state.queue, std::mem::take(&mut state.unseen)),
        };
        let Some(pipe) = &mut state.in_flight else {
            return Poll::Ready(None);
        };
        if let Some(ear) = &mut pipe.subscriber
            && ear.poll(cx)
        {
            pipe.handshake.capabilities.wake = ear.is_listening();
            self.publish_state(&pipe.handshake);
        }
        if pipe.stalled {
            reject_stalled(queue, fresh, pipe, told);
        }
        loop {
            if let Some(primary) = &pipe.primary {
                // Replies that are still unread must not count, so the connection is not drained.
                if let Err(fault) = self.dialer.sentinels.check(primary) {
                    return Poll::Ready(Some(fault));
                }
                if self.dialer.sentinels.is_stale() {
                    return Poll::Pending;
                }
            }
            pipe.refresh_auth(cx);
            pipe.fill(queue, &self.dialer, told);
            if pipe.is_drained() && (pipe.outdated.is_some() || self.close_deadline.is_some()) {
                // Queued commands stay queued for the next connection, even if the node is closing.
                return Poll::Ready(pipe.outdated.take());
            }
            if let Poll::Ready(replies) = pipe.connection.poll_replies(cx) {
                let end = replies.err().or_else(|| self.process_replies(pipe, told));
                if end.is_some() {
                    return Poll::Ready(end);
                }
                continue;
            }
            let looks = pipe.is_timer_armed || !pipe.is_drained() || self.close_deadline.is_some();
            if !looks && self.latency.poll_ping(cx, pipe.last_reply).is_ready() {
                queue.push_back(self.dialer.ping());
                continue;
            }
            if !looks || alarm.as_mut().poll(cx).is_pending() {
                pipe.is_timer_armed = looks;
                return Poll::Pending;
            }
            if self.close_deadline.is_some_and(|end| end <= Instant::now()) {
                return Poll::Ready(None);
            }
            let was_stalled = pipe.stalled;
            match self.check_timeouts(pipe, told) {
                Some(next) => alarm.as_mut().reset(next),
                None => return Poll::Ready(Some(unresponsive())),
            }
            if pipe.stalled && !was_stalled {
                let all = queue.len();
                reject_stalled(queue, all, pipe, told);
            }
        }
    }

    /// Matches the received replies to their commands. Returns a fault if the connection must be closed.
    fn process_replies(&mut self, pipe: &mut InFlight, told: &mut Completions) -> Option<Fault> {
        pipe.last_reply = Instant::now();
        pipe.stalled = false;
        let mut end = None;
        while let Some(word) = pipe.next_reply() {
            if pipe.confirmations.is_next {
                let outdated = pipe
                    .confirmations
                    .on_reply(word, &pipe.handshake.server_id, told);
                pipe.outdated = pipe.outdated.take().or(outdated);
                continue;
            }
            if pipe.auth_refresh.is_next() {
                pipe.auth_refresh.on_reply(&word);
                continue;
            }
            pipe.replies.push(word);
            let oldest = pipe.sent.front().map(|entry| entry.reply_count);
            if oldest.is_some_and(|replies| pipe.replies.len() >= replies) {
                let fault = self.complete_oldest(pipe, told);
                end = end.or(fault);
            }
        }
        end
    }

    /// Completes the oldest command, whose replies have all arrived. After `NOSCRIPT`, queues the command to be sent
    /// once more with the script's source. Returns a fault if the connection must be closed.
    fn complete_oldest(&mut self, pipe: &mut InFlight, told: &mut Completions) -> Option<Fault> {
        let entry = pipe.sent.pop_front()?;
        pipe.auth_refresh.on_command_completed();
        pipe.confirmations.is_next = entry.precedes_confirmation;
        let lost =
            |word: &RespValue| matches!(word, RespValue::Error(code, _) if code == "NOSCRIPT");
        if !entry.resend_script && pipe.replies.iter().any(lost) {
            pipe.replies.clear();
            if is_cancelled(&entry.submission) {
                told.add(entry.submission.responder, Err(cancelled()));
            } else {
                pipe.retries.push_back(Entry {
                    resend_script: true,
                    precedes_confirmation: false,
                    batch_size: 0,
                    ..entry
                });
            }
            return None;
        }
        let command = &entry.submission.command;
        let took = pipe.last_reply.duration_since(entry.sent_at);
        if self.latency.record(command, took, pipe.last_reply) {
            self.publish_state(&pipe.handshake);
        }
        if command.is_asking() && !pipe.replies.is_empty() {
            pipe.replies.remove(0);
        }
        let redirect = entry
            .capabilities
            .sharded
            .then(|| Redirect::parse(command, &pipe.replies));
        if let Some(redirect) = redirect.flatten() {
            pipe.replies.clear();
            told.add(entry.submission.responder, redirect.map(Reply::Redirected));
            return None;
        }
        let result = parse(command, &entry.capabilities, pipe.replies.drain(..));
        let result = with_info_fallback(result, command, &pipe.handshake);
        let outdated = self.apply_marker_reply(&mut pipe.handshake, command, &result);
        pipe.outdated = pipe.outdated.take().or(outdated);
        let mut result = pipe.handshake.vote_status.filter_result(command, result);
        self.late_renewals.discount(command, &mut result);
        let end = match &result {
            Ok(_) => {
                self.backoff.reset();
                None
            }
            Err(fault) => ends_connection(fault).then(|| fault.clone()),
        };
        pipe.confirmations
            .complete_or_hold(entry.submission, result, told);
        end
    }

    /// Updates the stall and replica timeouts. Returns the time of the next check, or `None` if the server has been
    /// silent for so long that the connection must be closed.
    fn check_timeouts(&mut self, pipe: &mut InFlight, told: &mut Completions) -> Option<Instant> {
        let now = Instant::now();
        let stall_after = self.dialer.settings.stall_after.max(STALL_MIN);
        let was_used = std::mem::take(&mut pipe.was_used);
        let oldest = pipe.sent.front().map(|entry| entry.sent_at);
        let look_every = pipe.confirmations.check_interval().unwrap_or(stall_after);
        let Some(oldest) = oldest.or(pipe.confirmations.asked_at()) else {
            // Keep the timer armed after recent traffic, so that the next caller can write without waking the driver.
            pipe.is_timer_armed = was_used;
            return Some(self.close_deadline.unwrap_or(now + look_every));
        };
        if let Some(fault) = pipe.confirmations.timeout_fault(now) {
            pipe.confirmations.fail(&fault, told);
            pipe.stalled = true;
        }
        let quiet_since = oldest.max(pipe.last_reply);
        let give_up = quiet_since + DISCONNECT_AFTER_MIN.max(4 * stall_after);
        if give_up <= now {
            return None;
        }
        let stall = quiet_since + stall_after;
        if !pipe.stalled && stall <= now {
            pipe.stalled = true;
        }
        // Check again within `stall_after`: a reply may end the stall, and the next stall must be noticed in time.
        let next = if pipe.stalled {
            give_up.min(now + stall_after)
        } else {
            stall
        };
        let late_at = pipe
            .confirmations
            .replica_deadline()
            .filter(|late_at| *late_at > now);
        let next = late_at.map_or(next, |late_at| late_at.min(next));
        let next = next.min(now + look_every);
        Some(self.close_deadline.map_or(next, |end| end.min(next)))
    }
}

/// Fails those of the last `count` queued commands that would create state on the server. A stalled server could run
/// them long after their callers have timed out.
fn reject_stalled(
    queue: &mut VecDeque<Submission>,
    fresh: usize,
    pipe: &InFlight,
    told: &mut Completions,
) {
    let lateness = pipe.confirmations.timeout_fault(Instant::now());
    let fault = lateness.map_or_else(stalled, |fault| Fault {
        may_have_run: false,
        ..fault
    });
    for submission in queue.split_off(queue.len().saturating_sub(fresh)) {
        if submission.command.leaves_state() {
            told.add(submission.responder, Err(fault.clone()));
        } else {
            queue.push_back(submission);
        }
    }
}
