//! The C functions that create, reconfigure, close and free a client, and respond to its watchdog.

use std::ffi::c_char;
use std::sync::Arc;

use engine::span_from_ms;

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::convert::read_str_array;
use crate::handle::{Live, Table};
use crate::options::{Callbacks, ClientOptions, optional_span};
use crate::out_params::Out;
use crate::panic_hook::install_panic_hook;
use crate::prometheus::before_creating_client;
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

/// Looks up a client. Returns an error if the handle is NULL or invalid.
pub(crate) fn client_of(
    handle: *const ClientHandle,
) -> Result<Arc<Live<ClientEntry>>, Box<CallError>> {
    CLIENTS.get("client", handle)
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
        // C programs may close the library's descriptors. See `docs/guides/c.md`.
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
/// Adopted tickets, run-once jobs and firings first get half of `limit_ms` to be completed. Until then,
/// the client still works, but adopts no ticket and starts no firing.
///
/// The lock of a running `quorlock_client_handle` callback is then reported as lost, but stays until the
/// callback returns. This call waits for that, and closing continues in the background after `limit_ms`.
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
/// An added node may not count towards a majority until the longest lock TTL in use has passed, as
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

/// Reports that your event loop is still running. Does no I/O, and has no effect unless the client
/// option `silence_max_ms` is set.
///
/// Call it from the event loop after each `on_pulse` callback. Without `on_pulse`, call it at an
/// interval shorter than `silence_max_ms`. If the loop does not respond for longer than that, for
/// example because of a deadlock, the client's locks are lost with `QUORLOCK_LOSS_HOST_SILENT`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_client_beat(client: *const ClientHandle) -> Status {
    boundary((), |()| {
        if let Some(watchdog) = &client_of(client)?.callbacks.watchdog {
            watchdog.pulse().beat();
        }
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
