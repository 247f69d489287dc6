//! The C functions that create, reconfigure, close and free a client, and the client's event callback.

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
use crate::prometheus::before_creating_client;
use crate::pulse::Watchdog;
use crate::report_fields::OwnedReport;
use crate::report_structs::CEvent;
use crate::status::Status;
use crate::wait::{wait, wait_or_cancel};

/// A client for a set of independent Redis or Valkey servers (nodes). A lock is held when a majority of
/// the nodes has granted it. Create a client with `quorlock_client_connect`.
///
/// Threads: any number of threads may use it concurrently. Fork: the client keeps working in a
/// child process, and opens new connections there.
pub struct ClientHandle {
    _opaque: [u8; 0],
}

static CLIENTS: Table<ClientEntry> = Table::new(1);

/// The object behind a [`ClientHandle`].
pub(crate) struct ClientEntry {
    pub(crate) client: engine::Client,
    pub(crate) callbacks: Callbacks,
}

/// The callbacks from the client's options. `quorlock_client_free` disables them.
#[derive(Default)]
pub(crate) struct Callbacks {
    pub(crate) events: Option<Arc<EventSink>>,
    pub(crate) watchdog: Option<Watchdog>,
    pub(crate) credentials: Option<Arc<CredentialsProvider>>,
}

/// Looks up a client. Returns an error if the handle is NULL or invalid.
pub(crate) fn client_of(
    handle: *const ClientHandle,
) -> Result<Arc<Live<ClientEntry>>, Box<CallError>> {
    CLIENTS.get("client", handle)
}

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
    gate: CallbackGate,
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

/// Creates a client. Returns immediately and connects in the background, so an unreachable server does
/// not make this call fail.
///
/// `nodes` is an array of `node_count` URLs with the scheme `redis://`, `rediss://` (TLS),
/// `redis+sentinel://`, `redis+cluster://`, `unix://` or `memory://`. A `memory://name` node exists
/// only inside this process and does not exclude other processes, so use it only for tests. Pass NULL
/// as `options` for the defaults.
///
/// Errors:
/// - `QUORLOCK_INVALID_CONFIG`: the node list is invalid. The last error identifies an invalid URL as
///   `nodes[i]`.
/// - `QUORLOCK_INVALID_ARGUMENT`: an option is invalid. The last error names the option.
///
/// Ownership: free the client with `quorlock_client_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_connect(
    nodes: *const *const c_char,
    node_count: usize,
    options: *const ClientOptions,
    client_out: *mut *mut ClientHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("client_out", client_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes `node_count` pointers, each NULL or a NUL-terminated string.
        let urls = unsafe { read_str_array("nodes", nodes, node_count) }?;
        // SAFETY: the caller passes NULL or a struct that is as large as its `size` member, and each
        // string in it is NULL or NUL-terminated.
        let (builder, callbacks) = unsafe { ClientOptions::read(options) }?;
        install_panic_hook();
        before_creating_client();
        // C programs may close the library's descriptors. See `docs/guides/c-threads-and-fork.md`.
        engine::enable_fd_guard();
        let client = builder.connect(urls)?;
        out.set(CLIENTS.insert(ClientEntry { client, callbacks })?);
        Ok(())
    })
}

/// Closes a client and releases all its locks. Waiting calls and later calls fail with
/// `QUORLOCK_CLOSED`.
///
/// Blocks for up to `limit_ms` while running calls and releases finish. `finished_out` receives true if
/// all of them finished in time, and may be NULL.
///
/// Ownership: you must still free the client with `quorlock_client_free`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_close(
    client: *const ClientHandle,
    limit_ms: u64,
    finished_out: *mut bool,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::optional("finished_out", finished_out) };
    boundary(out, |out| {
        let limit = span_from_ms("limit_ms", limit_ms as f64)?;
        let client = client_of(client)?.client.clone();
        out.set(wait(|| client.start_close(limit))?);
        Ok(())
    })
}

/// Adds or removes one node while the client is in use. `nodes` is the complete new list, in any order.
///
/// Blocks for up to `wait_ms`, until a majority of the nodes in the new list has confirmed every
/// lock that this client holds. With `QUORLOCK_UNSET`, the client's `wait_ms` applies. `canceller`
/// may be NULL.
///
/// Wait until this call has returned `QUORLOCK_OK` in every process before you make the next change.
/// Otherwise two clients could hold the same lock.
///
/// An added node does not count towards a majority until the longest lock TTL in use has passed, as
/// after a restart. The client uses the old list until then.
///
/// Errors:
/// - `QUORLOCK_INVALID_CONFIG`: the list is invalid or differs by more than one node, or another change
///   is in progress. The old list stays in use.
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: the new list was not ready in time. The old list stays in use.
/// - `QUORLOCK_TIMEOUT`: the new list is in use but has not confirmed every lock yet. Call again with
///   the same list.
/// - `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_change_nodes(
    client: *const ClientHandle,
    nodes: *const *const c_char,
    node_count: usize,
    wait_ms: u64,
    canceller: *const CancellerHandle,
) -> Status {
    boundary((), |()| {
        // SAFETY: the caller passes `node_count` pointers, each NULL or a NUL-terminated string.
        let urls = unsafe { read_str_array("nodes", nodes, node_count) }?;
        let wait_max = optional_span("wait_ms", wait_ms)?;
        let client = client_of(client)?.client.clone();
        let canceller = Canceller::of(canceller)?;
        wait_or_cancel(canceller, move || client.start_change_nodes(urls, wait_max))?;
        Ok(())
    })
}

/// Frees a client. Does nothing if `client` is NULL.
///
/// The client's locks stay held until their guards are released or freed. To release all of them, call
/// `quorlock_client_close` first.
///
/// Waits for running `on_event`, `on_pulse` and `credentials` callbacks, and ensures that they are
/// not called again. You can free their user data afterwards. Exception: inside a callback this
/// function does not wait, so callbacks may still be running when it returns.
///
/// Threads: you can call this function from any thread. Calls that are running on other threads
/// finish normally.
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
