//! Every example runs, over the embedded node and over five real servers.

use std::path::Path;

use quorlock_test_support::{Example, is_long_run};

/// The examples and their expected output.
const EXAMPLES: [(&str, &str); 11] = [
    (env!("CARGO_BIN_EXE_01-mutex"), "balance 100 of 100"),
    (
        env!("CARGO_BIN_EXE_02-auto-renew"),
        "held the lock for 4x its TTL, result: Released",
    ),
    (env!("CARGO_BIN_EXE_03-try-lock"), "scheduler 2: free again"),
    (
        env!("CARGO_BIN_EXE_04-handoff"),
        "delivery 1: paid example:payment:42\ndelivery 2: already done",
    ),
    (
        env!("CARGO_BIN_EXE_05-fencing"),
        "slow: write accepted: false\nstored: by quick",
    ),
    (
        env!("CARGO_BIN_EXE_07-semaphore"),
        "at most 3 jobs printed concurrently\nmaintenance holds 3 printers",
    ),
    (
        env!("CARGO_BIN_EXE_08-multi"),
        "balances [100, 100], total 200",
    ),
    (
        env!("CARGO_BIN_EXE_09-rwlock"),
        "net 200, gross 238, no inconsistent reads",
    ),
    (
        env!("CARGO_BIN_EXE_10-once"),
        "times written: 1\ndone: true",
    ),
    (env!("CARGO_BIN_EXE_11-leader"), "2 replicas, 6 steps"),
    (
        env!("CARGO_BIN_EXE_13-schedule"),
        "3 replicas, 3 firings, 3 reports",
    ),
];

fn examples() -> impl Iterator<Item = Example<'static>> {
    EXAMPLES
        .into_iter()
        .map(|(program, expected_output)| Example {
            program: Path::new(program),
            expected_output,
        })
}

#[test]
fn over_the_embedded_node() {
    // A pause of the machine would expire the 1 s lease of `02-auto-renew`.
    examples()
        .filter(|example| is_long_run() || !example.program.ends_with("02-auto-renew"))
        .for_each(Example::run_embedded);
}

#[test]
#[ignore = "long: slow"]
fn over_five_servers() {
    examples().for_each(Example::run_over_servers);
}
