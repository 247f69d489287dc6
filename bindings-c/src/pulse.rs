//! The event-loop watchdog, which stops a deadlocked program from holding its locks indefinitely.
//!
//! Renewal runs on the engine thread, so it continues even if the program hangs. If `silence_max_ms` is
//! set, the engine calls the program's `on_pulse` callback, and the event loop responds with
//! `quorlock_client_beat`. Without a response in time, the client's locks are lost.

use std::ffi::c_void;
use std::sync::Arc;

use engine::Pulse;

use crate::callback::CallbackGate;

/// The type of `on_pulse`, which the library calls to check that your event loop is still running.
///
/// The callback should wake the loop, for example by writing to an `eventfd` or a pipe that the loop
/// watches. The loop then calls `quorlock_client_beat`.
///
/// It runs on the library's thread. It must return quickly, and must not block, throw or `longjmp`.
pub type PulseCallback = Option<unsafe extern "C" fn(user_data: *mut c_void)>;

/// The event-loop watchdog of one client.
pub(crate) struct Watchdog {
    pulse: Pulse,
    sender: Arc<PulseSender>,
}

/// The program's `on_pulse` callback, if it has one.
struct PulseSender {
    function: PulseCallback,
    user_data: *mut c_void,
    gate: CallbackGate,
}

// SAFETY: `quorlock.h` states that the callback and its user data are used on another thread.
unsafe impl Send for PulseSender {}
// SAFETY: as above.
unsafe impl Sync for PulseSender {}

impl Watchdog {
    pub(crate) fn new(function: PulseCallback, user_data: *mut c_void) -> Self {
        let sender = Arc::new(PulseSender {
            function,
            user_data,
            gate: CallbackGate::new(),
        });
        let pulse_sender = Arc::clone(&sender);
        Watchdog {
            pulse: Pulse::new(move || pulse_sender.send()),
            sender,
        }
    }

    pub(crate) fn pulse(&self) -> &Pulse {
        &self.pulse
    }

    /// Disables the callback permanently. See [`CallbackGate::close`].
    pub(crate) fn close(&self) {
        self.sender.gate.close();
    }
}

impl PulseSender {
    fn send(&self) {
        let Some(function) = self.function else {
            return;
        };
        self.gate.run(|| {
            // SAFETY: the function and its data are valid until the client is freed. Freeing the client closes the
            // gate, which waits for this call.
            unsafe { function(self.user_data) };
        });
    }
}
