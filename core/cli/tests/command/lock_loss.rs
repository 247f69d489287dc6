//! Tests that `run` terminates its command if the lock is lost.

use std::time::{Duration, Instant};

use quorlock_test_support::{ServerKind, Servers, eventually};

use crate::rig::{LONG, RENEWED_TTL, Running, is_alive, is_locked, is_stopped, quorlock, steal};

#[test]
fn a_lost_lock_terminates_the_command_and_sets_the_exit_code() {
    let script = "trap 'echo asked; exit 0' TERM; echo ready; while :; do sleep 0.05; done";
    let running = Running::start(&["run", "losing:asked", RENEWED_TTL, "--", "sh", "-c", script]);
    assert_eq!(running.line(), "ready");
    steal("losing:asked");
    assert_eq!(running.line(), "asked");
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(ran.err.contains("\"losing:asked\" was lost"), "{ran:?}");
}

#[test]
fn a_command_that_ignores_sigterm_is_killed() {
    let script = "trap '' TERM; echo $$; while :; do sleep 0.05; done";
    let running = Running::start(&[
        "run",
        "losing:deaf",
        RENEWED_TTL,
        "--kill-after",
        "300ms",
        "-q",
        "--",
        "sh",
        "-c",
        script,
    ]);
    let child: u32 = running.line().parse().expect("a pid");
    steal("losing:deaf");
    let ran = running.end();
    assert_eq!((ran.code, &ran.err[..]), (Some(80), ""), "{ran:?}");
    assert!(!is_alive(child));
}

#[test]
fn remaining_processes_in_the_commands_group_are_killed() {
    let script = "(trap '' TERM; while :; do sleep 0.05; done) & echo $!; wait";
    let running = Running::start(&[
        "run",
        "losing:rest",
        RENEWED_TTL,
        "--kill-after",
        "300ms",
        "--",
        "sh",
        "-c",
        script,
    ]);
    let grandchild: u32 = running.line().parse().expect("a pid");
    steal("losing:rest");
    assert_eq!(running.end().code, Some(80));
    eventually(LONG, "the grandchild is gone", || !is_alive(grandchild));
}

#[test]
#[ignore = "long: tight time limit"]
fn the_lock_is_lost_by_its_deadline_if_servers_hang() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let mut command = quorlock();
    command.env("QUORLOCK_NODES", servers.urls().join(","));
    command.args([
        "run",
        "losing:hang",
        "--ttl",
        "1s",
        "--",
        "sh",
        "-c",
        "echo ready; exec sleep 60",
    ]);
    let running = Running::spawn(command);
    assert_eq!(running.line(), "ready");
    let begun = Instant::now();
    servers.iter().for_each(|server| server.pause());
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(
        begun.elapsed() > Duration::from_millis(300),
        "not before it is certain"
    );
}

#[test]
fn termination_in_an_outage_names_the_error_of_each_server() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let mut command = quorlock();
    command.env("QUORLOCK_NODES", servers.urls().join(","));
    command.args(["run", "losing:cause", "--ttl", "6s", "--", "sh", "-c"]);
    command.arg("echo ready; exec sleep 60");
    let running = Running::spawn(command);
    assert_eq!(running.line(), "ready");
    let address = format!("; redis://127.0.0.1:{} unreachable", servers[0].port());
    servers[0].kill();
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(ran.err.contains(&address), "{ran:?}");
}

#[test]
fn hold_max_terminates_the_command() {
    let running = Running::start(&[
        "run",
        "losing:limit",
        RENEWED_TTL,
        "--hold-max",
        "4s",
        "--",
        "sleep",
        "60",
    ]);
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(ran.err.contains("maximum hold time"), "{ran:?}");
}

#[test]
fn a_loss_detected_after_the_command_exits_is_reported() {
    // quorlock is stopped for longer than the TTL. The command succeeds, but the lock has expired by then.
    let running = Running::start(&[
        "run",
        "losing:late",
        "--ttl",
        "500ms",
        "--",
        "sh",
        "-c",
        "kill -STOP $PPID",
    ]);
    let pid = running.child.id();
    // On a stalled machine, the lock can expire even earlier.
    eventually(LONG, "quorlock stops", || is_stopped(pid) || !is_alive(pid));
    eventually(LONG, "the lock expires", || !is_locked("losing:late"));
    running.signal("CONT");
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(ran.err.contains("losing:late"), "{ran:?}");
}

/// The servers hang and the command ignores SIGTERM. It is killed before another client can acquire the lock.
#[test]
#[ignore = "long: tight time limit"]
fn end_before_kills_the_command_while_the_lock_is_still_held() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let mut command = quorlock();
    command.env("QUORLOCK_NODES", servers.urls().join(","));
    command.args(["run", "losing:early", "--ttl", "3s", "--kill-after", "1h"]);
    command.args(["--end-before", "1500ms", "--", "sh", "-c"]);
    command.arg("trap 'echo asked' TERM; echo $$; while :; do sleep 0.05; done");
    let running = Running::spawn(command);
    let child: u32 = running.line().parse().expect("a pid");
    std::thread::sleep(Duration::from_millis(1500));
    let paused = Instant::now();
    servers.iter().for_each(|server| server.pause());
    assert_eq!(running.line(), "asked", "and not before the servers hang");
    let asked = paused.elapsed();
    eventually(LONG, "the command is killed", || !is_alive(child));
    let ended = paused.elapsed();
    // The last renewal was before the servers hung, and lasts for one TTL.
    assert!(ended < Duration::from_secs(3), "{ended:?}");
    assert!(
        ended - asked > Duration::from_secs(1),
        "{asked:?}, {ended:?}"
    );
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    let said = "could not be renewed and expires in 1.";
    assert!(ran.err.contains(said), "{ran:?}");
}

#[test]
#[ignore = "long: tight time limit"]
fn end_before_also_applies_to_hold_max() {
    let script = "trap 'echo asked; sleep 0.3; echo end; exit' TERM; while :; do sleep 0.05; done";
    let running = Running::start(&[
        "run",
        "losing:announced",
        "--ttl",
        "2s",
        "--hold-max",
        "2s",
        "--end-before",
        "1s",
        "--",
        "sh",
        "-c",
        script,
    ]);
    assert_eq!(running.line(), "asked");
    assert!(is_locked("losing:announced"));
    assert_eq!(running.line(), "end");
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    assert!(ran.err.contains("maximum hold time"), "{ran:?}");
}
