//! The `_async` functions of clients, rates, schedules and elections that do not acquire a lock. Each starts the
//! same engine call as its blocking counterpart, and delivers the result to a completion queue.

use std::ffi::{c_char, c_void};
use std::sync::Arc;

use engine::Inspection;
use engine::{AcquireOptions, ErrorKind, span_from_ms};

use super::completion::Output;
use super::queue::CallResult;
use super::queue_handle::QueueHandle;
use super::submission::submit;
use crate::breaking::{CBreakOptions, break_report_handle};
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client::{ClientHandle, client_of};
use crate::convert::{read_str, read_str_array};
use crate::election::{ElectionHandle, election_of};
use crate::health::health_handle;
use crate::inspection::inspection_handle;
use crate::listing::{list_options, listing_handle};
use crate::once::once;
use crate::options::{AcquireOptionsGiven, optional_span};
use crate::rate::rate;
use crate::run_history::{first_after, run_handle};
use crate::schedule::{ScheduleHandle, schedule_of};
use crate::semaphore::semaphore;
use crate::status::Status;

/// Starts `quorlock_client_close` without blocking.
/// The result is in the completion's `finished` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_client_close_async(
    client: *const ClientHandle,
    limit_ms: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = client_of(client)?;
        let limit = span_from_ms("limit_ms", limit_ms as f64)?;
        call.start(
            || entry.client.start_close(limit),
            |finished| {
                Ok(Output::with(move |completion| {
                    completion.finished = finished;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_client_change_nodes` without blocking.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_change_nodes_async(
    client: *const ClientHandle,
    nodes: *const *const c_char,
    node_count: usize,
    wait_ms: u64,
    canceller: *const CancellerHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let (entry, wait) = (client_of(client)?, optional_span("wait_ms", wait_ms)?);
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let urls = unsafe { read_str_array("nodes", nodes, node_count) }?;
        call.cancellable(Canceller::of(canceller)?)?.start(
            || entry.client.start_change_nodes(urls, wait),
            |_| Ok(Output::Nothing),
        )
    })
}

/// Starts `quorlock_rate_acquire` without blocking.
/// The completion has only a `status`.
///
/// The start is counted when the nodes grant it, so read the completion promptly. Cancelling the
/// call or freeing the queue does not undo a start that is already counted.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rate_acquire_async(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    per_ms: u64,
    wait_ms: u64,
    canceller: *const CancellerHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        let rate = rate(client, name, limit, per_ms)?;
        let wait = optional_span("wait_ms", wait_ms)?;
        call.with_subject("acquire", name)
            .cancellable(Canceller::of(canceller)?)?
            .start(|| rate.start_acquire(wait), |()| Ok(Output::Nothing))
    })
}

/// Starts `quorlock_rate_pause` without blocking.
/// The completion's `done` field is true if a majority of nodes has confirmed the pause.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_rate_pause_async(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    per_ms: u64,
    duration_ms: u64,
    canceller: *const CancellerHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) }?;
        let rate = rate(client, name, limit, per_ms)?;
        let duration = engine::pause_from_ms("duration_ms", duration_ms as f64)?;
        call.with_subject("pause", name)
            .cancellable(Canceller::of(canceller)?)?
            .start(|| rate.start_pause(duration), checked)
    })
}

/// Starts `quorlock_client_health` without blocking.
/// The result is in the completion's `health` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_client_health_async(
    client: *const ClientHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = client_of(client)?;
        call.start(
            || entry.client.start_health(),
            |health| {
                Ok(Output::with(move |completion| {
                    completion.health = health_handle(health)?;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_client_inspect` without blocking.
/// The result is in the completion's `inspection` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_inspect_async(
    client: *const ClientHandle,
    name: *const c_char,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = client_of(client)?;
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let name = unsafe { read_str("name", name) }?;
        call.start(|| entry.client.start_inspect(name), inspected)
    })
}

/// Starts `quorlock_semaphore_inspect` without blocking.
/// The result is in the completion's `inspection` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_semaphore_inspect_async(
    client: *const ClientHandle,
    name: *const c_char,
    limit: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = client_of(client)?;
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let semaphore = unsafe { semaphore(&entry.client, name, limit) }?;
        call.start(|| semaphore.start_inspect(), inspected)
    })
}

/// Starts `quorlock_client_locks` without blocking.
/// The result is in the completion's `listing` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_locks_async(
    client: *const ClientHandle,
    prefix: *const c_char,
    held_over_ms: u64,
    canceller: *const CancellerHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let (entry, options) = (client_of(client)?, list_options(held_over_ms)?);
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let prefix = unsafe { read_str("prefix", prefix) }?;
        call.cancellable(Canceller::of(canceller)?)?.start(
            || entry.client.start_locks(prefix, options),
            |listing| {
                Ok(Output::with(move |completion| {
                    completion.listing = listing_handle(&listing)?;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_client_break_lock` without blocking.
/// The result is in the completion's `report` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_break_lock_async(
    client: *const ClientHandle,
    name: *const c_char,
    reason: *const c_char,
    options: *const CBreakOptions,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = client_of(client)?;
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let name = unsafe { read_str("name", name) }?;
        // SAFETY: as above.
        let (options, canceller) = unsafe { CBreakOptions::read(reason, options) }?;
        call.cancellable(canceller)?.start(
            || entry.client.start_break_lock(name, options),
            |report| {
                Ok(Output::with(move |completion| {
                    completion.report = break_report_handle(&report)?;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_once_is_done` without blocking.
/// The result is in the completion's `done` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_is_done_async(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let once = unsafe { once(client, name, retention_ms) }?;
        call.start(|| once.start_is_done(), checked)
    })
}

/// Starts `quorlock_once_forget` without blocking.
/// The result is in the completion's `done` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_once_forget_async(
    client: *const ClientHandle,
    name: *const c_char,
    retention_ms: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        // SAFETY: the caller guarantees that each pointer is NULL or valid.
        let once = unsafe { once(client, name, retention_ms) }?;
        call.start(|| once.start_forget(AcquireOptions::new()), checked)
    })
}

/// Starts `quorlock_schedule_is_done` without blocking.
/// The result is in the completion's `done` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_schedule_is_done_async(
    schedule: *const ScheduleHandle,
    due_ms: u64,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let firing = schedule_of(schedule)?.firing(due_ms)?;
        call.start(|| firing.start_is_done(), checked)
    })
}

/// Starts `quorlock_schedule_next_unfinished` without blocking.
/// The result is in the completion's `due_ms` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_schedule_next_unfinished_async(
    schedule: *const ScheduleHandle,
    after_ms: u64,
    options: *const AcquireOptionsGiven,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let (entry, find) = (schedule_of(schedule)?, first_after(after_ms)?);
        // SAFETY: the caller guarantees that `options` is NULL or valid.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        call.cancellable(canceller)?.start(
            || entry.schedule.start_unfinished(options),
            |firings| {
                let due_ms = find(firings);
                Ok(Output::with(move |completion| {
                    completion.due_ms = due_ms;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_schedule_last_run` without blocking.
/// The result is in the completion's `run` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_schedule_last_run_async(
    schedule: *const ScheduleHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = schedule_of(schedule)?;
        call.start(
            || entry.schedule.start_last_run(),
            |run| {
                Ok(Output::with(move |completion| {
                    completion.run = run_handle(run)?;
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_election_leader` without blocking.
/// The result is in the completion's `leader` field.
///
/// Completes with `QUORLOCK_NOT_HELD` if the election is freed before the completion is collected.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_election_leader_async(
    election: *const ElectionHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = election_of(election)?;
        // Weak, so that freeing the election still ends the candidacy.
        let owner = Arc::downgrade(&entry);
        call.start(
            || entry.election.start_leader(),
            move |leader| {
                Ok(Output::with(move |completion| {
                    let freed = || CallError::new(ErrorKind::NotHeld, "the election was freed");
                    let owner = owner.upgrade().ok_or_else(freed)?;
                    if let Some(leader) = leader {
                        completion.leader = owner.intern_leader(&leader);
                    }
                    Ok(())
                }))
            },
        )
    })
}

/// Starts `quorlock_election_resign` without blocking.
/// The result is in the completion's `result` field.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_election_resign_async(
    election: *const ElectionHandle,
    queue: *const QueueHandle,
    user_data: *mut c_void,
) -> Status {
    submit(queue, user_data, |call| {
        let entry = election_of(election)?;
        let owner = Arc::clone(&entry);
        call.start(
            || entry.election.start_resign(),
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

fn inspected(inspection: Inspection) -> CallResult {
    Ok(Output::with(move |completion| {
        completion.inspection = inspection_handle(inspection)?;
        Ok(())
    }))
}

/// Wraps the answer of an `_is_done` or `_forget` call as its result.
fn checked(done: bool) -> CallResult {
    Ok(Output::with(move |completion| {
        completion.done = done;
        Ok(())
    }))
}
