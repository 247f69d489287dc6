//! The oracles for run-once jobs that outlive their tickets: takeovers, growing tickets, backoffs and hung sends.
//!
//! The check of the queue's length needs healthy nodes. The checks of deliveries also apply after temporary faults have
//! ended, even if a node stays down. Sends may always fail, and processes may die.

use std::collections::BTreeMap;
use std::time::Duration;

use quorlock::{Error, ErrorKind, TicketState};

use crate::counts::Count;
use crate::judge::publishing::{Message, in_flight, key_lifetime};
use crate::judge::{Judge, Oracle};
use crate::net::micros;

/// A ticket that a publisher or a worker has started to send. Times are in microseconds.
#[derive(Default)]
pub(crate) struct Offer {
    pub(crate) payment: usize,
    pub(crate) ttl: Duration,
    /// The job that a retry continues. `None` for a new job.
    pub(crate) retried_job: Option<usize>,
    /// The delay of a retry.
    pub(crate) backoff: Duration,
    /// True if the send takes longer than a few milliseconds.
    pub(crate) is_slow: bool,
    pub(crate) sent_at: u64,
    pub(crate) send_ends_at: u64,
}

impl Offer {
    fn is_retry(&self) -> bool {
        self.retried_job.is_some()
    }

    /// Returns a time at which the ticket has certainly not expired.
    fn valid_until(&self) -> u64 {
        self.sent_at + micros(self.ttl) * 98 / 100
    }
}

struct OfferLog {
    offer: Offer,
    /// When the call that sent the ticket succeeded.
    confirmed_at: Option<u64>,
    deliveries: u32,
    /// When the ticket's TTL last started: after the send, or with the rollback of a failed adoption.
    renewed_at: u64,
    /// True once an operator has started to free this ticket.
    is_freed: bool,
}

impl OfferLog {
    /// Returns true if the keys have received the ticket's TTL.
    fn was_extended(&self) -> bool {
        self.confirmed_at.is_some() && !self.offer.is_slow
    }
}

/// The state of the oracles in this module.
#[derive(Default)]
pub(super) struct Backlog {
    /// By [`Message::owner`].
    offers: BTreeMap<String, OfferLog>,
    deliveries: Vec<Delivery>,
}

/// One worker's handling of one message.
struct Delivery {
    payment: usize,
    /// The message's job. `None` for an operator's call.
    job: Option<usize>,
    client: usize,
    began: u64,
    ended: Option<u64>,
}

impl Backlog {
    fn offers_of(&self, payment: usize) -> impl Iterator<Item = &OfferLog> {
        let offers = self.offers.values();
        offers.filter(move |log| log.offer.payment == payment)
    }

    /// Returns true if `retry` is due, and a later delivery of its own job can have taken its lock.
    fn may_be_taken_over(&self, now: u64, retry: &OfferLog) -> bool {
        let due = retry.offer.sent_at + micros(retry.offer.backoff) * 98 / 100;
        // The delivery that has sent the retry ends with its confirmation.
        let is_late = |ended: u64| ended >= due && Some(ended) > retry.confirmed_at;
        let is_candidate =
            |one: &Delivery| one.job == retry.offer.retried_job && one.ended.is_none_or(is_late);
        now >= due && self.deliveries.iter().any(is_candidate)
    }

    /// Returns when the delivery `number` began.
    pub(super) fn delivered_at(&self, number: usize) -> u64 {
        self.deliveries[number].began
    }

    /// Returns when `owner` started to send its ticket.
    pub(super) fn sent_at(&self, owner: &str) -> Option<u64> {
        self.offers.get(owner).map(|log| log.offer.sent_at)
    }
}

impl Judge {
    /// Records that `owner` starts to send its ticket.
    pub(crate) fn ticket_offered(&mut self, owner: &str, offer: Offer) {
        if !offer.is_retry() && offer.ttl > self.causes.plan.ticket_ttl {
            self.count(Count::TicketGrown);
        }
        if !offer.is_retry() {
            self.check_copy(offer.sent_at, offer.payment);
        }
        let log = OfferLog {
            renewed_at: offer.send_ends_at,
            offer,
            confirmed_at: None,
            deliveries: 0,
            is_freed: false,
        };
        self.publishing.backlog.offers.insert(owner.to_owned(), log);
    }

    /// Records that the call which sent the ticket of `owner` has succeeded, and checks the number of queued jobs.
    pub(crate) fn ticket_confirmed(&mut self, now: u64, owner: &str) {
        let Some(log) = self.publishing.backlog.offers.get_mut(owner) else {
            return;
        };
        log.confirmed_at = Some(now);
        let (payment, plan) = (log.offer.payment, &self.causes.plan);
        let wait = plan.queue_wait.mul_f64(1.02);
        if !plan.calm || plan.ticket_ttl_max.is_none_or(|max| max <= wait) {
            return;
        }
        let offers = self.publishing.backlog.offers_of(payment);
        let is_queued =
            |log: &&OfferLog| log.was_extended() && !log.offer.is_retry() && log.deliveries == 0;
        let queued = offers.filter(is_queued).count();
        let deaths = self.processes.iter().filter(|one| one.is_dead()).count();
        let doublings = wait.div_duration_f64(plan.ticket_ttl).log2() as usize;
        // After a freed ticket, the TTL starts to grow again from its initial value.
        let offers = self.publishing.backlog.offers_of(payment);
        let series = 1 + offers.filter(|log| log.is_freed).count();
        let limit =
            series * (2 + doublings) + deaths + self.publishing.payments[payment].extra_attempts;
        if queued > limit {
            let what = format!("{queued} jobs are queued, and the limit is {limit}");
            self.object_to_payment(now, Oracle::Backlog, payment, &what);
        }
    }

    /// Records that an operator starts to free the ticket of `owner`.
    pub(crate) fn freeing_began(&mut self, owner: &str) {
        if let Some(log) = self.publishing.backlog.offers.get_mut(owner) {
            log.is_freed = true;
        }
    }

    /// Records that a worker of `client` has received `message`. Returns the number of this delivery.
    pub(crate) fn delivery_began(&mut self, now: u64, client: usize, message: &Message) -> usize {
        let backlog = &mut self.publishing.backlog;
        if let Some(log) = backlog.offers.get_mut(&message.owner) {
            log.deliveries += 1;
        }
        self.lock_use_began(now, client, message.payment, Some(message.job))
    }

    /// Records that `client` may hold the lock of `payment` until [`Judge::delivery_ended`].
    pub(crate) fn lock_use_began(
        &mut self,
        now: u64,
        client: usize,
        payment: usize,
        job: Option<usize>,
    ) -> usize {
        let backlog = &mut self.publishing.backlog;
        backlog.deliveries.push(Delivery {
            payment,
            job,
            client,
            began: now,
            ended: None,
        });
        backlog.deliveries.len() - 1
    }

    pub(crate) fn delivery_ended(&mut self, now: u64, number: usize) {
        self.publishing.backlog.deliveries[number].ended = Some(now);
    }

    /// Returns true if no fault can have affected a key that was written at `time` or later.
    pub(super) fn is_undisturbed_since(&self, time: u64, last_fault: u64) -> bool {
        let plan = &self.causes.plan;
        let has_other_causes =
            plan.forgets() || plan.relists > 0 || plan.scenario.lock_breaks.1 > 0;
        plan.calm || !has_other_causes && time > last_fault + key_lifetime(plan)
    }

    /// Checks that the job of `message` does not start while a retry has the lock. Only the same run-once job may take
    /// over a retry that is due.
    pub(super) fn check_backoff(&mut self, now: u64, message: &Message, last_fault: u64) {
        let log = &mut self.publishing;
        let is_counted =
            |log: &OfferLog| log.was_extended() && !log.offer.is_retry() && log.deliveries == 1;
        // If this attempt fails, it frees the lock for a new job, although no counted job has left the queue.
        if !log
            .backlog
            .offers
            .get(&message.owner)
            .is_some_and(is_counted)
        {
            log.payments[message.payment].extra_attempts += 1;
        }
        let is_once = log.payments[message.payment].is_once;
        let is_waiting_retry = |log: &OfferLog| {
            log.offer.is_retry()
                && !log.is_freed
                && log.was_extended()
                && log.deliveries == 0
                && now < log.offer.valid_until()
                && !(is_once && self.publishing.backlog.may_be_taken_over(now, log))
                && self.is_undisturbed_since(log.offer.sent_at, last_fault)
        };
        if self
            .publishing
            .backlog
            .offers_of(message.payment)
            .any(is_waiting_retry)
        {
            let what = format!("job {} starts while a retry has the lock", message.job);
            self.object_to_payment(now, Oracle::Backlog, message.payment, &what);
        }
    }

    /// Checks that the delivery `number` had a reason to reject the run-once job of `message` with `error`.
    pub(crate) fn delivery_rejected(
        &mut self,
        now: u64,
        (number, message): (usize, &Message),
        error: &Error,
        last_fault: u64,
    ) {
        let began = self.publishing.backlog.deliveries[number].began;
        if let Some(log) = self.publishing.backlog.offers.get_mut(&message.owner)
            && error.ticket_state().is_none()
            && began < log.renewed_at + micros(log.offer.ttl)
        {
            log.renewed_at = log.renewed_at.max(now);
        }
        // While a node is down, a call without a wait can split the vote with a publisher. Stuck limits that delay.
        let is_node_error = error.kind() == ErrorKind::QuorumUnavailable;
        let is_checked = self.publishing.payments[message.payment].is_once
            && (self.causes.plan.calm || !is_node_error);
        if !is_checked || !self.is_undisturbed_since(began, last_fault) {
            return;
        }
        let (oracle, is_explained) = match error.ticket_state() {
            Some(TicketState::Expired) => (
                Oracle::Lost,
                self.may_be_expired(now, began, message, last_fault),
            ),
            _ => (Oracle::Backlog, self.may_be_held(number, last_fault)),
        };
        if !is_explained {
            let what = format!("job {} is rejected without a cause: {error}", message.job);
            self.object_to_payment(now, oracle, message.payment, &what);
        }
    }

    /// Records that the rejected delivery `number` holds up an ordered queue. That is no violation while its job is a
    /// copy, and another job's retry has the lock.
    pub(crate) fn ordered_queue_blocked(&mut self, now: u64, number: usize, last_fault: u64) {
        let Delivery { payment, job, .. } = self.publishing.backlog.deliveries[number];
        let is_other_retry = |log: &OfferLog| {
            log.offer.retried_job != job && now < self.retry_blocks_until(log, job, last_fault)
        };
        if self.unused_offers(payment, now).any(is_other_retry) {
            self.expect_delay(payment, now);
        }
    }

    /// Returns the tickets of `payment` for which no worker had received a guard before `time`.
    fn unused_offers(&self, payment: usize, time: u64) -> impl Iterator<Item = &OfferLog> {
        let offers = self.publishing.backlog.offers.iter();
        offers.filter_map(move |(owner, log)| {
            let taken_at = self
                .publishing
                .tickets
                .get(owner)
                .and_then(|ticket| ticket.taken_at);
            (log.offer.payment == payment && taken_at.is_none_or(|at| at >= time)).then_some(log)
        })
    }

    /// Returns the time until which the ticket of `log` can block a run-once `job` as a retry, or 0 for a new job.
    fn retry_blocks_until(&self, log: &OfferLog, job: Option<usize>, last_fault: u64) -> u64 {
        let duration = match log.offer.retried_job {
            None => return 0,
            retried if retried == job => log.offer.backoff,
            Some(_) => log.offer.ttl,
        };
        // A fault can delay the confirmation or the rollback for as long as the keys exist.
        let delayed_until = last_fault.min(log.renewed_at + key_lifetime(&self.causes.plan));
        log.renewed_at.max(delayed_until) + micros(duration) * 102 / 100
    }

    /// Returns false for an unused ticket that has time left. Its job must run even if the ticket has lost its lock.
    fn may_be_expired(&self, now: u64, began: u64, message: &Message, last_fault: u64) -> bool {
        let backlog = &self.publishing.backlog;
        backlog.offers.get(&message.owner).is_none_or(|log| {
            log.confirmed_at.is_none_or(|at| at > began)
                || log.deliveries > 1
                || now >= log.offer.valid_until()
                || !self.is_undisturbed_since(log.offer.sent_at, last_fault)
        })
    }

    /// Returns true if another worker, a retry, a slow publisher or a dead process can have had the lock during the
    /// delivery `number`. A queued first attempt is no such cause, and neither is a due retry of the delivery's own job.
    fn may_be_held(&self, number: usize, last_fault: u64) -> bool {
        let (backlog, plan) = (&self.publishing.backlog, &self.causes.plan);
        let Delivery {
            payment,
            job,
            began,
            ..
        } = backlog.deliveries[number];
        let since = began.saturating_sub(in_flight(plan));
        let is_other_worker = |(other, delivery): (usize, &Delivery)| {
            let is_alive = !self.processes[delivery.client].is_dead();
            let overlaps = delivery.ended.map_or(is_alive, |ended| ended >= since);
            other != number && delivery.payment == payment && overlaps
        };
        let has_lock = |log: &OfferLog| {
            let lease_ends = log.offer.sent_at + micros(plan.ttl) * 102 / 100;
            since < self.retry_blocks_until(log, job, last_fault)
                || log.offer.is_slow && since < log.offer.send_ends_at.min(lease_ends)
        };
        backlog.deliveries.iter().enumerate().any(is_other_worker)
            || self.unused_offers(payment, since).any(has_lock)
            || self.publishing.payments[payment]
                .blocked_at
                .is_some_and(|at| since <= at + micros(plan.tick()))
            || last_fault > 0 && began < last_fault + key_lifetime(plan)
    }
}
