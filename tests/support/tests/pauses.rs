//! The pause watcher detects a real pause, and the repeat is visible in the output of a passing test.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use quorlock_test_support::{in_time, repeat_if_paused};

const IS_CHILD: &str = "QUORLOCK_PAUSED_CHILD";

/// The first round of each check stops the process and fails. The second round passes.
fn child() {
    let stop = || raise(Signal::SIGSTOP).expect("a valid signal");
    let mut results = [Err("wrong order".to_owned()), Ok(())].into_iter();
    repeat_if_paused("first check", || {
        results.next().expect("two rounds").inspect_err(|_| stop())
    });
    let mut is_first = true;
    in_time(Duration::from_millis(200), "second check", || {
        if !std::mem::take(&mut is_first) {
            return Duration::ZERO;
        }
        let started = Instant::now();
        stop();
        started.elapsed()
    });
}

#[test]
#[ignore = "long: tight time limit"]
fn a_round_in_a_stopped_process_is_repeated_and_printed() {
    if std::env::var_os(IS_CHILD).is_some() {
        return child();
    }
    let child = Command::new(std::env::current_exe().expect("this program"))
        .arg("--include-ignored")
        .env(IS_CHILD, "1")
        .env_remove("RUST_TEST_NOCAPTURE")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the child starts");
    let pid = Pid::from_raw(child.id().try_into().expect("a process id"));
    for _ in 0..2 {
        let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED));
        assert_eq!(status, Ok(WaitStatus::Stopped(pid, Signal::SIGSTOP)));
        std::thread::sleep(Duration::from_millis(300));
        kill(pid, Signal::SIGCONT).expect("the child exists");
    }
    let output = child.wait_with_output().expect("the child exits");
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stderr);
    let repeats: Vec<&str> = printed
        .lines()
        .filter(|line| line.starts_with("REPEAT"))
        .collect();
    assert_eq!(repeats.len(), 2, "{printed}");
    assert!(repeats[0].contains("first check: wrong order"), "{printed}");
    assert!(repeats[1].contains("second check: took"), "{printed}");
}
