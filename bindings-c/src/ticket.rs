//! Tickets: the right to a lock, as text that travels inside a job.

use std::ffi::{CString, c_char};
use std::sync::Arc;
use std::time::Duration;

use engine::{FencingToken, Guard, Pending, Ticket};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::convert::{millis, read_str, to_c_string};
use crate::guard::{GuardHandle, guard_handle, guard_of};
use crate::handle::{Live, Table};
use crate::options::AcquireOptionsGiven;
use crate::options::optional_span;
use crate::out_params::{Out, OutStruct};
use crate::status::Status;
use crate::versioned::Versioned;
use crate::wait::{wait, wait_or_cancel};

/// The right to take over one held lock. Its text is a secret like the lock itself.
///
/// Threads: may be used by any number of threads at once. Fork: good in a child too.
pub struct TicketHandle {
    _opaque: [u8; 0],
}

/// What a ticket says of itself. Set `size` with `QUORLOCK_TICKET_INFO_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct TicketInfo {
    /// `sizeof(quorlock_ticket_info)`.
    pub size: usize,
    /// The hand-over's id: safe to log, the same for every delivery of the ticket.
    pub id: *const c_char,
    /// The resource it is for.
    pub resource: *const c_char,
    /// How long it is good for, from when it was made, until somebody adopts it.
    pub ttl_ms: u64,
    /// The fencing token of the lease that was handed over; 0 where it had none.
    pub fencing_token: u64,
}

// SAFETY: `repr(C)`, `size` first, integers and pointers.
unsafe impl Versioned for TicketInfo {
    const SIZE_MIN: usize = size_of::<Self>();
}

static TICKETS: Table<TicketEntry> = Table::new(4);

pub(crate) struct TicketEntry {
    pub(crate) ticket: Ticket,
    id: CString,
    resource: CString,
    text: CString,
}

/// A handle for a ticket.
pub(crate) fn ticket_handle(ticket: Ticket) -> Result<*mut TicketHandle, Box<CallError>> {
    TICKETS.insert(TicketEntry {
        id: to_c_string(ticket.id()),
        resource: to_c_string(ticket.resource()),
        text: to_c_string(&ticket.encode()),
        ticket,
    })
}

pub(crate) fn ticket_of(
    handle: *const TicketHandle,
) -> Result<Arc<Live<TicketEntry>>, Box<CallError>> {
    TICKETS.get("ticket", handle)
}

/// Hands the lock over: the guard ends here, and whoever adopts the ticket goes on with the lock.
/// The ticket is good for `ttl_ms` from now (10 ms to 24 h) and no longer, even where the lease's own
/// ttl is longer; with `QUORLOCK_UNSET` for the lease's own ttl. (Other languages and the command
/// never make it shorter than that.) Nothing renews it until it is adopted. Waits for one node
/// timeout at most.
///
/// `QUORLOCK_LEASE_LOST`, `QUORLOCK_NOT_HELD`, `QUORLOCK_QUORUM_UNAVAILABLE` (the guard still holds
/// the lock), `QUORLOCK_FORKED`. Ownership: free the ticket with `quorlock_ticket_free`, and the
/// guard with `quorlock_guard_free` as always. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_guard_detach(
    guard: *const GuardHandle,
    ttl_ms: u64,
    ticket_out: *mut *mut TicketHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("ticket_out", ticket_out) };
    boundary(out, |out| {
        let entry = guard_of(guard)?;
        let ttl = optional_span("detach.ttl_ms", ttl_ms)?;
        out.set(ticket_handle(wait(|| start_detach(&entry.guard, ttl))?)?);
        Ok(())
    })
}

/// Starts a detach whose ticket is valid for exactly `ttl`, or for the lease's TTL by default.
pub(crate) fn start_detach(guard: &Guard, ttl: Option<Duration>) -> Pending<Ticket> {
    match ttl {
        None => guard.start_detach(None),
        Some(ttl) => guard.start_detach_exactly(ttl),
    }
}

/// Reads a ticket's text, as any language made it. No I/O.
///
/// `QUORLOCK_INVALID_ARGUMENT` says what is wrong with the text without repeating it. Ownership:
/// free the ticket with `quorlock_ticket_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_decode(
    text: *const c_char,
    ticket_out: *mut *mut TicketHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("ticket_out", ticket_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promise: NULL or a string.
        let ticket = Ticket::decode(unsafe { read_str("ticket", text) }?)?;
        out.set(ticket_handle(ticket)?);
        Ok(())
    })
}

/// The ticket as printable ASCII without spaces or quotes, for a job's data. The text lives until
/// the ticket is freed. No I/O.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_encode(
    ticket: *const TicketHandle,
    text_out: *mut *const c_char,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("text_out", text_out) };
    boundary(out, |out| {
        out.set(ticket_of(ticket)?.text.as_ptr());
        Ok(())
    })
}

/// What the ticket says of itself. The texts live until the ticket is freed. No I/O.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_ticket_read(
    ticket: *const TicketHandle,
    info_out: *mut TicketInfo,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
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

/// Takes over the lock that a ticket stands for. Exactly one of all who try wins; renewal and a
/// new, larger fencing token begin with it. The ticket's ttl was how long the lock may wait for this
/// call; from now on it is the client's, unless the options set one. Waits.
///
/// `QUORLOCK_NOT_HELD` where the ticket is used up, in use, or has run out (`ticket_state` of the last
/// error tells which), `QUORLOCK_QUORUM_UNAVAILABLE`, `QUORLOCK_CONTENDED` (several adopters at once,
/// none won in time), `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`. Ownership: free the guard with
/// `quorlock_guard_free`; the ticket stays yours. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_adopt(
    client: *const ClientHandle,
    ticket: *const TicketHandle,
    options: *const AcquireOptionsGiven,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let entry = ticket_of(ticket)?;
        // SAFETY: the caller's promise: NULL or a struct of the size it says.
        let (options, canceller) = unsafe { AcquireOptionsGiven::read(options) }?;
        let guard = wait_or_cancel(canceller, || client.start_adopt(&entry.ticket, &options))?;
        out.set(guard_handle(guard, Some(client))?);
        Ok(())
    })
}

/// Frees a ticket; the lock it stands for is not touched. NULL is fine.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_ticket_free(ticket: *mut TicketHandle) -> Status {
    boundary((), |()| TICKETS.remove("ticket", ticket).map(drop))
}
