//! The `on_event` callback, through which a program receives a client's events.

use std::ffi::c_void;

use engine::Event;

use crate::callback::CallbackGate;
use crate::report_fields::OwnedReport;
use crate::report_structs::CEvent;

/// The type of `on_event`, which the library calls for each event of a client's locks and nodes.
/// `event` and its strings are valid until the callback returns.
///
/// It runs on the library's thread or inside a Quorlock call, possibly on several threads concurrently.
/// It must return quickly, and must not block, throw or `longjmp`. It may call Quorlock functions that
/// do not block. Blocking functions return `QUORLOCK_INVALID_ARGUMENT`.
pub type EventCallback = Option<unsafe extern "C" fn(event: *const CEvent, user_data: *mut c_void)>;

/// The program's `on_event` callback.
pub(crate) struct EventSink {
    function: unsafe extern "C" fn(*const CEvent, *mut c_void),
    user_data: *mut c_void,
    pub(crate) gate: CallbackGate,
}

// SAFETY: `quorlock.h` states that the callback and its user data are used on other threads, possibly
// concurrently.
unsafe impl Send for EventSink {}
// SAFETY: as above.
unsafe impl Sync for EventSink {}

impl EventSink {
    pub(crate) fn new(
        function: unsafe extern "C" fn(*const CEvent, *mut c_void),
        user_data: *mut c_void,
    ) -> Self {
        EventSink {
            function,
            user_data,
            gate: CallbackGate::new(),
        }
    }

    pub(crate) fn emit(&self, event: &Event) {
        let owner = OwnedReport::<CEvent>::new(event);
        let event = owner.get();
        self.gate.run(|| {
            // SAFETY: the function and its data are valid until the client is freed. Freeing the client closes the
            // gate, which waits for this call.
            unsafe { (self.function)(&raw const event, self.user_data) };
        });
    }
}
