//! The pulse of the program's event loop: one that stopped for good shall not keep its locks.

use std::ffi::c_void;
use std::sync::Arc;

use engine::Pulse;

use crate::boundary::boundary;
use crate::callback::CallbackGate;
use crate::client::{ClientHandle, client_of};
use crate::status::Status;

/// Asks the program's event loop for a sign of life: it is to wake the loop, which then calls
/// `quorlock_client_beat`. Writing to an `eventfd` or a pipe that the loop watches does.
///
/// It runs on the engine's thread; it must be short, must not wait, must not throw or `longjmp`.
pub type PulseCallback = Option<unsafe extern "C" fn(user_data: *mut c_void)>;

/// The pulse of one client's host.
pub(crate) struct Watchdog {
    pulse: Pulse,
    sender: Arc<PulseSender>,
}

struct PulseSender {
    function: PulseCallback,
    user_data: *mut c_void,
    gate: CallbackGate,
}

// SAFETY: the header says that the callback and its user data are used on another thread.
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

    /// Ends the callback for good, as [`Door::shut`] does.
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
            // SAFETY: the function and its data are good until the client is freed, which shuts the
            // door and waits for this to end.
            unsafe { function(self.user_data) };
        });
    }
}

/// Says that the program's event loop runs: to be called from it, when `on_pulse` asks or, without one,
/// more often than every `silence_max_ms`. A loop that stays silent for longer, because it is
/// dead-locked, say, loses its locks with `QUORLOCK_LOSS_HOST_SILENT`, though they would be renewed.
/// Does nothing where `silence_max_ms` is not set. Local.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_client_beat(client: *const ClientHandle) -> Status {
    boundary((), |()| {
        if let Some(watchdog) = &client_of(client)?.callbacks.watchdog {
            watchdog.pulse.beat();
        }
        Ok(())
    })
}
