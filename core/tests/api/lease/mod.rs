//! Tests a lock while it is held: its deadline, its limits, re-entry and handover within a client.

pub(crate) mod clocks;
mod limits;
mod local_handover;
mod reenter;
mod running_work;
mod touch;

/// Shortens a lease that is not renewed, so that it expires soon. Until this call, the test can rely on the lock.
pub(crate) fn expire_soon(guard: &quorlock::blocking::Guard) {
    // The call fails if the new TTL elapses before the nodes reply. The lease expires in that case too.
    drop(guard.extend_for(std::time::Duration::from_millis(200)));
}
