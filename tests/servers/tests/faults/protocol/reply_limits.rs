//! A server that announces huge replies can neither exhaust the client's memory nor crash its process.

use std::time::Duration;

use quorlock_server_tests::Worker;
use quorlock_test_support::MockServer;

use crate::helpers::{LONG, worker};

/// Returns the peak resident memory of the process, in KiB.
fn peak_kib(worker: &Worker) -> u64 {
    let path = format!("/proc/{}/status", worker.pid());
    let status = std::fs::read_to_string(path).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.trim().strip_suffix(" kB"));
    number.expect("a size").trim().parse().expect("a number")
}

#[test]
#[ignore = "long: slow"]
fn announced_reply_sizes_allocate_no_memory() {
    let nested = "*1\r\n".repeat(100_000);
    let line = format!("+{}", "x".repeat(4 * 1024 * 1024));
    let payloads = [
        "$536870912\r\n",
        "*1000000000\r\n",
        "%99999999\r\n:1\r\n",
        "~9223372036854775807\r\n",
        "$-2147483648\r\n",
        "*3\r\n$99999999\r\n",
        &nested,
        &line,
        ">2\r\n$7\r\nmessage\r\n*99999999\r\n",
    ];
    let baseline = {
        let honest = MockServer::start(|_| "-LOADING later\r\n");
        let mut worker = worker(&[honest.url()], 1_000, false);
        worker.send_line("acquire a 200");
        worker.read_line("error", LONG);
        peak_kib(&worker)
    };
    for payload in payloads {
        let bytes = payload.as_bytes().to_vec();
        let hostile = MockServer::start(move |_| bytes.clone());
        let mut worker = worker(&[hostile.url()], 1_000, false);
        for _ in 0..3 {
            worker.send_line("acquire a 200");
            worker.read_line("error", LONG);
        }
        let (peak, what) = (peak_kib(&worker), &payload[..payload.len().min(24)]);
        println!("{what:?}: peak {peak} KiB, baseline {baseline} KiB");
        // Allow 1 MiB for the connection, plus allocator overhead.
        assert!(
            peak < baseline + 4 * 1024,
            "{what:?}: peak {peak} KiB, baseline {baseline} KiB"
        );
        worker.send_line("exit");
        assert!(worker.finish(Duration::from_secs(20)).success(), "{what:?}");
    }
}
