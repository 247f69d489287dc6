//! The C functions that run a health check and read its report.
//!
//! The report is converted once and stored behind a handle, so the strings that the getters return stay valid until
//! the handle is freed. The structs are generated, see `report_structs.rs`.

use std::sync::Arc;

use engine::Health;

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::handle::{Live, Table};
use crate::out_params::{Out, OutStruct};
use crate::report_fields::OwnedReport;
use crate::report_structs::{CHealthInfo, CNodeHealth, CWarning};
use crate::status::Status;
use crate::wait::wait;

/// The result of `quorlock_client_health`. Read it with `quorlock_health_read`.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct HealthHandle {
    _opaque: [u8; 0],
}

static REPORTS: Table<StoredHealth> = Table::new(6);

/// The report behind a [`HealthHandle`].
struct StoredHealth {
    info: OwnedReport<CHealthInfo>,
    nodes: Vec<OwnedReport<CNodeHealth>>,
    warnings: Vec<OwnedReport<CWarning>>,
}

/// Stores a report and returns a new handle for it.
pub(crate) fn health_handle(health: Health) -> Result<*mut HealthHandle, Box<CallError>> {
    REPORTS.insert(StoredHealth {
        info: OwnedReport::new(&health),
        nodes: OwnedReport::list(&health.nodes),
        warnings: OwnedReport::list(&health.warnings),
    })
}

fn health_of(handle: *const HealthHandle) -> Result<Arc<Live<StoredHealth>>, Box<CallError>> {
    REPORTS.get("health", handle)
}

/// Checks whether each node can take part in locks: its reachability, role, version, persistence
/// and eviction policy, and whether a server is listed twice. Problems with nodes are part of the
/// report and do not make the call fail. If a node does not respond, the call blocks for about
/// twice `connect_timeout_ms`.
///
/// Returns `QUORLOCK_CLOSED` if the client is closed.
///
/// Ownership: free the report with `quorlock_health_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_health(
    client: *const ClientHandle,
    health_out: *mut *mut HealthHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("health_out", health_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        let health = wait(|| client.start_health())?;
        out.set(health_handle(health)?);
        Ok(())
    })
}

/// Reads the summary of a health report, including the numbers of nodes and warnings.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_health_read(
    health: *const HealthHandle,
    info_out: *mut CHealthInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        let report = health_of(health)?;
        out.set(report.info.get());
        Ok(())
    })
}

/// Reads the state of one node. Nodes are in the configured order, starting at index 0. The
/// strings are valid until the report is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `node_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_health_node(
    health: *const HealthHandle,
    index: usize,
    node_out: *mut CNodeHealth,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("node_out", node_out) };
    boundary(out, |out| {
        let report = health_of(health)?;
        let entry = report.nodes.get(index);
        let entry = entry
            .ok_or_else(|| CallError::invalid_argument("index", "must be less than node_count"))?;
        out.set(entry.get());
        Ok(())
    })
}

/// Reads one warning. The most serious warning has index 0. The strings are valid until the report
/// is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `warning_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_health_warning(
    health: *const HealthHandle,
    index: usize,
    warning_out: *mut CWarning,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("warning_out", warning_out) };
    boundary(out, |out| {
        let report = health_of(health)?;
        let entry = report.warnings.get(index);
        let entry = entry.ok_or_else(|| {
            CallError::invalid_argument("index", "must be less than warning_count")
        })?;
        out.set(entry.get());
        Ok(())
    })
}

/// Frees a health report and its strings. Does nothing if `health` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_health_free(health: *mut HealthHandle) -> Status {
    boundary((), |()| REPORTS.remove("health", health).map(drop))
}
