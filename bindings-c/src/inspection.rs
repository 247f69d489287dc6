//! Who holds a resource, node by node.

use std::ffi::{CString, c_char};
use std::mem::offset_of;
use std::sync::Arc;

use engine::{FencingToken, Inspection, NodeView, SharerView};

use crate::boundary::boundary;
use crate::client::{ClientHandle, client_of};
use crate::handle::{Live, Table};
use crate::outs::{Out, OutStruct};
use crate::report::{Report, said};
use crate::rwlock::Mode;
use crate::status::Status;
use crate::text::{given, millis, owned, pointer};
use crate::versioned::Versioned;
use crate::wait::wait;

/// What the nodes showed of one resource at one moment.
///
/// Threads: may be used by any number of threads at once. Fork: good in a child too.
pub struct InspectionHandle {
    _opaque: [u8; 0],
}

/// What the nodes show together. Set `size` with `QUORLOCK_INSPECTION_INFO_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct InspectionInfo {
    /// `sizeof(quorlock_inspection_info)`.
    pub size: usize,
    /// The resource.
    pub resource: *const c_char,
    /// The owner whose key a majority shows, as it labelled itself (`host/pid/language/text`);
    /// `foreign` where another library wrote the key, `newer` where a newer version did; NULL where nobody
    /// holds it.
    pub holder: *const c_char,
    /// Votes that make a majority.
    pub quorum: usize,
    /// How many nodes `quorlock_inspection_node` can read.
    pub node_count: usize,
    /// How many slots `quorlock_inspection_slot` can read: those of a semaphore that are taken.
    pub slot_count: usize,
    /// `free` or `held` if a quorum of nodes confirms it, otherwise `unknown`. `holder` alone is NULL both for a
    /// free lock and during an outage. For a semaphore, `held` means that at least one permit is held.
    pub state: *const c_char,
}

/// What one node shows. Set `size` with `QUORLOCK_NODE_VIEW_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct NodeViewGiven {
    /// `sizeof(quorlock_node_view)`.
    pub size: usize,
    /// The node's address.
    pub node: *const c_char,
    /// The label of the owner; NULL where there is no key.
    pub owner: *const c_char,
    /// The class of the fault that kept it from answering; NULL where it answered.
    pub fault: *const c_char,
    /// A few words on the fault; NULL where it answered.
    pub detail: *const c_char,
    /// How long the key still lives; -1 where it is not known.
    pub remaining_ms: i64,
    /// Waiters in the queue there; -1 where the user may not ask.
    pub waiters: i64,
    /// The resource's fencing counter there; 0 where it is not known.
    pub fencing_counter: u64,
    /// The older name of `not_voting_ms`.
    pub guarded_ms: i64,
    /// Waiters for the read/write lock of the name; -1 where the user may not ask.
    pub sharers_waiting: i64,
    /// How many holders of that lock `quorlock_inspection_sharer` can read.
    pub sharer_count: usize,
    /// How long its answers do not count, where it came back without its data; -1 where they count.
    pub not_voting_ms: i64,
}

/// A slot of a semaphore that is taken. Set `size` with `QUORLOCK_SLOT_VIEW_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct SlotViewGiven {
    /// `sizeof(quorlock_slot_view)`.
    pub size: usize,
    /// The label of the owner whose key a majority shows.
    pub holder: *const c_char,
    /// The slot's number.
    pub slot: u32,
}

/// One holder of a read/write lock, as one node shows it. Set `size` with
/// `QUORLOCK_SHARER_VIEW_INIT`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct SharerViewGiven {
    /// `sizeof(quorlock_sharer_view)`.
    pub size: usize,
    /// The label of the owner.
    pub owner: *const c_char,
    /// How long its place still lives.
    pub remaining_ms: u64,
    /// How it is held.
    pub mode: Mode,
}

// SAFETY: `repr(C)`, `size` first, integers and pointers.
unsafe impl Versioned for InspectionInfo {
    const SIZE_MIN: usize = offset_of!(Self, slot_count);
}
// SAFETY: as above.
unsafe impl Versioned for NodeViewGiven {
    const SIZE_MIN: usize = offset_of!(Self, guarded_ms);
}
// SAFETY: as above.
unsafe impl Versioned for SlotViewGiven {
    const SIZE_MIN: usize = size_of::<Self>();
}
// SAFETY: as above; zero is `QUORLOCK_MODE_NONE`.
unsafe impl Versioned for SharerViewGiven {
    const SIZE_MIN: usize = size_of::<Self>();
}

static INSPECTIONS: Table<Inspected> = Table::new(5);

struct Inspected {
    state: CString,
    resource: CString,
    holder: Option<CString>,
    quorum: usize,
    nodes: Vec<View>,
    slots: Vec<(u32, CString)>,
}

struct View {
    node: CString,
    owner: Option<CString>,
    fault: Option<CString>,
    detail: Option<CString>,
    remaining_ms: i64,
    waiters: i64,
    fencing_counter: u64,
    not_voting_ms: i64,
    sharers_waiting: i64,
    sharers: Vec<Sharer>,
}

struct Sharer {
    owner: CString,
    remaining_ms: u64,
    mode: Mode,
}

impl From<Inspection> for Inspected {
    fn from(inspection: Inspection) -> Self {
        Inspected {
            state: owned(inspection.state().name()),
            resource: owned(&inspection.resource),
            holder: inspection.holder.as_deref().map(owned),
            quorum: inspection.quorum,
            nodes: inspection.nodes.iter().map(View::from).collect(),
            slots: inspection
                .slots
                .iter()
                .map(|held| (held.slot, owned(&held.holder)))
                .collect(),
        }
    }
}

impl From<&NodeView> for View {
    fn from(view: &NodeView) -> Self {
        View {
            node: owned(&view.node),
            owner: view.owner.as_deref().map(owned),
            fault: view.fault.as_ref().map(|fault| owned(fault.class.name())),
            detail: view.fault.as_ref().map(|fault| said(&fault.detail)),
            remaining_ms: known(view.remaining.map(millis)),
            waiters: known(view.waiters),
            fencing_counter: view.fencing_counter.map_or(0, FencingToken::get),
            not_voting_ms: known(view.not_voting().map(millis)),
            sharers_waiting: known(view.sharers_waiting),
            sharers: view.sharers.iter().map(Sharer::from).collect(),
        }
    }
}

impl From<&SharerView> for Sharer {
    fn from(sharer: &SharerView) -> Self {
        Sharer {
            owner: owned(&sharer.owner),
            remaining_ms: millis(sharer.remaining),
            mode: Mode::of(Some(sharer.mode)),
        }
    }
}

/// A number that may be missing, as C reads it.
pub(crate) fn known(number: Option<u64>) -> i64 {
    number.map_or(-1, |number| i64::try_from(number).unwrap_or(i64::MAX))
}

/// A handle for what was seen.
pub(crate) fn show(inspection: Inspection) -> Result<*mut InspectionHandle, Box<Report>> {
    INSPECTIONS.insert(Inspected::from(inspection))
}

fn inspection_of(handle: *const InspectionHandle) -> Result<Arc<Live<Inspected>>, Box<Report>> {
    INSPECTIONS.get("inspection", handle)
}

/// Shows, node by node, who holds `name`, the mutex and the read/write lock: read-only. A node that does
/// not answer is part of the result. Waits for one connection timeout at most. For a semaphore see
/// `quorlock_semaphore_inspect`.
///
/// `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CLOSED`. Ownership: free the inspection with
/// `quorlock_inspection_free`. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_inspect(
    client: *const ClientHandle,
    name: *const c_char,
    inspection_out: *mut *mut InspectionHandle,
) -> Status {
    // SAFETY: the caller's promise: NULL or valid for writing.
    let out = unsafe { Out::new("inspection_out", inspection_out) };
    boundary(out, |out| {
        // SAFETY: the caller's promise: NULL or a string.
        let name = unsafe { given("name", name) };
        let (client, name) = (client_of(client)?.client.clone(), name?);
        let inspection = wait(|| client.start_inspect(name))?;
        out.set(show(inspection)?);
        Ok(())
    })
}

/// What the nodes show together. The texts live until the inspection is freed.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_read(
    inspection: *const InspectionHandle,
    info_out: *mut InspectionInfo,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        let inspected = inspection_of(inspection)?;
        out.set(InspectionInfo {
            size: size_of::<InspectionInfo>(),
            resource: inspected.resource.as_ptr(),
            holder: pointer(inspected.holder.as_ref()),
            quorum: inspected.quorum,
            node_count: inspected.nodes.len(),
            slot_count: inspected.slots.len(),
            state: inspected.state.as_ptr(),
        });
        Ok(())
    })
}

/// What one node shows, in the order of the configuration from index 0. The texts live until the
/// inspection is freed.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_node(
    inspection: *const InspectionHandle,
    index: usize,
    node_out: *mut NodeViewGiven,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("node_out", node_out) };
    boundary(out, |out| {
        let inspected = inspection_of(inspection)?;
        let beyond = || Report::misuse("index", "is beyond the last node");
        let view = inspected.nodes.get(index).ok_or_else(beyond)?;
        out.set(NodeViewGiven {
            size: size_of::<NodeViewGiven>(),
            node: view.node.as_ptr(),
            owner: pointer(view.owner.as_ref()),
            fault: pointer(view.fault.as_ref()),
            detail: pointer(view.detail.as_ref()),
            remaining_ms: view.remaining_ms,
            waiters: view.waiters,
            fencing_counter: view.fencing_counter,
            guarded_ms: view.not_voting_ms,
            sharers_waiting: view.sharers_waiting,
            sharer_count: view.sharers.len(),
            not_voting_ms: view.not_voting_ms,
        });
        Ok(())
    })
}

/// A slot of a semaphore that a majority shows as taken, in the order of their numbers from index 0.
/// The text lives until the inspection is freed.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_slot(
    inspection: *const InspectionHandle,
    index: usize,
    slot_out: *mut SlotViewGiven,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("slot_out", slot_out) };
    boundary(out, |out| {
        let inspected = inspection_of(inspection)?;
        let beyond = || Report::misuse("index", "is beyond the last slot that is taken");
        let (slot, holder) = inspected.slots.get(index).ok_or_else(beyond)?;
        out.set(SlotViewGiven {
            size: size_of::<SlotViewGiven>(),
            holder: holder.as_ptr(),
            slot: *slot,
        });
        Ok(())
    })
}

/// A holder of the read/write lock of the name, as the node of index `node` shows it: the strongest
/// first, readers in the order in which their time ends, from index 0. The text lives until the
/// inspection is freed.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_inspection_sharer(
    inspection: *const InspectionHandle,
    node: usize,
    index: usize,
    sharer_out: *mut SharerViewGiven,
) -> Status {
    // SAFETY: the caller's promise: NULL or a struct of the size it says.
    let out = unsafe { OutStruct::new("sharer_out", sharer_out) };
    boundary(out, |out| {
        let inspected = inspection_of(inspection)?;
        let no_node = || Report::misuse("node", "is beyond the last node");
        let beyond = || Report::misuse("index", "is beyond the last holder");
        let view = inspected.nodes.get(node).ok_or_else(no_node)?;
        let sharer = view.sharers.get(index).ok_or_else(beyond)?;
        out.set(SharerViewGiven {
            size: size_of::<SharerViewGiven>(),
            owner: sharer.owner.as_ptr(),
            remaining_ms: sharer.remaining_ms,
            mode: sharer.mode,
        });
        Ok(())
    })
}

/// Frees an inspection. NULL is fine.
///
/// Threads: any.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_inspection_free(inspection: *mut InspectionHandle) -> Status {
    boundary((), |()| {
        INSPECTIONS.remove("inspection", inspection).map(drop)
    })
}
