//! The C functions that inspect a lock and read the result.
//!
//! The result is converted once and stored behind a handle, so the strings that the getters return stay valid until
//! the handle is freed. The structs are generated, see `report_structs.rs`.

use std::ffi::c_char;
use std::sync::Arc;

use engine::Inspection;

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::handle::{Live, Table};
use crate::out_params::{Out, OutStruct};
use crate::report_fields::{OwnedReport, entry_at};
use crate::report_structs::{CInspectionInfo, CNodeView, CSharerView, CSlotView};
use crate::status::Status;
use crate::wait::wait;

/// A snapshot of what the nodes store for one lock. Read it with `quorlock_inspection_read`.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct InspectionHandle {
    _opaque: [u8; 0],
}

static INSPECTIONS: Table<StoredInspection> = Table::new(5);

/// The inspection behind an [`InspectionHandle`].
struct StoredInspection {
    info: OwnedReport<CInspectionInfo>,
    nodes: Vec<OwnedReport<CNodeView>>,
    slots: Vec<OwnedReport<CSlotView>>,
    /// The holders of the read/write lock, with one list for each node.
    sharers: Vec<Vec<OwnedReport<CSharerView>>>,
}

/// Stores an inspection and returns a new handle for it.
pub(crate) fn inspection_handle(
    inspection: Inspection,
) -> Result<*mut InspectionHandle, Box<CallError>> {
    let sharers = inspection
        .nodes
        .iter()
        .map(|node| OwnedReport::list(&node.sharers));
    INSPECTIONS.insert(StoredInspection {
        info: OwnedReport::new(&inspection),
        nodes: OwnedReport::list(&inspection.nodes),
        slots: OwnedReport::list(&inspection.slots),
        sharers: sharers.collect(),
    })
}

fn inspection_of(
    handle: *const InspectionHandle,
) -> Result<Arc<Live<StoredInspection>>, Box<CallError>> {
    INSPECTIONS.get("inspection", handle)
}

/// Reads from every node who holds the mutex and the read/write lock called `name`. Writes nothing.
/// A node that does not respond is part of the result and does not make the call fail. The call
/// blocks for at most `connect_timeout_ms` plus twice `node_timeout_ms`. For a semaphore, use
/// `quorlock_semaphore_inspect`.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` for an invalid name, and `QUORLOCK_CLOSED` if the client is
/// closed.
///
/// Ownership: free the inspection with `quorlock_inspection_free`. Threads: you can call this
/// function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_inspect(
    client: *const ClientHandle,
    name: *const c_char,
    inspection_out: *mut *mut InspectionHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("inspection_out", inspection_out) };
    boundary(out, |out| {
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let name = unsafe { read_str("name", name) };
        let (client, name) = (client_of(client)?.client.clone(), name?);
        let inspection = wait(|| client.start_inspect(name))?;
        out.set(inspection_handle(inspection)?);
        Ok(())
    })
}

/// Reads the summary of an inspection, including the holder, the state of the lock and its job. The
/// strings are valid until the inspection is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_read(
    inspection: *const InspectionHandle,
    info_out: *mut CInspectionInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        let report = inspection_of(inspection)?;
        out.set(report.info.get());
        Ok(())
    })
}

/// Reads what one node stores for the lock. Nodes are in the configured order, starting at index 0.
/// The strings are valid until the inspection is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `node_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_node(
    inspection: *const InspectionHandle,
    index: usize,
    node_out: *mut CNodeView,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("node_out", node_out) };
    boundary(out, |out| {
        let report = inspection_of(inspection)?;
        out.set(entry_at(&report.nodes, "index", index, "node_count")?.get());
        Ok(())
    })
}

/// Reads one held permit of a semaphore. Permits are sorted by slot number, starting at index 0.
/// The string is valid until the inspection is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `slot_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_slot(
    inspection: *const InspectionHandle,
    index: usize,
    slot_out: *mut CSlotView,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("slot_out", slot_out) };
    boundary(out, |out| {
        let report = inspection_of(inspection)?;
        out.set(entry_at(&report.slots, "index", index, "slot_count")?.get());
        Ok(())
    })
}

/// Reads one holder of the read/write lock, as the node at index `node` stores it. A writer or
/// upgradeable holder has index 0, followed by the readers in order of expiry. The string is valid
/// until the inspection is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `node` is less than `node_count` and `index` is less
/// than that node's `sharer_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_sharer(
    inspection: *const InspectionHandle,
    node: usize,
    index: usize,
    sharer_out: *mut CSharerView,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("sharer_out", sharer_out) };
    boundary(out, |out| {
        let report = inspection_of(inspection)?;
        let sharers = entry_at(&report.sharers, "node", node, "node_count")?;
        out.set(entry_at(sharers, "index", index, "sharer_count")?.get());
        Ok(())
    })
}

/// Frees an inspection and its strings. Does nothing if `inspection` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_inspection_free(inspection: *mut InspectionHandle) -> Status {
    boundary((), |()| {
        INSPECTIONS.remove("inspection", inspection).map(drop)
    })
}
