//! Reads the CPU time of processes.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use quorlock_test_support::Servers;

/// CPU time of this process so far.
pub(crate) fn own_cpu() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_SELF).expect("getrusage succeeds");
    let time = |value: nix::sys::time::TimeVal| {
        let micros = value.tv_sec() * 1_000_000 + value.tv_usec();
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    };
    time(usage.user_time()) + time(usage.system_time())
}

/// Returns the CPU time of all `servers` so far.
///
/// Reads only the main thread of each server, which executes the commands. The kernel reports that time in nanoseconds.
pub(crate) fn cpu_of(servers: &Servers) -> Duration {
    let nanos = servers.iter().map(|server| {
        let path = format!("/proc/{}/schedstat", server.pid());
        let schedstat = std::fs::read_to_string(path).expect("the server runs, on Linux");
        let first = schedstat
            .split(' ')
            .next()
            .and_then(|word| word.parse().ok());
        first.unwrap_or(0)
    });
    Duration::from_nanos(nanos.sum())
}
