//! The C function that reads a client's statistics. The struct is generated, see `report_structs.rs`.

use crate::boundary::boundary;
use crate::client::{ClientHandle, client_of};
use crate::out_params::OutStruct;
use crate::report_fields::OwnedReport;
use crate::report_structs::CStats;
use crate::status::Status;

/// Reads this client's counters and timings for the current process. Does no I/O, and also works
/// after `quorlock_client_close`.
///
/// Threads: you can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_stats(
    client: *const ClientHandle,
    stats_out: *mut CStats,
) -> Status {
    // SAFETY: the caller passes NULL or a struct that is as large as its `size` member.
    let out = unsafe { OutStruct::new("stats_out", stats_out) };
    boundary(out, |out| {
        let stats = client_of(client)?.client.stats()?;
        // Statistics contain no strings, so the struct can outlive its owner.
        out.set(OwnedReport::new(&stats).get());
        Ok(())
    })
}
