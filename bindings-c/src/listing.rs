//! The C functions that list locks and read the result.
//!
//! The result is converted once and stored behind a handle, so the strings that the getters return stay valid until
//! the handle is freed. The structs are generated, see `report_structs.rs`.

use std::ffi::c_char;
use std::sync::Arc;

use engine::{ListOptions, Listing};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::{Canceller, CancellerHandle};
use crate::client::{ClientHandle, client_of};
use crate::convert::read_str;
use crate::handle::{Live, Table};
use crate::options::optional_span;
use crate::out_params::{Out, OutStruct};
use crate::report_fields::{OwnedReport, entry_at};
use crate::report_structs::{CListedHolder, CListedLock, CListedNode, CListingInfo};
use crate::status::Status;
use crate::wait::wait_or_cancel;

/// The locks that `quorlock_client_locks` found. Read it with `quorlock_listing_read`.
///
/// Threads: any number of threads may use it concurrently. Fork: the handle stays valid in a child
/// process.
pub struct ListingHandle {
    _opaque: [u8; 0],
}

static LISTINGS: Table<StoredListing> = Table::new(10);

/// The listing behind a [`ListingHandle`].
struct StoredListing {
    info: OwnedReport<CListingInfo>,
    locks: Vec<OwnedReport<CListedLock>>,
    /// One list of holders for each lock.
    holders: Vec<Vec<OwnedReport<CListedHolder>>>,
    nodes: Vec<OwnedReport<CListedNode>>,
}

/// Stores a listing and returns a new handle for it.
pub(crate) fn listing_handle(listing: &Listing) -> Result<*mut ListingHandle, Box<CallError>> {
    let holders = listing
        .locks
        .iter()
        .map(|lock| OwnedReport::list(&lock.holders));
    LISTINGS.insert(StoredListing {
        info: OwnedReport::new(listing),
        locks: OwnedReport::list(&listing.locks),
        holders: holders.collect(),
        nodes: OwnedReport::list(&listing.nodes),
    })
}

fn listing_of(handle: *const ListingHandle) -> Result<Arc<Live<StoredListing>>, Box<CallError>> {
    LISTINGS.get("listing", handle)
}

/// Converts the `held_over_ms` argument to the engine's options.
pub(crate) fn list_options(held_over_ms: u64) -> Result<ListOptions, Box<CallError>> {
    Ok(match optional_span("locks.held_over_ms", held_over_ms)? {
        Some(held_over) => ListOptions::new().held_over(held_over),
        None => ListOptions::new(),
    })
}

/// Lists the locks of every type whose names start with `prefix`. Pass "" to list all locks. The
/// prefix is not a pattern, and does not include the client's `key_prefix`. Writes nothing.
///
/// `held_over_ms` selects the locks that have been held for longer than this time. Pass
/// `QUORLOCK_UNSET` for no filter. `canceller` may be NULL.
///
/// The call blocks while it scans the keys of every node, which can take seconds if a node has millions
/// of keys. The scan uses separate connections, so it does not delay renewals.
///
/// Errors:
/// - `QUORLOCK_QUORUM_UNAVAILABLE`: fewer than a majority of the nodes could be scanned. The Redis
///   user needs the ACL permissions `+scan +getrange`.
/// - `QUORLOCK_INVALID_ARGUMENT`, `QUORLOCK_CANCELLED`, `QUORLOCK_CLOSED`.
///
/// Ownership: free the listing with `quorlock_listing_free`. Threads: you can call this function from
/// any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_locks(
    client: *const ClientHandle,
    prefix: *const c_char,
    held_over_ms: u64,
    canceller: *const CancellerHandle,
    listing_out: *mut *mut ListingHandle,
) -> Status {
    // SAFETY: the caller passes NULL or a pointer that is valid for writing.
    let out = unsafe { Out::new("listing_out", listing_out) };
    boundary(out, |out| {
        let client = client_of(client)?.client.clone();
        // SAFETY: the caller passes NULL or a NUL-terminated string.
        let prefix = unsafe { read_str("prefix", prefix) }?;
        let (options, canceller) = (list_options(held_over_ms)?, Canceller::of(canceller)?);
        let listing = wait_or_cancel(canceller, || client.start_locks(prefix, options))?;
        out.set(listing_handle(&listing)?);
        Ok(())
    })
}

/// Reads the summary of a listing, including the number of locks. The string is valid until the
/// listing is freed.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_listing_read(
    listing: *const ListingHandle,
    info_out: *mut CListingInfo,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("info_out", info_out) };
    boundary(out, |out| {
        out.set(listing_of(listing)?.info.get());
        Ok(())
    })
}

/// Reads one lock of a listing. The lock with the most waiters has index 0. The strings are valid until
/// the listing is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `lock_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_listing_lock(
    listing: *const ListingHandle,
    index: usize,
    lock_out: *mut CListedLock,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("lock_out", lock_out) };
    boundary(out, |out| {
        let listing = listing_of(listing)?;
        out.set(entry_at(&listing.locks, "index", index, "lock_count")?.get());
        Ok(())
    })
}

/// Reads one holder of the lock at index `lock`. The strings are valid until the listing is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `lock` is less than `lock_count` and `index` is less
/// than that lock's `holder_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_listing_holder(
    listing: *const ListingHandle,
    lock: usize,
    index: usize,
    holder_out: *mut CListedHolder,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("holder_out", holder_out) };
    boundary(out, |out| {
        let listing = listing_of(listing)?;
        let holders = entry_at(&listing.holders, "lock", lock, "lock_count")?;
        out.set(entry_at(holders, "index", index, "holder_count")?.get());
        Ok(())
    })
}

/// Reads whether one node could be scanned. Nodes are in the configured order, starting at index 0. The
/// strings are valid until the listing is freed.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT` unless `index` is less than `node_count`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_listing_node(
    listing: *const ListingHandle,
    index: usize,
    node_out: *mut CListedNode,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("node_out", node_out) };
    boundary(out, |out| {
        let listing = listing_of(listing)?;
        out.set(entry_at(&listing.nodes, "index", index, "node_count")?.get());
        Ok(())
    })
}

/// Frees a listing and its strings. Does nothing if `listing` is NULL.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorlock_listing_free(listing: *mut ListingHandle) -> Status {
    boundary((), |()| LISTINGS.remove("listing", listing).map(drop))
}
