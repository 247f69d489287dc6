//! Tests that signals reach the command's whole process group, and that the command does not outlive quorlock.

use std::process::Command;
use std::time::Duration;

use quorlock_test_support::{TempDir, eventually};

use crate::rig::{
    LONG, RENEWED_TTL, Running, has_key, is_alive, is_locked, is_stopped, kill_command, quorlock,
    quorlock_with_preload, signal, steal, wait_for_renewal, wait_for_waiters,
};

#[test]
fn every_signal_is_passed_on() {
    for (name, number) in [
        ("HUP", 1),
        ("INT", 2),
        ("QUIT", 3),
        ("USR1", 10),
        ("USR2", 12),
        ("ALRM", 14),
        ("TERM", 15),
    ] {
        let script = format!(
            "trap 'echo got; exit {number}' {name}; echo ready; while :; do sleep 0.05; done"
        );
        let running = Running::start(&["run", "signals:each", "--", "sh", "-c", &script]);
        assert_eq!(running.line(), "ready");
        running.signal(name);
        assert_eq!(running.line(), "got", "{name}");
        assert_eq!(running.end().code, Some(number));
    }
    assert!(!is_locked("signals:each"));
}

#[test]
fn a_signal_reaches_the_children_of_the_command() {
    let script = "sleep 1000 & echo $!; wait";
    let running = Running::start(&["run", "signals:group", "--", "sh", "-c", script]);
    let grandchild: u32 = running.line().parse().expect("a pid");
    assert!(is_alive(grandchild));
    running.signal("TERM");
    assert_eq!(running.end().code, Some(143));
    eventually(LONG, "the grandchild is gone", || !is_alive(grandchild));
}

#[test]
fn a_command_that_ignores_a_signal_keeps_its_lock() {
    let script = "trap '' TERM; echo ready; sleep 0.5; echo done; cat";
    let mut running =
        Running::start_with_input(&["run", "signals:stubborn", "--", "sh", "-c", script]);
    assert_eq!(running.line(), "ready");
    running.signal("TERM");
    assert_eq!(running.line(), "done");
    assert!(is_locked("signals:stubborn"));
    running.close_input();
    assert_eq!(running.end().code, Some(0));
}

#[test]
fn an_interrupted_wait_leaves_no_keys() {
    let holder = Running::start(&[
        "run",
        "signals:wait",
        "--ttl=5m",
        "--",
        "sh",
        "-c",
        "echo in; sleep 60",
    ]);
    assert_eq!(holder.line(), "in");
    let waiter = Running::start(&["run", "signals:wait", "--ttl=5m", "--", "echo", "no"]);
    wait_for_waiters("signals:wait", 1);
    waiter.signal("INT");
    let waited = waiter.end();
    assert_eq!(
        (waited.code, &waited.out[..]),
        (Some(130), ""),
        "{waited:?}"
    );
    holder.signal("TERM");
    assert_eq!(holder.end().code, Some(143));
    eventually(LONG, "all keys are deleted", || !has_key("signals:wait"));
}

#[test]
fn an_ignored_signal_stays_ignored() {
    let mut command = std::process::Command::new("sh");
    let quorlock = quorlock();
    for (name, value) in quorlock.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.args([
        "-c",
        "trap '' HUP; exec \"$0\" run signals:nohup -- sh -c 'echo ready; sleep 0.5; echo done'",
    ]);
    command.arg(quorlock.get_program());
    let running = Running::spawn(command);
    assert_eq!(running.line(), "ready");
    running.signal("HUP");
    assert_eq!(running.line(), "done");
    assert_eq!(running.end().code, Some(0));
}

/// Returns a script that runs `action` with the `$pid` and `$state` of each child of `parent`. It does not need `ps`.
fn for_each_child(parent: &str, action: &str) -> String {
    format!(
        "cat /proc/[0-9]*/stat 2>/dev/null | \
         while read -r pid name state ppid rest; do [ \"$ppid\" != {parent} ] || {action}; done"
    )
}

/// Signals quorlock, its children and the process `other`. quorlock is signalled first if `is_first`, otherwise last.
fn signal_all(running: &Running, name: &str, is_first: bool, other: &str) {
    let own = running.child.id().to_string();
    let script = for_each_child(&own, "echo $pid") + " | sort -n";
    let found = Command::new("sh").args(["-c", &script]).output();
    let mut all = String::from_utf8(found.expect("sh starts").stdout).expect("numbers");
    all.insert_str(if is_first { 0 } else { all.len() }, &format!(" {own} "));
    let mut kill = kill_command();
    kill.args(["-s", name]).args(all.split_whitespace());
    let sent = kill.args(other.split_whitespace()).status();
    assert!(sent.expect("kill runs").success());
}

/// A service manager signals quorlock and all its descendants, in any order.
#[test]
fn a_signal_to_all_processes_reaches_the_command_once() {
    let counts = |name: &str| {
        format!(
            "n=0; trap 'n=$((n+1))' {name}; echo ready; while [ $n = 0 ]; do sleep 0.05; done; sleep 0.4; echo $n"
        )
    };
    for (name, is_first) in [("TERM", true), ("HUP", false), ("INT", false)] {
        let running = Running::start(&["run", "signals:all", "--", "sh", "-c", &counts(name)]);
        assert_eq!(running.line(), "ready");
        signal_all(&running, name, is_first, "");
        assert_eq!(running.line(), "1", "{name}");
        assert_eq!(running.end().code, Some(0));
    }
}

/// The command may exit before quorlock handles the signal that both received.
#[test]
fn a_job_is_not_done_if_all_processes_were_signalled() {
    for is_first in [true, false] {
        let script = "trap 'exit 0' TERM; echo in; while :; do sleep 0.05; done";
        let mut command = quorlock();
        command.args([
            "run",
            "signals:job",
            "--once",
            "1h",
            "--",
            "sh",
            "-c",
            script,
        ]);
        let running = Running::spawn(command);
        assert_eq!(running.line(), "in", "the one before has not done it");
        signal_all(&running, "TERM", is_first, "");
        let ran = running.end();
        assert!(ran.err.contains("does not count as completed"), "{ran:?}");
    }
}

/// The wrapping shell exits immediately, while its program is still running.
#[test]
fn a_signal_to_all_processes_reaches_grandchildren_once() {
    for shell in ["echo never", "trap 'exit 0' TERM"] {
        let program = "n=0; trap 'n=$((n+1))' TERM; echo $$; while [ $n = 0 ]; do sleep 0.05; done; sleep 0.4; echo $n; read line <&3";
        let script = format!(
            "exec 3<&0; {}sh -c \"$0\" & wait; {shell}",
            if shell.starts_with("trap") {
                "trap 'exit 0' TERM; "
            } else {
                ""
            }
        );
        let mut running = Running::start_with_input(&[
            "run",
            "signals:inner",
            "--",
            "sh",
            "-c",
            &script,
            program,
        ]);
        let inner = running.line();
        signal_all(&running, "TERM", true, &inner);
        assert_eq!(running.line(), "1", "{script}");
        assert!(is_locked("signals:inner"), "{script}");
        running.close_input();
        let ran = running.end();
        assert!(matches!(ran.code, Some(0 | 143)), "{ran:?}");
        assert!(!is_locked("signals:inner"));
    }
}

#[test]
fn a_stopped_command_can_be_terminated() {
    for (name, number) in [("HUP", 1), ("INT", 2), ("QUIT", 3), ("TERM", 15)] {
        let script = "echo $$; while :; do kill -STOP $$; done";
        let running = Running::start(&["run", "signals:still", "--", "sh", "-c", script]);
        let child: u32 = running.line().parse().expect("a pid");
        eventually(LONG, "the command is stopped", || is_stopped(child));
        running.signal(name);
        let ran = running.end();
        assert_eq!(
            (ran.code, &ran.out[..]),
            (Some(128 + number), ""),
            "{name}: {ran:?}"
        );
    }
    assert!(!is_locked("signals:still"));
}

/// Returns a `quorlock` command whose signals all fail with `EPERM`.
fn quorlock_without_signals(folder: &TempDir) -> Command {
    // Only root can start another user's process, so the test makes `kill` fail instead.
    let source = "#include <errno.h>\nint kill(int p, int s) { errno = EPERM; return -1; }\n\
                  int killpg(int p, int s) { return kill(p, s); }\n";
    quorlock_with_preload(folder, source)
}

#[test]
#[ignore = "long: slow"]
fn processes_that_cannot_be_terminated_keep_a_lost_lock_until_its_deadline() {
    let folder = TempDir::new().expect("a folder");
    let mut command = quorlock_without_signals(&folder);
    // The lock is lost after 3.5 s. It was renewed after 3 s, so its deadline is at about 6 s.
    command.args([
        "run",
        "signals:survivors",
        "--ttl=3s",
        "--hold-max=3500ms",
        "--",
        "sleep",
        "4",
    ]);
    let started = std::time::Instant::now();
    let ended = Running::spawn(command).end();
    assert_eq!(ended.code, Some(80), "{ended:?}");
    assert!(started.elapsed() > Duration::from_millis(4800), "{ended:?}");
}

/// Simulates a command that quorlock cannot signal, such as one that `sudo` runs as another user.
#[test]
fn a_command_that_cannot_be_signalled_is_reported_as_running_without_its_lock() {
    let folder = TempDir::new().expect("a folder");
    let mut command = quorlock_without_signals(&folder);
    let script = "echo ready; read line; echo done";
    command.args([
        "run",
        "signals:sudo",
        RENEWED_TTL,
        "--kill-after",
        "0",
        "--",
        "sh",
        "-c",
        script,
    ]);
    command.stdin(std::process::Stdio::piped());
    let mut running = Running::spawn(command);
    assert_eq!(running.line(), "ready");
    running.signal("TERM");
    let mut errors = running.errors_until("cannot forward SIGTERM");
    steal("signals:sudo");
    errors += &running.errors_until("keeps running without the lock");
    running.close_input();
    assert_eq!(running.line(), "done");
    let ran = running.end();
    assert_eq!(ran.code, Some(80), "{ran:?}");
    errors += &ran.err;
    assert!(!errors.contains("terminating the command"), "{errors}");
}

/// quorlock must reap orphaned descendants, as the first process of a container does.
#[test]
#[cfg(target_os = "linux")]
fn orphans_do_not_stay_as_zombies() {
    let print_states = for_each_child("$PPID", "echo $state");
    // The script prints nothing while quorlock has a zombie child.
    let script = &format!(
        "(true & true & sh -c 'exit 3' &); sleep 0.3; \
         while states=$({print_states}); echo $states | grep -q Z; do sleep 0.05; done; \
         echo $states; echo end; read line"
    );
    let running = Running::start(&["run", "signals:orphans", "--", "sh", "-c", script]);
    let states: Vec<String> =
        std::iter::from_fn(|| Some(running.line()).filter(|line| line != "end")).collect();
    assert!(states.iter().any(|state| !state.is_empty()), "{states:?}");
    assert_eq!(running.end().code, Some(1));
}

#[test]
#[cfg(target_os = "linux")]
fn nothing_of_the_command_outlives_a_killed_quorlock() {
    let script = "sleep 1000 & echo $!; wait";
    let mut running = Running::start(&["run", "signals:killed", "--", "sh", "-c", script]);
    let grandchild: u32 = running.line().parse().expect("a pid");
    assert!(is_alive(grandchild));
    running.child.kill().expect("the process runs");
    eventually(LONG, "the grandchild is gone", || !is_alive(grandchild));
}

/// The command kills quorlock as early as it can, often before quorlock has returned from starting it.
#[test]
#[cfg(target_os = "linux")]
fn nothing_outlives_a_quorlock_that_is_killed_while_it_starts_the_command() {
    let script = "sleep 60 >/dev/null 2>&1 & echo $!; kill -KILL $PPID; wait";
    for round in 0..20 {
        let name = format!("signals:killed-early:{round}");
        let running = Running::start(&["run", &name, "--", "sh", "-c", script]);
        let grandchild: u32 = running.line().parse().expect("a pid");
        eventually(LONG, "the grandchild is gone", || !is_alive(grandchild));
    }
}

/// The shell exits immediately, but its child writes its data before it exits.
#[test]
fn the_lock_is_held_until_the_signalled_process_group_has_exited() {
    let program = "(trap 'sleep 0.3; echo saving; read line; exit' TERM INT; echo in; while :; do sleep 0.05; done)";
    let script = format!("{program}; echo never");
    for (name, number) in [("TERM", 15), ("INT", 2)] {
        let mut running =
            Running::start_with_input(&["run", "signals:saves", "--", "sh", "-c", &script]);
        assert_eq!(running.line(), "in");
        running.signal(name);
        assert_eq!(running.line(), "saving");
        assert!(is_locked("signals:saves"), "{name}");
        running.close_input();
        assert_eq!(running.end().code, Some(128 + number));
        assert!(!is_locked("signals:saves"), "{name}");
    }
}

#[test]
fn background_processes_keep_running_after_a_normal_exit() {
    let running = Running::start(&[
        "run",
        "signals:left",
        "--",
        "sh",
        "-c",
        "sleep 1000 >/dev/null 2>&1 & echo $!",
    ]);
    let left: u32 = running.line().parse().expect("a pid");
    assert_eq!(running.end().code, Some(0));
    std::thread::sleep(Duration::from_millis(100));
    assert!(is_alive(left));
    signal(left, "KILL");
}

#[test]
#[cfg(target_os = "linux")]
fn the_command_does_not_outlive_a_killed_quorlock() {
    let mut running = Running::start(&[
        "run",
        "signals:orphan",
        "--",
        "sh",
        "-c",
        "echo $$; exec sleep 1000",
    ]);
    let child: u32 = running.line().parse().expect("a pid");
    assert!(is_alive(child));
    running.child.kill().expect("the process runs");
    eventually(LONG, "the command is gone", || !is_alive(child));
}

#[test]
fn a_stopped_command_keeps_its_lock_and_can_resume() {
    let script = "echo $$; read line; echo on";
    let mut command = quorlock();
    command.args([
        "run",
        "signals:stopped",
        RENEWED_TTL,
        "--",
        "sh",
        "-c",
        script,
    ]);
    command.stdin(std::process::Stdio::piped());
    let mut running = Running::spawn(command);
    let child: u32 = running.line().parse().expect("a pid");
    signal(child, "STOP");
    wait_for_renewal("signals:stopped");
    signal(child, "CONT");
    running.close_input();
    assert_eq!(running.line(), "on");
    assert_eq!(running.end().code, Some(0));
}
