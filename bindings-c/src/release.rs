//! What became of a release.

use std::ffi::c_char;
use std::sync::OnceLock;

use engine::Released;

use crate::boundary::boundary_or;
use crate::call_error::{CallError, OwnedOutcome};
use crate::last_error::COutcome;
use crate::out_params::EmptyValue;

/// What became of a release.
///
/// cbindgen:rename-all=QualifiedScreamingSnakeCase
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseResult {
    /// Nothing: the call failed.
    None = 0,
    /// It was given back: a majority deleted the key, or the next caller of the same client has the
    /// lock, and no node was asked (`cohort`).
    Released = 1,
    /// The lease was already gone on a majority; there was nothing to give back. Also where the client was
    /// closed before a job said that it is done, or work that came by a ticket: it does not count as done.
    AlreadyExpired = 2,
    /// Too few nodes answered to tell. The engine goes on releasing until they answer or the ttl
    /// has passed; `quorlock_guard_release_outcome` names them.
    Unknown = 3,
    /// Other guards of the lock are left, which was re-entered: it is held until the last is released.
    StillHeld = 4,
}

impl EmptyValue for ReleaseResult {
    const EMPTY: Self = ReleaseResult::None;
}

/// The nodes that an unknown release still has to hear of.
#[derive(Default)]
pub(crate) struct UnconfirmedNodes(OnceLock<Vec<OwnedOutcome>>);

impl UnconfirmedNodes {
    /// The result as C reads it; its nodes are kept.
    pub(crate) fn record(&self, released: &Released) -> ReleaseResult {
        match released {
            Released::Released => ReleaseResult::Released,
            Released::AlreadyExpired => ReleaseResult::AlreadyExpired,
            Released::StillHeld => ReleaseResult::StillHeld,
            Released::Unknown(nodes) => {
                self.0
                    .get_or_init(|| nodes.iter().map(OwnedOutcome::from).collect());
                ReleaseResult::Unknown
            }
        }
    }

    /// One of the nodes, from index 0.
    pub(crate) fn get(&self, index: usize) -> Result<COutcome, Box<CallError>> {
        let outcome = self.0.get().and_then(|nodes| nodes.get(index));
        let out_of_range = || CallError::invalid_argument("index", "is beyond the last outcome");
        Ok(COutcome::of(outcome.ok_or_else(out_of_range)?))
    }
}

/// The result of a release in one stable word: `released`, `already_expired`, `unknown` or
/// `still_held`; `none` for a number that is no result. Never NULL; static.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_release_result_name(result: i32) -> *const c_char {
    let name = boundary_or(c"none", || match result {
        1 => c"released",
        2 => c"already_expired",
        3 => c"unknown",
        4 => c"still_held",
        _ => c"none",
    });
    name.as_ptr()
}
