//! Tracks `_async` calls from their start until the program collects their results.
//!
//! Dropping a guard or cancelling a call can complete another call of the same queue, so neither is
//! done while the queue's mutex is locked.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use engine::{ErrorKind, Process};

use super::completion::Output;
use super::descriptor::Descriptor;
use crate::call_error::CallError;
use crate::callback::CallbackGate;
use crate::canceller::{ENGINE_CHECK_INTERVAL, Subscription};

pub(super) type CallResult = Result<Output, Box<CallError>>;

/// One call that has not been collected.
pub(super) struct Call {
    /// The address of the caller's `user_data`.
    pub(super) user_data: usize,
    /// The operation and resource, for errors that do not name them.
    pub(super) subject: Option<(&'static str, String)>,
    /// Whether freeing the queue cancels the call. Calls such as release and close run to their end.
    pub(super) is_cancellable: bool,
    pub(super) subscription: Option<Subscription>,
    /// The engine's handle for cancelling the call. `None` until the call has started.
    pub(super) running: Option<engine::Canceller>,
    pub(super) result: Option<CallResult>,
}

impl Call {
    fn is_cancelled(&self) -> bool {
        self.subscription
            .as_ref()
            .is_some_and(Subscription::is_cancelled)
    }

    /// Replaces an acquired lock with an error if the call was cancelled. Returns the lock to drop.
    fn revoke_lock(&mut self) -> Option<CallResult> {
        let has_lock = matches!(self.result, Some(Ok(Output::Lock(..))));
        if has_lock && self.is_cancelled() {
            return self.result.replace(Err(CallError::cancelled()));
        }
        None
    }
}

/// The object behind a `quorlock_queue` handle.
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    on_ready: Option<Box<dyn Fn() + Send + Sync>>,
    gate: CallbackGate,
    process: Process,
}

struct State {
    /// All uncollected calls by ID, and therefore oldest first.
    calls: BTreeMap<u64, Call>,
    /// The ids of the calls that have a result, in order of completion.
    ready: VecDeque<u64>,
    /// Readable while `ready` is not empty. `None` once the queue is closed.
    descriptor: Option<Descriptor>,
}

impl State {
    fn descriptor(&self) -> Result<&Descriptor, Box<CallError>> {
        let freed = || CallError::invalid_argument("queue", "was freed during this call");
        self.descriptor.as_ref().ok_or_else(freed)
    }

    fn pop(&mut self) -> Option<Call> {
        let id = self.ready.pop_front()?;
        if let (true, Some(descriptor)) = (self.ready.is_empty(), &self.descriptor) {
            descriptor.clear();
        }
        self.calls.remove(&id)
    }

    /// Removes a call that can never complete because the program closed the engine's descriptors. Only the
    /// oldest started call is checked, because it is affected whenever any call is.
    fn pop_stranded(&mut self) -> Option<Call> {
        let mut calls = self.calls.iter();
        let (&id, oldest) = calls.find_map(|(id, call)| Some((id, call.running.as_ref()?)))?;
        if !oldest.is_stranded() {
            return None;
        }
        self.calls.remove(&id)
    }
}

impl Queue {
    pub(super) fn new(
        on_ready: Option<Box<dyn Fn() + Send + Sync>>,
    ) -> Result<Self, Box<CallError>> {
        let descriptor = Descriptor::new().map_err(|error| {
            let message = format!("cannot create the queue's descriptor: {error}");
            CallError::new(ErrorKind::Internal, &message)
        })?;
        Ok(Queue {
            state: Mutex::new(State {
                calls: BTreeMap::new(),
                ready: VecDeque::new(),
                descriptor: Some(descriptor),
            }),
            changed: Condvar::new(),
            on_ready,
            gate: CallbackGate::new(),
            process: Process::current(),
        })
    }

    /// Returns true in a forked child, which must not touch the mutex or the descriptor.
    pub(super) fn is_inherited(&self) -> bool {
        self.process != Process::current()
    }

    pub(super) fn descriptor_number(&self) -> Result<i32, Box<CallError>> {
        let number = self.state().descriptor()?.number();
        number.map_err(|reason| CallError::invalid_argument("queue", reason))
    }

    /// Adds a call. Returns false if its canceller is already cancelled.
    pub(super) fn add(&self, id: u64, call: Call) -> Result<bool, Box<CallError>> {
        let mut state = self.state();
        state.descriptor()?;
        let may_start = !call.is_cancelled();
        state.calls.insert(id, call);
        Ok(may_start)
    }

    /// Removes a call that could not be started.
    pub(super) fn remove(&self, id: u64) {
        let call = self.state().calls.remove(&id);
        drop(call);
    }

    /// Stores the engine's handle of a started call. Returns false if the call was cancelled or
    /// removed in the meantime.
    pub(super) fn attach(&self, id: u64, running: &engine::Canceller) -> bool {
        self.state().calls.get_mut(&id).is_some_and(|call| {
            call.running = Some(running.clone());
            !call.is_cancelled()
        })
    }

    /// Stores the result of a call and wakes the program. Drops the result if the queue is closed.
    pub(super) fn complete(&self, id: u64, result: CallResult) {
        let mut state = self.state();
        let Some(call) = state.calls.get_mut(&id) else {
            drop(state);
            drop(result);
            return;
        };
        call.result = Some(result);
        let revoked = call.revoke_lock();
        let was_empty = state.ready.is_empty();
        state.ready.push_back(id);
        if let (true, Some(descriptor)) = (was_empty, &state.descriptor) {
            descriptor.set();
        }
        drop(state);
        drop(revoked);
        self.changed.notify_one();
        if let (true, Some(on_ready)) = (was_empty, &self.on_ready) {
            self.gate.run(on_ready);
        }
    }

    /// Stops a call whose canceller was cancelled, and releases its lock if it already has one.
    pub(super) fn cancel(&self, id: u64) {
        let found = (self.state().calls.get_mut(&id))
            .map(|call| (call.running.clone(), call.revoke_lock()));
        if let Some((Some(running), _)) = &found {
            running.cancel();
        }
    }

    /// Removes the next completed call, waiting until `deadline`. Returns `None` on timeout. The call has
    /// no result if the program closed the engine's descriptors while it ran.
    pub(super) fn next(&self, deadline: Option<Instant>) -> Result<Option<Call>, Box<CallError>> {
        let mut state = self.state();
        loop {
            state.descriptor()?;
            if let Some(mut call) = state.pop().or_else(|| state.pop_stranded()) {
                drop(state);
                drop(call.revoke_lock());
                return Ok(Some(call));
            }
            let left = deadline.map_or(Duration::MAX, |deadline| {
                deadline.saturating_duration_since(Instant::now())
            });
            if left.is_zero() {
                return Ok(None);
            }
            let waited = self
                .changed
                .wait_timeout(state, left.min(ENGINE_CHECK_INTERVAL));
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Cancels the waiting calls, drops all results and closes the descriptor.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.descriptor = None;
        state.ready.clear();
        let calls = std::mem::take(&mut state.calls);
        drop(state);
        self.changed.notify_all();
        // Cancel first, so that the locks released below are not passed to these calls.
        let cancellable = calls.values().filter(|call| call.is_cancellable);
        for running in cancellable.filter_map(|call| call.running.as_ref()) {
            running.cancel();
        }
        drop(calls);
        self.gate.close();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
