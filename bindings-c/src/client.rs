//! The client: connecting, closing, and being told of events.

use std::ffi::{c_char, c_void};
use std::sync::Arc;

use engine::{Event, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::callback::CallbackGate;
use crate::canceller::{Canceller, CancellerHandle};
use crate::convert::read_str_array;
use crate::credentials::CredentialsProvider;
use crate::handle::{Live, Table};
use crate::options::{ClientOptions, optional_span};
use crate::out_params::Out;
use crate::panic_hook::install_panic_hook;
use crate::pulse::Watchdog;
use crate::report_fields::OwnedReport;
use crate::report_structs::CEvent;
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// A client of N independent servers.
///
/// Threads: may be used by any number of threads at once. Fork: in a child it works on, with
/// connections of its own.
pub struct ClientHandle {
    _opaque: [u8; 0],
}

static CLIENTS: Table<ClientEntry> = Table::new(1);

/// What a client handle stands for.
pub(crate) struct ClientEntry {
    pub(crate) client: engine::Client,
    pub(crate) callbacks: Callbacks,
}

/// What a client calls back.
#[derive(Default)]
pub(crate) struct Callbacks {
    pub(crate) events: Option<Arc<EventSink>>,
    pub(crate) watchdog: Option<Watchdog>,
    pub(crate) credentials: Option<Arc<CredentialsProvider>>,
}

/// The client of this handle.
pub(crate) fn client_of(
    handle: *const ClientHandle,
) -> Result<Arc<Live<ClientEntry>>, Box<CallError>> {
    CLIENTS.get("client", handle)
}

/// Told of everything that happens to a client's locks.
///
/// It runs on the engine's thread or on a caller's, possibly on several at once; it must be short,
/// must not wait, must not throw or `longjmp`. Functions that do not wait may be called; those that
/// wait return `QUORLOCK_INVALID_ARGUMENT`.
pub type EventCallback = Option<unsafe extern "C" fn(event: *const CEvent, user_data: *mut c_void)>;

/// Where a client's events go.
pub(crate) struct EventSink {
    function: unsafe extern "C" fn(*const CEvent, *mut c_void),
    user_data: *mut c_void,
    gate: CallbackGate,
}

// SAFETY: the header says that the callback and its user data are used on other threads, also at
// the same time.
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
            // SAFETY: the function and its data are good until the client is freed, which shuts the
            // door and waits for this to end.
            unsafe { (self.function)(&raw const event, self.user_data) };
        });
    }
}

/// Makes a client over `node_count` nodes: `redis://`, `rediss://`, `unix://` or `memory://name`
/// URLs. Connections are made in the background; nothing here waits.
///
/// `QUORLOCK_INVALID_CONFIG` names a wrong node as `nodes[i]`, `QUORLOCK_INVALID_ARGUMENT` a wrong
/// option. Ownership: free the client with `quorlock_client_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_connect(
    nodes: *const *const c_char,
    node_count: usize,
    options: *const ClientOptions,
    client_out: *mut *mut ClientHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("client_out", client_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promise: `node_count` pointers, each NULL or to a string.
        let urls = unsafe { read_str_array("nodes", nodes, node_count) }?;
        // SAFETY: the caller's promise: a struct of the size it says, with texts in it.
        let (builder, callbacks) = unsafe { ClientOptions::read(options) }?;
        install_panic_hook();
        // C programs may close the library's descriptors. See "Closed descriptors" in the README.
        engine::enable_fd_guard();
        let client = builder.connect(urls)?;
        out.set(CLIENTS.insert(ClientEntry { client, callbacks })?);
        Ok(())
    })
}

/// Closes a client: later calls fail with `QUORLOCK_CLOSED`, every lock of it is released, and what
/// is under way may finish within `limit_ms`. `finished_out` (may be NULL) tells whether all of it
/// did. The handle stays valid until it is freed. Waits.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_close(
    client: *const ClientHandle,
    limit_ms: u64,
    finished_out: *mut bool,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::optional("finished_out", finished_out) };
    boundary(out, |out| {
        let limit = span_from_ms("limit_ms", limit_ms as f64)?;
        let client = client_of(client)?.client.clone();
        out.set(wait(|| client.start_close(limit))?);
        Ok(())
    })
}

/// Goes on to another list of nodes, while locks are held and waited for: `nodes` is the whole new list, with one
/// node more or one less than before, in any order. Waits until every lock of this client stands on it, for `wait_ms` at
/// most or, with `QUORLOCK_UNSET`, for as long as the client's options say. `canceller` gives the call up and may be NULL.
///
/// Only when it has returned `QUORLOCK_OK` in every process may any of them take the next step: a lock could have two
/// holders otherwise. A node that is added has no vote for the longest ttl in use, as after a restart; the client goes on
/// with its old list until then.
///
/// `QUORLOCK_INVALID_CONFIG`: the list is wrong, or differs by more than one node, or another change is under way;
/// nothing was sent. `QUORLOCK_QUORUM_UNAVAILABLE`: the new list cannot serve in time, and the client keeps the old one.
/// `QUORLOCK_TIMEOUT`: the new list is in use, and some locks do not stand on it yet; call this again with the same list.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_change_nodes(
    client: *const ClientHandle,
    nodes: *const *const c_char,
    node_count: usize,
    wait_ms: u64,
    canceller: *const CancellerHandle,
) -> Status {
    boundary((), |()| {
        // SAFETY: the caller's promise: `node_count` pointers, each NULL or to a string.
        let urls = unsafe { read_str_array("nodes", nodes, node_count) }?;
        let wait_max = optional_span("wait_ms", wait_ms)?;
        let client = client_of(client)?.client.clone();
        let canceller = Canceller::of(canceller)?;
        wait_or_cancel(canceller, move || client.start_change_nodes(urls, wait_max))?;
        Ok(())
    })
}

/// Frees a client. Its guards stay held until each is freed or released; close the client first to
/// release all of them. When this returns, `on_event`, `on_pulse` and `credentials` are not running and
/// never will again, unless this is called inside a callback: then they may run until that callback returns. NULL
/// is fine.
///
/// Threads: any; calls of other threads that are under way end as if nothing happened.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_client_free(client: *mut ClientHandle) -> Status {
    boundary((), |()| {
        let Some(entry) = CLIENTS.remove("client", client)? else {
            return Ok(());
        };
        if let Some(sink) = &entry.callbacks.events {
            sink.gate.close();
        }
        if let Some(watchdog) = &entry.callbacks.watchdog {
            watchdog.close();
        }
        if let Some(provider) = &entry.callbacks.credentials {
            provider.gate.close();
        }
        Ok(())
    })
}
