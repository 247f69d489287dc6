//! The result of releasing a lock or resigning from an election, in its C form.

use std::ffi::c_char;
use std::sync::OnceLock;

use engine::Released;

use crate::boundary::boundary_or;
use crate::call_error::{CallError, OwnedOutcome};
use crate::last_error::COutcome;
use crate::out_params::EmptyValue;

/// The result of releasing a lock.
///
/// cbindgen:rename-all=QualifiedScreamingSnakeCase
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseResult {
    /// There is no result, because the call failed.
    None = 0,
    /// The lock was released. Either a majority of nodes deleted the key, or the lock passed directly to
    /// the next waiter of the same client (`local_handover`).
    Released = 1,
    /// The lock had already expired on a majority of nodes. A run-once job or an adopted ticket
    /// also gets this result if you close the client before the release. In that case, the job is
    /// not marked as done.
    AlreadyExpired = 2,
    /// Too few nodes responded to confirm the release. The library keeps retrying until they respond or the
    /// TTL has passed. `quorlock_guard_release_outcome` lists these nodes.
    Unknown = 3,
    /// The lock stays held, because it has other guards from `quorlock_guard_reenter`.
    StillHeld = 4,
}

impl EmptyValue for ReleaseResult {
    const EMPTY: Self = ReleaseResult::None;
}

/// The nodes that had not confirmed a release whose result is `Unknown`.
#[derive(Default)]
pub(crate) struct UnconfirmedNodes(OnceLock<Vec<OwnedOutcome>>);

impl UnconfirmedNodes {
    /// Converts the engine's result. If it is `Unknown`, also stores the nodes. Only the first list is
    /// stored, so strings that C has received stay valid.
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

    /// Returns the outcome of one node, or an error if `index` is out of range.
    pub(crate) fn get(&self, index: usize) -> Result<COutcome, Box<CallError>> {
        let outcome = self.0.get().and_then(|nodes| nodes.get(index));
        let out_of_range = || {
            CallError::invalid_argument(
                "index",
                "must be less than the number of unconfirmed nodes",
            )
        };
        Ok(COutcome::of(outcome.ok_or_else(out_of_range)?))
    }
}

/// Returns the stable name of a `quorlock_release_result`: `released`, `already_expired`, `unknown` or
/// `still_held`. Returns `none` for any other value. The string is static and never NULL.
///
/// Threads: you can call this function from any thread.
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
