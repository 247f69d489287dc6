//! Tests `quorlock break`, and the ACL rule that operators need for `ls` and `break`.

use std::process::Command;

use quorlock_test_support::{CodeBlock, ServerKind, Servers};
use serde_json::Value;

use crate::listing::{client, list};
use crate::rig::{CONNECT_TIMEOUT, RENEWED_TTL, Ran, Running, bare, quorlock, ran, run};

fn break_lock(name: &str, args: &[&str]) -> Ran {
    let mut command = quorlock();
    // An application's label must not replace the operator's name.
    command.env_remove("SUDO_USER").env("QUORLOCK_LABEL", "app");
    command
        .args(["break", name, "--reason", "it hangs \u{202e}"])
        .args(args);
    ran(command.output().expect("it starts"))
}

fn start_holder(name: &str, args: &[&str]) -> Running {
    let command = ["--", "sh", "-c", "echo in; exec sleep 600"];
    let holder = Running::start(&[&["run", name], args, &command].concat());
    assert_eq!(holder.line(), "in");
    holder
}

#[test]
fn run_reports_who_broke_its_lock_and_why() {
    let holder = start_holder("break:run", &[RENEWED_TTL]);
    let owner = format!("/{}/rust/sh, held for ", holder.child.id());
    let broken = break_lock("break:run", &[]);
    assert_eq!((broken.code, &*broken.err), (Some(0), ""), "{broken:?}");
    assert!(
        broken.out.starts_with("break:run: broken and freed\n"),
        "{broken:?}"
    );
    assert!(broken.out.contains(&owner), "{broken:?}");

    let ended = holder.end();
    assert_eq!(ended.code, Some(80), "{ended:?}");
    let user = ran(Command::new("id").arg("-un").output().expect("id starts")).out;
    assert!(
        ended.err.contains(user.trim()) && !ended.err.contains("/app"),
        "{ended:?}"
    );
    assert!(
        ended.err.contains("broken by ") && ended.err.contains("it hangs"),
        "{ended:?}"
    );
    assert!(!ended.err.contains('\u{202e}'), "{ended:?}");
}

#[test]
fn a_ticket_is_freed_although_it_has_more_time_left_than_the_wait() {
    assert_eq!(
        run(&["ticket", "break:ticket", "--ticket-ttl=1h"]).code,
        Some(0)
    );
    let broken = break_lock("break:ticket", &["--json"]);
    assert_eq!(broken.code, Some(0), "{broken:?}");
    let report: Value = serde_json::from_str(&broken.out).expect("JSON");
    assert_eq!(report["outcome"], "freed", "{report}");
    assert_eq!(report["holders"][0]["state"], "ticket", "{report}");
    let next = run(&["run", "break:ticket", "--", "true"]);
    assert_eq!(next.code, Some(0), "{next:?}");

    let again = break_lock("break:ticket", &[]);
    assert_eq!(again.code, Some(77), "{again:?}");
    assert!(again.out.contains("not held"), "{again:?}");
}

#[test]
fn the_command_in_the_runbook_frees_a_lock() {
    let blocks = CodeBlock::of_page("docs/operations/stuck-lock.md");
    let mut commands = blocks.iter().map(|block| block.code.trim());
    let arguments = commands.find_map(|code| code.strip_prefix("quorlock break "));
    assert_eq!(
        run(&["ticket", "lock:invoice:42", "--ticket-ttl=1h"]).code,
        Some(0)
    );
    let script = format!("\"$0\" break {}", arguments.expect("a block"));
    let mut shell = Command::new("sh");
    shell
        .env_clear()
        .envs([CONNECT_TIMEOUT])
        .env("QUORLOCK_NODES", crate::rig::nodes());
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_quorlock")]);
    let broken = ran(shell.output().expect("sh starts"));
    assert!(
        broken
            .out
            .starts_with("lock:invoice:42: broken and freed\n  previous holder: "),
        "{broken:?}"
    );
}

#[test]
fn a_long_ttl_needs_a_longer_wait_or_force() {
    let _holder = start_holder("break:long", &["--ttl=1h"]);
    let rejected = break_lock("break:long", &[]);
    assert_eq!(
        (rejected.code, &*rejected.out),
        (Some(2), ""),
        "{rejected:?}"
    );
    assert!(rejected.err.starts_with("quorlock: --wait"), "{rejected:?}");
    assert_eq!(
        list(&["break:long"])["locks"][0]["holders"][0]["state"],
        "held"
    );

    let args = [
        "break",
        "break:long",
        "--wait=2h",
        "--reason=hangs\u{202e}",
        "--label=ana",
    ];
    let waiting = Running::start(&args);
    quorlock_test_support::eventually(crate::rig::LONG, "the broken lock", || {
        let table = run(&["ls", "break:long"]).out;
        table.contains("[broken] by ") && table.contains(r"/rust/ana: hangs\u202e")
    });
    drop(waiting);

    let forced = break_lock("break:long", &["--force"]);
    assert_eq!(forced.code, Some(0), "{forced:?}");
    assert!(forced.err.starts_with("quorlock: warning: "), "{forced:?}");
    assert_eq!(list(&["break:long"])["total"], 0);
}

#[test]
fn holder_and_slot_select_permits() {
    let client = client("stays");
    let staying = client
        .semaphore("break:permits", 2)
        .acquire(())
        .expect("free");
    let holder = start_holder("break:permits", &["--limit=2", RENEWED_TTL]);
    let other_slot = (1 - staying.slots()[0]).to_string();
    for filter in ["--holder=no-such-host", "--slot=9"] {
        let unmatched = break_lock("break:permits", &[filter]);
        assert_eq!(unmatched.code, Some(77), "{unmatched:?}");
        assert!(unmatched.out.contains("no holder matches"), "{unmatched:?}");
    }
    let broken = break_lock("break:permits", &["--slot", &other_slot]);
    assert_eq!(broken.code, Some(0), "{broken:?}");
    assert_eq!(holder.end().code, Some(80));
    staying.extend().expect("the other permit is still held");
}

#[test]
#[ignore = "long: needs Valkey, or Redis 7.2 or later"]
fn the_documented_acl_rule_allows_ls_and_break() {
    let servers = Servers::start(1, ServerKind::Valkey);
    let blocks = CodeBlock::of_page("docs/operations/connecting.md");
    let lines = blocks.iter().flat_map(|block| block.code.lines());
    for rule in lines.filter(|line| line.starts_with("ACL SETUSER ")) {
        let words: Vec<&str> = rule.split(' ').collect();
        assert!(servers[0].command(&words).is_ok(), "{rule}");
    }
    let run_as = |user, args: &[&str]| {
        let mut command = bare();
        command.env("QUORLOCK_NODES", servers[0].url_as(user, "PASSWORD"));
        command.args(args).arg("--key-prefix=app:");
        ran(command.output().expect("it starts"))
    };
    servers[0].command(&["SET", "elsewhere", "value"]);
    assert_eq!(
        run_as("app", &["ticket", "job", "--ticket-ttl=1h"]).code,
        Some(0)
    );
    let denied = run_as("app", &["ls"]);
    assert_eq!(denied.code, Some(69), "{denied:?}");
    assert!(denied.err.contains("+scan +getrange"), "{denied:?}");
    let listed = run_as("operator", &["ls"]);
    assert!(listed.out.contains("[ticket] "), "{listed:?}");
    let broken = run_as("operator", &["break", "job", "--reason=test"]);
    assert_eq!(broken.code, Some(0), "{broken:?}");
}

/// The command outlasts the test unless it is killed at the lock's deadline.
#[test]
fn the_command_of_a_broken_lock_is_killed_by_its_deadline() {
    let options = ["run", "break:deadline", RENEWED_TTL, "--kill-after=1h"];
    let command = ["--", "sh", "-c", "trap '' TERM; echo in; exec sleep 600"];
    let holder = Running::start(&[&options[..], &command].concat());
    assert_eq!(holder.line(), "in");
    assert_eq!(break_lock("break:deadline", &[]).code, Some(0));
    let ended = holder.end();
    assert_eq!(ended.code, Some(80), "{ended:?}");
    assert!(
        ended.err.contains("increase --ttl and --end-before"),
        "{ended:?}"
    );
}
