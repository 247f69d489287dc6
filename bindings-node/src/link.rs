//! Carries results from the engine's thread to one JavaScript environment.
//!
//! The engine pushes results into a queue. The event loop is woken only if the queue was empty, so many results cost
//! one dispatch. The loop is kept alive only while calls are pending. After the environment has closed, new results are
//! dropped, which releases any lock that they contain.

use std::collections::HashMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use napi::Env;
use quorlock::{Canceller, Client, Pending, Pulse};

use crate::answer::{Answer, Answers, Delivery};
use crate::event_loop::EventLoop;

/// The state that one environment shares with the engine. Clones refer to the same state.
#[derive(Clone, Default)]
pub(crate) struct Link {
    state: Arc<Mutex<State>>,
}

/// A weak reference to a [`Link`].
pub(crate) struct WeakLink(Weak<Mutex<State>>);

impl WeakLink {
    pub(crate) fn upgrade(&self) -> Option<Link> {
        self.0.upgrade().map(|state| Link { state })
    }
}

#[derive(Default)]
struct State {
    /// `None` before [`Link::open`] and after [`Link::close`].
    event_loop: Option<EventLoop>,
    ready: Vec<Delivery>,
    pending: HashMap<i64, Option<Canceller>>,
    clients: HashMap<i64, Client>,
    pulse: Option<Pulse>,
}

impl Link {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts delivering results to `event_loop`.
    pub(crate) fn open(&self, event_loop: EventLoop) {
        self.state().event_loop = Some(event_loop);
    }

    /// Returns a clone of the loop's handle, so that the mutex is not held while JavaScript runs and calls back.
    pub(crate) fn event_loop(&self) -> Option<EventLoop> {
        self.state().event_loop.clone()
    }

    /// Stops all deliveries and cancels the pending calls, because the environment or its bridge is being destroyed.
    /// Call it only on the environment's thread.
    pub(crate) fn close(&self) {
        let closed = mem::take(&mut *self.state());
        if let Some(event_loop) = closed.event_loop {
            event_loop.forget();
        }
        for canceller in closed.pending.values().flatten() {
            canceller.cancel();
        }
    }

    /// Delivers the result of `pending` to the call `id`, converted by `answer`. Call it only on the environment's
    /// thread.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        env: &Env,
        id: i64,
        pending: Pending<T>,
        answer: fn(T) -> Answer,
    ) {
        let link = self.clone();
        let canceller = pending.deliver(move |done| {
            link.push(Delivery::call(id, done.map_or_else(Answer::failed, answer)));
        });
        self.state().add_pending(env, id, Some(canceller));
    }

    /// Works like [`Link::begin`], but fails the call asynchronously if validating its arguments has failed.
    pub(crate) fn begin_checked<T: Send + 'static>(
        &self,
        env: &Env,
        id: i64,
        checked: quorlock::Result<Pending<T>>,
        answer: fn(T) -> Answer,
    ) {
        match checked {
            Ok(pending) => self.begin(env, id, pending, answer),
            Err(error) => self.answer(env, id, Answer::failed(error)),
        }
    }

    /// Queues a result that is already known. It is delivered through the event loop like any other.
    pub(crate) fn answer(&self, env: &Env, id: i64, answer: Answer) {
        self.state().add_pending(env, id, None);
        self.push(Delivery::call(id, answer));
    }

    /// Cancels the call `id`, unless it has already finished.
    pub(crate) fn cancel(&self, id: i64) {
        let canceller = self.state().pending.get(&id).cloned();
        if let Some(Some(canceller)) = canceller {
            canceller.cancel();
        }
    }

    /// Queues `delivery`, and wakes the loop if the queue was empty. Any thread may call this.
    pub(crate) fn push(&self, delivery: Delivery) {
        let mut state = self.state();
        if state.event_loop.is_none() {
            drop(state);
            // Drop it outside the mutex, because dropping a guard calls into the engine.
            drop(delivery);
            return;
        }
        state.ready.push(delivery);
        let event_loop = state.event_loop.clone();
        let event_loop = event_loop.filter(|_| state.ready.len() == 1);
        // Unlock first: the loop may wake immediately, even on this core, and needs the mutex.
        drop(state);
        if let Some(event_loop) = event_loop {
            event_loop.notify();
        }
    }

    /// Reports to the watchdog that the event loop is running.
    pub(crate) fn beat(&self) {
        let pulse = self.state().pulse.clone();
        if let Some(pulse) = pulse {
            pulse.beat();
        }
    }

    /// Removes and returns the queued deliveries. Call it only on the environment's thread.
    pub(crate) fn take(&self, env: &Env) -> Answers {
        let mut state = self.state();
        let ready = mem::take(&mut state.ready);
        let before = state.pending.len();
        let finished: Vec<_> = ready
            .iter()
            .map(|delivery| state.pending.remove(&delivery.id))
            .collect();
        if before > 0 && state.pending.is_empty() {
            state.keep_alive(env, false);
        }
        drop(state);
        drop(finished);
        Answers(ready)
    }

    /// Returns the watchdog of this event loop. The engine uses it to give up locks if the loop is blocked for too
    /// long.
    pub(crate) fn pulse(&self) -> Pulse {
        let weak = self.downgrade();
        let create = || {
            Pulse::new(move || {
                // No listener has id 0. The event only wakes the loop, which then calls `beat`.
                if let Some(link) = weak.upgrade() {
                    link.push(Delivery::news(0, Answer::Nothing));
                }
            })
        };
        self.state().pulse.get_or_insert_with(create).clone()
    }

    /// Registers `client` under `id`, so that it can be closed at exit.
    pub(crate) fn add_client(&self, id: i64, client: Client) {
        self.state().clients.insert(id, client);
    }

    /// Unregisters the client `id`.
    pub(crate) fn forget_client(&self, id: i64) {
        let client = self.state().clients.remove(&id);
        drop(client);
    }

    /// Returns a weak reference to this link.
    pub(crate) fn downgrade(&self) -> WeakLink {
        WeakLink(Arc::downgrade(&self.state))
    }

    /// Unregisters and returns all clients of this environment.
    pub(crate) fn take_clients(&self) -> impl Iterator<Item = Client> + use<> {
        mem::take(&mut self.state().clients).into_values()
    }
}

impl State {
    /// Records the call `id` as pending, and keeps the loop alive if it is the first.
    fn add_pending(&mut self, env: &Env, id: i64, canceller: Option<Canceller>) {
        self.pending.insert(id, canceller);
        if self.pending.len() == 1 {
            self.keep_alive(env, true);
        }
    }

    /// Sets whether the event loop and the dispatcher must stay alive for pending calls.
    fn keep_alive(&self, env: &Env, keep: bool) {
        if let Some(event_loop) = &self.event_loop {
            event_loop.keep_alive(env, keep);
        }
    }
}
