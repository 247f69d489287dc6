//! Tests that `run` ends its command by the lock's deadline with default options, and no earlier than necessary.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use quorlock_test_support::{Server, ServerKind, Servers, eventually};

use crate::rig::{
    LONG, RENEWED_TTL, Running, is_alive, is_locked, is_stopped, quorlock, ran, run, signal, steal,
};

/// Prints the ID of a process that ignores SIGTERM. The shell that leads the group exits on SIGTERM.
const STUBBORN_CHILD: &str = "(trap '' TERM; exec sleep 120) & echo $!; wait";

fn on(servers: &Servers, args: &[&str]) -> Command {
    let mut command = quorlock();
    command
        .env("QUORLOCK_NODES", servers.urls().join(","))
        .args(args);
    command
}

/// Starts a server that holders can reach until [`cut_off`].
fn server_with_holder() -> (Servers, String) {
    let servers = Servers::start(1, ServerKind::Valkey);
    servers[0].command(&["ACL", "SETUSER", "holder", "on", ">pw", "~*", "&*", "+@all"]);
    let url = servers.urls()[0].replace("://", "://holder:pw@");
    (servers, format!("--nodes={url}"))
}

fn cut_off(server: &Server) {
    server.command(&["ACL", "DELUSER", "holder"]);
}

/// Asserts that the process `pid` is gone or a zombie when the next holder of `key` starts.
fn assert_gone_before_successor(servers: &Servers, key: &str, pid: &str) {
    let script = format!("! grep -qs ') [^Z]' /proc/{pid}/stat");
    let mut successor = on(servers, &["run", key, "--", "sh", "-c", &script]);
    let successor = ran(successor.output().expect("the process starts"));
    assert_eq!(successor.code, Some(0), "{key}: {successor:?}");
}

#[test]
fn the_process_group_is_gone_before_the_next_holder_starts() {
    let (servers, holder) = server_with_holder();
    let ticket = ran(on(&servers, &["ticket", "ticket"])
        .output()
        .expect("the process starts"));
    let ticket = format!("--ticket={}", ticket.out.trim());
    let kinds = [
        ("mutex", "--kill-after=5s"),
        ("slow", "--kill-after=1h"),
        ("once", "--once=1h"),
        ("firing", "--scheduled"),
        ("ticket", &ticket),
    ];
    let holders = kinds.map(|(key, flag)| {
        let args = [
            "run",
            key,
            flag,
            &holder,
            RENEWED_TTL,
            "--",
            "sh",
            "-c",
            STUBBORN_CHILD,
        ];
        let running = Running::start(&args);
        (key, running.line(), running)
    });
    cut_off(&servers[0]);
    std::thread::scope(|scope| {
        for (key, pid, _) in &holders {
            let servers = &servers;
            scope.spawn(move || assert_gone_before_successor(servers, key, pid));
        }
    });
    for (key, _, running) in holders {
        assert_eq!(running.end().code, Some(80), "{key}");
    }
}

#[test]
fn a_full_standard_error_does_not_delay_the_kill() {
    let (servers, holder) = server_with_holder();
    let script = "trap '' TERM; echo $$; exec cat /dev/zero >&2";
    let mut command = quorlock();
    command.args(["run", "job", &holder, RENEWED_TTL, "--", "sh", "-c", script]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the process starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let pid = lines.next().expect("a line").expect("a pid");
    cut_off(&servers[0]);
    assert_gone_before_successor(&servers, "job", &pid);
    drop(child.stderr.take());
    assert_eq!(child.wait().expect("started").code(), Some(80));
}

#[test]
fn the_group_is_killed_if_quorlock_is_killed_while_it_waits_for_the_group() {
    let script = format!("echo $$; {STUBBORN_CHILD}");
    let options = [
        "run",
        "deadline:killed",
        RENEWED_TTL,
        "--end-before=0",
        "--kill-after=1h",
    ];
    let running = Running::start(&[&options[..], &["--", "sh", "-c", &script]].concat());
    let [leader, child] = [(); 2].map(|()| running.line().parse().expect("a pid"));
    steal("deadline:killed");
    eventually(LONG, "the shell exits", || !is_alive(leader));
    // quorlock notices the exit within this time.
    sleep(Duration::from_millis(200));
    running.signal("KILL");
    eventually(LONG, "the child is killed", || !is_alive(child));
}

#[test]
fn a_suspended_command_is_not_resumed_after_the_deadline() {
    let script = "trap 'echo resumed' TERM CONT; echo $$; while :; do sleep 0.05; done";
    let running = Running::start(&[
        "run",
        "deadline:stop",
        RENEWED_TTL,
        "--",
        "sh",
        "-c",
        script,
    ]);
    let pid = running.line().parse().expect("a pid");
    running.signal("STOP");
    signal(pid, "STOP");
    eventually(LONG, "the command stops", || is_stopped(pid));
    eventually(LONG, "the lock expires", || !is_locked("deadline:stop"));
    running.signal("CONT");
    let ended = running.end();
    assert_eq!((ended.code, &ended.out[..]), (Some(80), ""), "{ended:?}");
    assert!(!is_alive(pid));
}

#[test]
#[ignore = "long: slow"]
fn a_command_survives_an_outage_and_the_pause_after_a_restart() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let script = "echo in; sleep 18; echo out";
    let running = Running::spawn(on(&servers, &["run", "job", "--", "sh", "-c", script]));
    assert_eq!(running.line(), "in");
    // The outage begins just before the first renewal.
    sleep(Duration::from_secs(3));
    servers[0].kill();
    sleep(Duration::from_secs(3));
    servers[0].restart_empty();
    let ended = running.end();
    assert_eq!(
        (ended.code, &ended.out[..]),
        (Some(0), "out\n"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "long: tight time limit"]
fn a_command_can_use_all_of_hold_max() {
    let ended = run(&[
        "run",
        "deadline:limit",
        "--hold-max=10s",
        "--",
        "sleep",
        "8.5",
    ]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}
