//! Reads the CPU time and memory use of processes, and the monotonic clock.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::time::{ClockId, clock_gettime};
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

/// Resident memory of a process in bytes.
pub(crate) fn resident_bytes(pid: u32) -> u64 {
    status_bytes(pid, "VmRSS:")
}

/// Returns the peak resident memory of this process in bytes.
pub(crate) fn own_peak_bytes() -> u64 {
    status_bytes(std::process::id(), "VmHWM:")
}

fn status_bytes(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Returns the monotonic clock in nanoseconds. All processes on a machine share this clock.
pub(crate) fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("every system has this clock");
    u64::try_from(Duration::from(now).as_nanos()).unwrap_or(u64::MAX)
}
