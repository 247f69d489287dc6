//! Pins clients to one half of the CPU cores and servers to the other half, as if they ran on separate machines.
//!
//! Without pinning, the scheduler sometimes puts a client and its server on the same core. That changes the cycle time
//! by a factor of six.

/// The group of processes that gets one half of the cores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// This process and the child processes that contend for locks.
    Clients,
    /// The servers.
    Servers,
}

/// Pins this thread, and all threads and processes that it starts later, to the cores of `side`.
#[cfg(target_os = "linux")]
pub(crate) fn pin_to(side: Side) {
    use std::sync::OnceLock;

    use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
    use nix::unistd::Pid;

    static ALL: OnceLock<Vec<usize>> = OnceLock::new();

    let this = Pid::from_raw(0);
    let all = ALL.get_or_init(|| {
        let allowed = sched_getaffinity(this).unwrap_or_default();
        let is_ours = |core: &usize| allowed.is_set(*core).unwrap_or(false);
        (0..CpuSet::count()).filter(is_ours).collect()
    });
    let (clients, servers) = all.split_at(all.len() / 2);
    let half = match side {
        Side::Clients => clients,
        Side::Servers => servers,
    };
    let mut cores = CpuSet::new();
    // A single core cannot be split.
    if !clients.is_empty() && half.iter().all(|&core| cores.set(core).is_ok()) {
        // If pinning fails, the figures are only noisier.
        let _ = sched_setaffinity(this, &cores);
    }
}

/// Does nothing, because pinning is implemented only for Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn pin_to(_side: Side) {}
