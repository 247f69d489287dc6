//! The C functions that create, poll and free a completion queue, which receives the results of
//! `_async` calls.

use std::ffi::c_void;
use std::ptr;
use std::sync::Arc;
use std::time::Instant;

use engine::ErrorKind;

use super::completion::Completion;
use super::queue::{Call, Queue};
use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::handle::{Live, Table};
use crate::options::optional_span;
use crate::out_params::{Out, OutStruct};
use crate::status::Status;

/// A queue that receives the completions of `_async` calls. Any number of calls and clients can share
/// it.
///
/// Threads: any number of threads may use it concurrently. Fork: in the child, its functions return
/// `QUORLOCK_FORKED`.
pub struct QueueHandle {
    _opaque: [u8; 0],
}

/// The type of `on_ready`, which the library calls when it adds a completion to an empty queue.
///
/// It runs on the library's thread or inside a Quorlock call. It should only wake your event loop, for
/// example with `uv_async_send`. It must not block, throw, `longjmp` or call any Quorlock function.
pub type ReadyCallback = Option<unsafe extern "C" fn(user_data: *mut c_void)>;

static QUEUES: Table<Queue> = Table::new(8);

pub(super) fn queue_of(handle: *const QueueHandle) -> Result<Arc<Live<Queue>>, Box<CallError>> {
    let queue = QUEUES.get("queue", handle)?;
    if queue.is_inherited() {
        return Err(CallError::forked());
    }
    Ok(queue)
}

/// Creates a completion queue. It starts no thread.
///
/// Pass NULL as `on_ready` if you poll `quorlock_queue_fd` or wait in `quorlock_queue_next`. Otherwise
/// `on_ready` is called with `user_data`, which must stay valid until `quorlock_queue_free` returns.
///
/// Ownership: free the queue with `quorlock_queue_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_queue_new(
    on_ready: ReadyCallback,
    user_data: *mut c_void,
    queue_out: *mut *mut QueueHandle,
) -> Status {
    // SAFETY: the caller guarantees that it is NULL or valid for writing.
    let out = unsafe { Out::new("queue_out", queue_out) };
    boundary(out, |out| {
        let address = user_data.expose_provenance();
        let on_ready = on_ready.map(|function| -> Box<dyn Fn() + Send + Sync> {
            // SAFETY: the function and its data are valid until the queue is freed, which waits
            // for a running callback and prevents further ones.
            Box::new(move || unsafe { function(ptr::with_exposed_provenance_mut(address)) })
        });
        out.set(QUEUES.insert(Queue::new(on_ready)?)?);
        Ok(())
    })
}

/// Returns a file descriptor that is readable while the queue has completions. Watch it with `poll`,
/// epoll, kqueue or `uv_poll_t`. Do not read, write or close it, and stop watching it before you free
/// the queue.
///
/// Returns -1 and sets the last error on failure. On Windows it always fails: use `on_ready` there.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_queue_fd(queue: *const QueueHandle) -> i32 {
    let mut number = -1;
    boundary((), |()| {
        number = queue_of(queue)?.descriptor_number()?;
        Ok(())
    });
    number
}

/// Removes the oldest completion from the queue. Returns `QUORLOCK_TIMEOUT` if none arrives within
/// `wait_ms`. With 0 it never blocks, and with `QUORLOCK_UNSET` it waits without a limit. After each
/// wake-up of your event loop, call it with 0 until it no longer returns `QUORLOCK_OK`.
///
/// `QUORLOCK_OK` only means that a completion was returned. The result of the call is the completion's
/// `status`. If that is an error, it also becomes this thread's last error.
///
/// If the completion contains a guard, that guard holds its lock. If the lock was lost while the
/// completion was in the queue, `status` is `QUORLOCK_LEASE_LOST`, or `QUORLOCK_CLOSED` if the
/// client was closed.
///
/// Ownership: free the handles in the completion. Threads: you can call this function from any
/// thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_queue_next(
    queue: *const QueueHandle,
    wait_ms: u64,
    completion_out: *mut Completion,
) -> Status {
    // SAFETY: the caller guarantees that it is NULL or a struct of the size it states.
    let out = unsafe { OutStruct::new("completion_out", completion_out) };
    boundary(out, |out| {
        let queue = queue_of(queue)?;
        if wait_ms != 0 {
            ensure_may_block()?;
        }
        let wait = optional_span("wait_ms", wait_ms)?;
        let deadline = wait.and_then(|wait| Instant::now().checked_add(wait));
        let empty = || {
            CallError::new(
                ErrorKind::Timeout,
                "no call on this queue completed within wait_ms",
            )
        };
        out.set(collect(queue.next(deadline)?.ok_or_else(empty)?));
        Ok(())
    })
}

/// Converts a finished call to its completion. An error also becomes this thread's last error.
fn collect(call: Call) -> Completion {
    let mut completion = Completion::new(ptr::with_exposed_provenance_mut(call.user_data));
    let result = call.result.unwrap_or_else(|| {
        let message = "the program closed the library's descriptors during this call";
        Err(CallError::new(ErrorKind::Forked, message))
    });
    if let Err(error) = result.and_then(|output| output.write(&mut completion)) {
        completion.status = match &call.subject {
            Some((operation, resource)) => error.with_subject(operation, resource).set_last(),
            None => error.set_last(),
        };
    }
    completion
}

/// Frees a queue and closes its descriptor. Does nothing if `queue` is NULL.
///
/// Calls that accept a canceller are cancelled. Other calls, such as a release, finish in the
/// background. Completions that you have not read are discarded, and their locks are released. If a
/// discarded completion contains a ticket, the ticket's lock is released too. However, if the
/// client is closed first, the ticket's lock stays held until the ticket expires.
///
/// When this returns, `on_ready` is not running and is not called again, unless this is called
/// inside a callback. In a forked child it does not affect the parent's calls. Threads: you can
/// call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_queue_free(queue: *mut QueueHandle) -> Status {
    boundary((), |()| {
        match QUEUES.remove("queue", queue)? {
            Some(queue) if queue.is_inherited() => std::mem::forget(queue),
            Some(queue) => queue.close(),
            None => {}
        }
        Ok(())
    })
}
