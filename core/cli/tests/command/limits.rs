//! `run --limit` shares a semaphore with other commands and with the libraries.

use quorlock::blocking::Client;

use crate::rig::{Running, run, servers, wait_for_waiters};

#[test]
fn a_third_command_waits_for_one_of_two_permits() {
    let arguments = |script| ["run", "limit:two", "--limit", "2", "--", "sh", "-c", script];
    let client = Client::connect(servers().urls()).expect("valid");
    let permit = client.semaphore("limit:two", 2).acquire(()).expect("free");
    let second = Running::start(&arguments("echo started; sleep 60"));
    assert_eq!(second.line(), "started");

    let full = run(&["run", "limit:two", "--limit=2", "--wait=0", "--", "echo"]);
    assert_eq!((full.code, &*full.out), (Some(75), ""), "{full:?}");
    assert!(full.err.contains("2 semaphore permits held by"), "{full:?}");

    let third = Running::start(&arguments("echo started; exit 3"));
    wait_for_waiters("limit:two", 1);
    permit.release().expect("held");
    let third = third.end();
    assert_eq!((third.code, &*third.out), (Some(3), "started\n"));
}

#[test]
fn a_limit_of_one_is_a_semaphore_and_not_the_mutex() {
    let client = Client::connect(servers().urls()).expect("valid");
    let _permit = client.semaphore("limit:one", 1).acquire(()).expect("free");
    let limited = run(&["run", "limit:one", "--limit=1", "--wait=0", "--", "true"]);
    assert_eq!(limited.code, Some(75), "{limited:?}");
    assert_eq!(run(&["run", "limit:one", "--", "true"]).code, Some(0));
}
