//! The `_async` functions of a guard, the handle that represents a held lock. Each starts an engine
//! call and delivers the result to a completion queue.

use std::ffi::c_void;
use std::sync::Arc;

use engine::{AcquireOptions, Client, ErrorKind, Ticket};

use super::completion::Output;
use super::queue_handle::QueueHandle;
use super::submission::{Reply, submit};
use crate::call_error::CallError;
use crate::guard::{GuardHandle, guard_of, owned_guard_of};
use crate::loss::Loss;
use crate::options::AcquireOptionsGiven;
use crate::options::optional_span;
use crate::status::Status;
use crate::ticket::{TicketHandle, start_detach, ticket_handle};

/// Starts `quorlock_guard_release` without blocking.
/// The result is in the completion's `result` field.
///
/// You may free the guard as soon as this returns.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_release_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = owned_guard_of(guard)?;
        let owner = Arc::clone(&entry);
        call.start(
            || entry.guard.start_release(),
            move |released| {
                let result = owner.unconfirmed.record(&released);
                Ok(Output::with(move |completion| {
                    completion.result = result;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_guard_complete` without blocking.
///
/// You may free the guard as soon as this returns.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_complete_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = owned_guard_of(guard)?;
        call.start(|| entry.guard.start_complete(), |()| Ok(Output::Nothing))
    })
}

/// Starts `quorlock_guard_abandon` without blocking.
///
/// You may free the guard as soon as this returns.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_abandon_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = owned_guard_of(guard)?;
        call.start(|| entry.guard.start_abandon(), |()| Ok(Output::Nothing))
    })
}

/// Starts `quorlock_guard_extend` without blocking.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_extend_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = guard_of(guard)?;
        call.start(|| entry.guard.start_extend(), |()| Ok(Output::Nothing))
    })
}

/// Starts `quorlock_guard_downgrade` without blocking.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_downgrade_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = guard_of(guard)?;
        call.start(|| entry.guard.start_downgrade(), |()| Ok(Output::Nothing))
    })
}

/// Starts `quorlock_guard_upgrade` without blocking.
///
/// An upgrade that succeeded before it was cancelled completes with `QUORLOCK_OK`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_upgrade_async(
    guard: *const GuardHandle,
    options: *const AcquireOptionsGiven,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = guard_of(guard)?;
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        call.cancellable(canceller)?.start(
            || entry.guard.start_upgrade(options),
            |()| Ok(Output::Nothing),
        )
    })
}

/// Starts `quorlock_guard_detach` without blocking.
/// The result is in the completion's `ticket` field.
///
/// You may free the guard as soon as this returns.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_detach_async(
    guard: *const GuardHandle,
    ttl_ms: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let (entry, ttl) = (guard_of(guard)?, optional_span("detach.ttl_ms", ttl_ms)?);
        // Keeps the lock until the call ends, even if the program frees the guard.
        let owner = Arc::clone(&entry);
        call.start(
            || start_detach(&entry.guard, ttl),
            move |ticket| {
                let uncollected = UncollectedTicket {
                    ticket,
                    client: owner.client.clone(),
                };
                Ok(Output::with(move |completion| {
                    completion.ticket = uncollected.collect()?;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_guard_wait_lost` without blocking.
/// The result is in the completion's `loss` field.
///
/// It has no timeout. It completes when the lock is lost, or with `QUORLOCK_NOT_HELD` when the guard
/// is released, handed over or freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_guard_wait_lost_async(
    guard: *const GuardHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = guard_of(guard)?;
        let reply = LossReply(Some(call.defer()?));
        entry
            .guard
            .on_lost(move |loss| reply.send(Loss::of(Some(loss))));
        Ok(())
    })
}

/// A ticket in an uncollected completion. If the program never receives the ticket, `Drop` releases its
/// lock by adopting the ticket and dropping the guard.
struct UncollectedTicket {
    ticket: Ticket,
    /// `None` once the ticket is collected.
    client: Option<Client>,
}

impl UncollectedTicket {
    fn collect(mut self) -> Result<*mut TicketHandle, Box<CallError>> {
        let handle = ticket_handle(self.ticket.clone())?;
        self.client = None;
        Ok(handle)
    }
}

impl Drop for UncollectedTicket {
    fn drop(&mut self) {
        if let Some(client) = &self.client {
            let adopting = client.start_adopt(&self.ticket, &AcquireOptions::new());
            adopting.deliver(drop);
        }
    }
}

/// The pending completion of `quorlock_guard_wait_lost_async`. If the guard ends without a loss, the
/// engine drops this value, and `Drop` completes the call with `QUORLOCK_NOT_HELD`.
struct LossReply(Option<Reply>);

impl LossReply {
    fn send(mut self, loss: Loss) {
        if let Some(reply) = self.0.take() {
            reply.send(Ok(Output::with(move |completion| {
                completion.loss = loss;
                Ok(())
            })));
        }
    }
}

impl Drop for LossReply {
    fn drop(&mut self) {
        if let Some(reply) = self.0.take() {
            let message = "the lock was already released, or detached as a ticket";
            reply.send(Err(CallError::new(ErrorKind::NotHeld, message)));
        }
    }
}
