//! What one call may set apart from its client.

use std::mem::offset_of;
use std::ptr;
use std::sync::Arc;

use engine::{AcquireOptions, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client_options::{HOLD, UNSET, UNSET_FLAG, by_one_name, count, flag_given};
use crate::handle::Live;
use crate::status::Status;
use crate::versioned::{Versioned, initialize, read_options};
use crate::zeroed::reject_zeroed;

/// What one call that takes a lock sets apart from the client's options. Start from
/// `QUORLOCK_ACQUIRE_OPTIONS_INIT`; NULL means the same as that.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct AcquireOptionsGiven {
    /// `sizeof(quorlock_acquire_options)`, set by the `_INIT` macro.
    pub size: usize,
    /// How long the lease lives without renewal: 10 ms to 24 h.
    pub ttl_ms: u64,
    /// How long to wait for the lock at most; 0 means one try.
    pub wait_ms: u64,
    /// The older name of `hold_max_ms`.
    pub hold_ms_max: u64,
    /// Whether the lease is renewed in the background: 1 or 0.
    pub renew: i32,
    /// For `quorlock_client_adopt` alone, 1 or 0 (default). 1: where the ticket has run out, its lock is taken
    /// afresh, and waited for as in an acquire. The ticket is used up with that work all the same, so that a job that
    /// is delivered once more is not done twice.
    pub relock: i32,
    /// Gives the call up from another thread; NULL for none. Must live until the call returns.
    pub canceller: *const CancellerHandle,
    /// How many permits of a semaphore to take, all or none: from 1 (default) to its limit. Locks that
    /// have no permits refuse it.
    pub permits: u64,
    /// How long the lease may be held in all; renewal stops there and the lease is lost.
    pub hold_max_ms: u64,
}

// SAFETY: `repr(C)`, `size` first, integers and a pointer.
unsafe impl Versioned for AcquireOptionsGiven {
    const SIZE_MIN: usize = offset_of!(Self, permits);
}

/// The engine's options and the canceller.
pub(crate) type Given = (AcquireOptions, Option<Arc<Live<Canceller>>>);

impl AcquireOptionsGiven {
    /// Nothing set.
    const UNSET: Self = AcquireOptionsGiven {
        size: size_of::<Self>(),
        ttl_ms: UNSET,
        wait_ms: UNSET,
        hold_ms_max: UNSET,
        renew: UNSET_FLAG,
        relock: UNSET_FLAG,
        canceller: ptr::null(),
        permits: UNSET,
        hold_max_ms: UNSET,
    };

    fn check_initialized(&self) -> Result<(), Box<CallError>> {
        let positive = [
            (offset_of!(Self, ttl_ms), self.ttl_ms),
            (offset_of!(Self, hold_ms_max), self.hold_ms_max),
            (offset_of!(Self, permits), self.permits),
            (offset_of!(Self, hold_max_ms), self.hold_max_ms),
        ];
        let aliases = [(self.hold_ms_max, self.hold_max_ms)];
        reject_zeroed("acquire_options", self.size, &positive, &aliases)
    }

    /// What the caller set.
    ///
    /// # Safety
    /// `place` is NULL, or its first field holds the number of bytes that can be read there.
    pub(crate) unsafe fn read(place: *const Self) -> Result<Given, Box<CallError>> {
        // SAFETY: the caller's promise, handed on.
        let mut given = unsafe { read_options(place, Self::UNSET) }?;
        given.check_initialized()?;
        let mut options = AcquireOptions::new();
        let (older, field) = (given.hold_ms_max, "acquire.hold_ms_max");
        if older != UNSET {
            by_one_name(older, &mut given.hold_max_ms, UNSET, HOLD, field)?;
            options = options.typed_as(field, HOLD.0);
        }
        if given.ttl_ms != UNSET {
            options = options.ttl(span_from_ms("acquire.ttl_ms", given.ttl_ms as f64)?);
        }
        if given.wait_ms != UNSET {
            options = options.wait(span_from_ms("acquire.wait_ms", given.wait_ms as f64)?);
        }
        if given.hold_max_ms != UNSET {
            let hold_max = span_from_ms(field, given.hold_max_ms as f64)?;
            options = options.hold_max(hold_max);
        }
        if given.permits != UNSET {
            options = options.permits(count("permits", given.permits)?);
        }
        if let Some(renew) = flag_given("acquire.renew", given.renew)? {
            options = options.renew(renew);
        }
        if let Some(relock) = flag_given("relock", given.relock)? {
            options = options.relock(relock);
        }
        Ok((options, Canceller::of(given.canceller)?))
    }
}

/// Sets every field of `options` to its default, like `QUORLOCK_ACQUIRE_OPTIONS_INIT`. Use it from
/// languages that cannot expand C macros. Pass the size of your struct as `size`:
/// `sizeof(quorlock_acquire_options)` in C.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT`, and writes nothing, if the size is invalid. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_acquire_options_init(
    options: *mut AcquireOptionsGiven,
    size: usize,
) -> Status {
    // SAFETY: the caller guarantees that `options` is NULL or has `size` bytes.
    boundary((), |()| unsafe {
        initialize(options, size, AcquireOptionsGiven::UNSET)
    })
}
