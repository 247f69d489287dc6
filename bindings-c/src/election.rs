//! Leaders: candidates that campaign in the background and lead for as long as they live.

use std::collections::HashSet;
use std::ffi::{CString, c_char};
use std::ptr;
use std::sync::{Arc, Mutex, PoisonError};

use engine::{FencingToken, Process};

use crate::boundary::{boundary, boundary_or};
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client::{ClientHandle, client_of};
use crate::convert::{read_str, to_c_string};
use crate::guard::{GuardHandle, guard_handle};
use crate::handle::{Live, Table};
use crate::last_error::COutcome;
use crate::options::AcquireOptionsGiven;
use crate::options::optional_span;
use crate::out_params::{Out, OutStruct};
use crate::release::{ReleaseResult, UnconfirmedNodes};
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// A candidate for the leadership of one name. It campaigns in the background from when it is made
/// until it is resigned, freed or its client is closed, and campaigns again where the lead was lost.
///
/// Threads: may be used by any number of threads at once. Fork: in a child it does not lead, and its
/// functions return `QUORLOCK_FORKED`; nothing there campaigns or resigns for the parent.
pub struct ElectionHandle {
    _opaque: [u8; 0],
}

static ELECTIONS: Table<ElectionEntry> = Table::new(7);

pub(crate) struct ElectionEntry {
    pub(crate) election: engine::Election,
    process: Process,
    /// Every leader that was told of: C may still read it.
    leaders: Mutex<HashSet<CString>>,
    pub(crate) unconfirmed: UnconfirmedNodes,
}

pub(crate) fn election_of(
    handle: *const ElectionHandle,
) -> Result<Arc<Live<ElectionEntry>>, Box<CallError>> {
    let entry = ELECTIONS.get("election", handle)?;
    if entry.process != Process::current() {
        return Err(CallError::forked());
    }
    Ok(entry)
}

/// Campaigns for the leadership of `name` from now on, in the background: the candidate waits in the
/// queue of the mutex of that name and holds it for as long as it lives. Nothing here waits.
///
/// The client's limits on hold time and renewals do not end a leadership. Of the options `ttl_ms` says
/// how soon the others take over from a leader that died, and `hold_max_ms` how long one tenure may
/// last, where leaders are to take turns; `wait_ms` and `permits` are refused.
///
/// `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`. Ownership: free the election with
/// `quorlock_election_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_elect(
    client: *const ClientHandle,
    name: *const c_char,
    options: *const AcquireOptionsGiven,
    election_out: *mut *mut ElectionHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("election_out", election_out) };
    boundary(out, |out| {
        let entry = client_of(client)?;
        // SAFETY: the caller's promises: NULL or a string, NULL or a struct of the size it says.
        let (name, options) = unsafe {
            (
                read_str("name", name)?,
                AcquireOptionsGiven::read(options)?.0,
            )
        };
        out.set(ELECTIONS.insert(ElectionEntry {
            election: entry.client.elect(name, options)?,
            process: Process::current(),
            leaders: Mutex::default(),
            unconfirmed: UnconfirmedNodes::default(),
        })?);
        Ok(())
    })
}

/// Waits until this candidate leads, for `within_ms` at most or, with `QUORLOCK_UNSET`, for as long as
/// it takes, and gives a guard of the tenure. `canceller` gives the call up and may be NULL.
///
/// The guard tells whether the tenure lasts, has its fencing token, and hears of its end
/// (`quorlock_guard_on_lost`). Releasing or freeing it does not end the tenure, and it cannot be handed
/// over. Called again in the same tenure, this gives one more guard of it.
///
/// `QUORLOCK_TIMEOUT`, `QUORLOCK_CANCELLED`, `QUORLOCK_NOT_HELD` once it was resigned or freed,
/// `QUORLOCK_CLOSED`, `QUORLOCK_FORKED`. Servers out of reach are no error here: the candidate goes on,
/// and `quorlock_election_trouble` tells. Ownership: free the guard with `quorlock_guard_free`.
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_wait_until_leader(
    election: *const ElectionHandle,
    within_ms: u64,
    canceller: *const CancellerHandle,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("guard_out", guard_out) };
    boundary(out, |out| {
        let entry = election_of(election)?;
        let within = optional_span("won.limit_ms", within_ms)?;
        let canceller = Canceller::of(canceller)?;
        // Moved in: an election that is freed meanwhile must not live on because of this.
        let guard = wait_or_cancel(canceller, move || {
            entry.election.start_wait_until_leader(within)
        })?;
        out.set(guard_handle(guard, None)?);
        Ok(())
    })
}

/// The older name of `quorlock_election_wait_until_leader`.
///
/// Ownership: free the guard with `quorlock_guard_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_won(
    election: *const ElectionHandle,
    within_ms: u64,
    canceller: *const CancellerHandle,
    guard_out: *mut *mut GuardHandle,
) -> Status {
    // SAFETY: the caller's promises, handed on.
    unsafe { quorlock_election_wait_until_leader(election, within_ms, canceller, guard_out) }
}

/// True where this candidate leads at this moment: ask before each step that only a leader may do.
/// Local, no I/O, and true also right after the process was paused. False for a handle that is not
/// live, and in a forked child. Leaves the last error alone.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_election_is_leader(election: *const ElectionHandle) -> bool {
    boundary_or(false, || {
        ELECTIONS
            .get("election", election)
            .is_ok_and(|entry| entry.election.is_leader())
    })
}

/// The fencing token of the present tenure, larger than that of every earlier one. 0 where this
/// candidate does not lead, where fencing is off or a majority of the nodes cannot count. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_fencing_token(
    election: *const ElectionHandle,
    token_out: *mut u64,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("token_out", token_out) };
    boundary(out, |out| {
        let token = election_of(election)?.election.fencing_token();
        out.set(token.map_or(0, FencingToken::get));
        Ok(())
    })
}

/// Who leads, as it labelled itself (`host/pid/language/text`); NULL where nobody does. Asks the nodes
/// and waits for their answers; the answer is one about the past. The text lives until the election is
/// freed.
///
/// `QUORLOCK_QUORUM_UNAVAILABLE` where too few nodes answered, `QUORLOCK_CLOSED`, `QUORLOCK_FORKED`.
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_leader(
    election: *const ElectionHandle,
    leader_out: *mut *const c_char,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("leader_out", leader_out) };
    boundary(out, |out| {
        let entry = election_of(election)?;
        if let Some(leader) = wait(|| entry.election.start_leader())? {
            out.set(entry.intern_leader(&leader));
        }
        Ok(())
    })
}

impl ElectionEntry {
    /// The text, which lives as long as this does.
    pub(crate) fn intern_leader(&self, leader: &str) -> *const c_char {
        let leader = to_c_string(leader);
        let mut leaders = self.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        if !leaders.contains(&leader) {
            leaders.insert(leader.clone());
        }
        leaders
            .get(&leader)
            .map_or(ptr::null(), |leader| leader.as_ptr())
    }
}

/// `QUORLOCK_OK` where nothing keeps this candidate from being elected but others who lead; else the
/// reason why its last attempt failed, such as `QUORLOCK_QUORUM_UNAVAILABLE`, with what each node said
/// in the thread's last error. The candidate goes on by itself. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_election_trouble(election: *const ElectionHandle) -> Status {
    boundary((), |()| match election_of(election)?.election.trouble() {
        None => Ok(()),
        Some(trouble) => Err(trouble.into()),
    })
}

/// Stops being a candidate, and hands over at once where this one leads: the tenure's guards are lost
/// with `QUORLOCK_LOSS_RESIGNED`. It may be called again. Waits for one node timeout at most.
/// `result_out` (may be NULL) is `QUORLOCK_RELEASE_RESULT_ALREADY_EXPIRED` where there was nothing to
/// give back.
///
/// `QUORLOCK_FORKED`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_resign(
    election: *const ElectionHandle,
    result_out: *mut ReleaseResult,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::optional("result_out", result_out) };
    boundary(out, |out| {
        let entry = election_of(election)?;
        let released = wait(|| entry.election.start_resign())?;
        out.set(entry.unconfirmed.record(&released));
        Ok(())
    })
}

/// The nodes that a resignation of unknown result still has to reach, one by one from index 0.
/// `QUORLOCK_INVALID_ARGUMENT` beyond the last. The texts live until the election is freed. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_election_resign_outcome(
    election: *const ElectionHandle,
    index: usize,
    outcome_out: *mut COutcome,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("outcome_out", outcome_out) };
    boundary(out, |out| {
        out.set(election_of(election)?.unconfirmed.get(index)?);
        Ok(())
    })
}

/// Frees an election; a candidate that leads hands over in the background. NULL is fine. In a forked
/// child it frees nothing of the parent's.
///
/// Threads: any; calls of other threads that wait for its lead end with `QUORLOCK_NOT_HELD`.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_election_free(election: *mut ElectionHandle) -> Status {
    boundary((), |()| ELECTIONS.remove("election", election).map(drop))
}
