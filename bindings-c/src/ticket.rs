//! The C functions that pass a held lock to another process.
//!
//! The holder sends a ticket as a string, usually with a job (see `publish.rs`). The worker decodes the
//! ticket and adopts the lock. The lock stays held on the nodes throughout.

use std::ffi::{CString, c_char};
use std::sync::Arc;
use std::time::Duration;

use engine::{FencingToken, Guard, Pending, Ticket};

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::convert::{millis, read_str};
use crate::guard::{GuardHandle, guard_handle, guard_of};
use crate::handle::{Live, Table};
use crate::options::AcquireOptionsGiven;
use crate::options::optional_span;
use crate::out_params::{Out, OutStruct};
use crate::status::Status;
use crate::versioned::Versioned;
use crate::wait::{wait, wait_or_cancel};

/// A ticket, which lets another process take over a held lock. Create it with `quorlock_guard_detach`
/// or `quorlock_ticket_decode`, and redeem it with `quorlock_client_adopt`.
///
/// Treat the encoded ticket like a password: any client that has it can take over the lock.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct TicketHandle {
    _opaque: [u8; 0],
}

/// The properties of a ticket, from `quorlock_ticket_read`. Initialize it with
/// `QUORLOCK_TICKET_INFO_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct TicketInfo {
    /// `sizeof(quorlock_ticket_info)`.
    pub size: usize,
    /// The ticket's ID. It is safe to log, and is the same for every delivery of the ticket.
    pub id: *const c_char,
    /// The name of the lock.
    pub resource: *const c_char,
    /// How long the ticket can wait to be adopted, in milliseconds, counted from its creation.
    pub ttl_ms: u64,
    /// The fencing token that the lock had when the ticket was created, or 0 if the lock had no
    /// token.
    pub fencing_token: u64,
}

// SAFETY: `repr(C)`, `size` is first, and all fields are integers or pointers.
unsafe impl Versioned for TicketInfo {
    const LAST_REQUIRED_OFFSET: usize = std::mem::offset_of!(Self, fencing_token);
}

static TICKETS: Table<TicketEntry> = Table::new(4);

/// The object behind a [`TicketHandle`]. It also owns the strings that the ticket's functions return.
pub(crate) struct TicketEntry {
    pub(crate) ticket: Ticket,
    id: CString,
    resource: CString,
    text: CString,
}

/// Stores a ticket and returns a new handle for it.
pub(crate) fn ticket_handle(ticket: Ticket) -> Result<*mut TicketHandle, Box<CallError>> {
    TICKETS.insert(TicketEntry {
        id: to_c_string(ticket.id()),
        resource: to_c_string(ticket.resource()),
        text: to_c_string(&ticket.encode()),
        ticket,
    })
}

/// Looks up a ticket. Returns an error if the handle is NULL or invalid.
pub(crate) fn ticket_of(
    handle: *const TicketHandle,
) -> Result<Arc<Live<TicketEntry>>, Box<CallError>> {
    TICKETS.get("ticket", handle)
}

/// Hands the lock over by turning it into a ticket that another process can pass to
/// `quorlock_client_adopt`. The guard no longer holds the lock afterwards, but the lock stays
/// reserved on the nodes for the ticket. Blocks for up to `node_timeout_ms`.
///
/// To send the ticket with a job, use `quorlock_mutex_publish` or `quorlock_guard_publish` instead. If
/// the process dies between a detach and the send, no job exists, but the lock stays held for `ttl_ms`.
///
/// The ticket is valid for `ttl_ms` from now (10 ms to 24 hours), and is not renewed until it is
/// adopted. Pass `QUORLOCK_UNSET` for 10 minutes, or the lock's TTL if that is longer. This function
/// uses `ttl_ms` exactly, even if it is shorter than the lock's TTL. The other languages and the
/// command-line tool use the longer of the two.
///
/// ```c
/// quorlock_ticket *ticket;
/// const char *text;
/// if (quorlock_guard_detach(guard, 60000, &ticket) == QUORLOCK_OK) {
///     quorlock_ticket_encode(ticket, &text);
///     // Pass text to the other process.
///     quorlock_ticket_free(ticket);
/// }
/// quorlock_guard_free(guard);
/// ```
///
/// Errors:
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes confirmed in time. The guard still holds the lock.
/// - `QUORLOCK_INVALID_ARGUMENT`: `ttl_ms` is out of range, or the lock was re-entered or belongs to a
///   run-once job or an election.
/// - The errors of `quorlock_guard_check`.
///
/// Ownership: free the ticket with `quorlock_ticket_free`. You must still free the guard with
/// `quorlock_guard_free`. Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_detach(
    guard: *const GuardHandle,
    ttl_ms: u64,
    ticket_out: *mut *mut TicketHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("ticket_out", ticket_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        let ttl = optional_span("detach.ttl_ms", ttl_ms)?;
        out.set(ticket_handle(wait(|| start_detach(&entry.guard, ttl))?)?);
        Ok(())
    })
}

/// Starts a detach whose ticket is valid for exactly `ttl`, or for the engine's default.
pub(crate) fn start_detach(guard: &Guard, ttl: Option<Duration>) -> Pending<Ticket> {
    match ttl {
        None => guard.start_detach(None),
        Some(ttl) => guard.start_detach_exactly(ttl),
    }
}

/// Parses a ticket that was encoded by any Quorlock binding. Does no I/O.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` if `text` is not a valid ticket. The error message does not
/// contain `text`.
///
/// Ownership: free the ticket with `quorlock_ticket_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_decode(
    text: *const c_char,
    ticket_out: *mut *mut TicketHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("ticket_out", ticket_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let ticket = Ticket::decode(unsafe { read_str("ticket", text) }?)?;
        out.set(ticket_handle(ticket)?);
        Ok(())
    })
}

/// Gets the ticket as a string to send with a job. The string is printable ASCII without spaces or
/// quotes. Does no I/O.
///
/// Ownership: the string is valid until the ticket is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_encode(
    ticket: *const TicketHandle,
    text_out: *mut *const c_char,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("text_out", text_out) };
    boundary(out, |out| {
        out.set(ticket_of(ticket)?.text.as_ptr());
        Ok(())
    })
}

/// Reads the properties of a ticket. Does no I/O.
///
/// Ownership: the strings are valid until the ticket is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_read(
    ticket: *const TicketHandle,
    info_out: *mut TicketInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        let entry = ticket_of(ticket)?;
        out.set(TicketInfo {
            size: size_of::<TicketInfo>(),
            id: entry.id.as_ptr(),
            resource: entry.resource.as_ptr(),
            ttl_ms: millis(entry.ticket.ttl()),
            fencing_token: entry.ticket.fencing_token().map_or(0, FencingToken::get),
        });
        Ok(())
    })
}

/// Takes over the lock that `ticket` represents, and creates a guard for it. Blocks until the nodes
/// reply. If several callers adopt the same ticket, at most one succeeds.
///
/// For a job from a queue, use `quorlock_client_handle`, which also ends the job and reports whether to
/// acknowledge its message.
///
/// The guard has a new, larger fencing token and is renewed like any other lock. It uses `ttl_ms` from
/// `options`, or else the client's TTL. `options` may be NULL.
///
/// For a ticket from `quorlock_once_publish`, completing the guard records the run-once job
/// as done. If that job is already done, the call fails with the ticket state `spent`.
///
/// ```c
/// quorlock_ticket *ticket;
/// quorlock_guard *guard;
/// if (quorlock_ticket_decode(text, &ticket) == QUORLOCK_OK &&
///     quorlock_client_adopt(client, ticket, NULL, &guard) == QUORLOCK_OK) {
///     // Do the work.
///     quorlock_guard_complete(guard);
///     quorlock_guard_free(guard);
/// }
/// quorlock_ticket_free(ticket);
/// ```
///
/// Errors:
/// - `QUORLOCK_NOT_HELD`: the ticket's job is done, another worker has adopted the ticket, or the
///   ticket has expired. See `ticket_state` in `quorlock_error`.
/// - `QUORLOCK_CONTENDED`: several callers adopted concurrently, and none won a majority in time.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: too few nodes responded.
/// - `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Ownership: free the guard with `quorlock_guard_free`. You must still free the ticket. Threads:
/// you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_adopt(
    client: *const ClientHandle,
    ticket: *const TicketHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let entry = ticket_of(ticket)?;
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        let guard = wait_or_cancel(canceller, || client.start_adopt(&entry.ticket, &options))?;
        out.set(guard_handle(guard, Some(client))?);
        Ok(())
    })
}

/// Frees a ticket without affecting its lock. Does nothing if `ticket` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_ticket_free(ticket: *mut TicketHandle) -> Status {
    boundary((), |()| TICKETS.remove("ticket", ticket).map(drop))
}
