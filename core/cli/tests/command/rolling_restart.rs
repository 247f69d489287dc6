//! `health --all --wait`, and the rolling restart of `docs/operations/restarts-and-upgrades.md`.

use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorlock::AcquireOptions;
use quorlock::blocking::Client;
use quorlock_test_support::{CodeBlock, ServerKind, Servers, TempDir};

use crate::rig::{Running, run};

/// Returns the block that names this file as its test.
fn documented_script() -> String {
    CodeBlock::of_page("docs/operations/restarts-and-upgrades.md")
        .into_iter()
        .find(|block| block.test.as_deref() == Some("core/cli/tests/command/rolling_restart.rs"))
        .expect("the rolling restart script")
        .code
}

#[test]
#[ignore = "long: slow"]
fn the_documented_procedure_keeps_a_held_lock() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = Client::connect(servers.urls()).expect("valid");
    let options = AcquireOptions::new().ttl(Duration::from_secs(5));
    let guard = client.mutex("importer").acquire(options).expect("free");

    // This `ssh` asks the test to restart the server, and returns when the test has done so.
    // It is a function, because executing a new file fails while another thread's child process has the file open.
    let ssh = "ssh() { echo \"restart $1\"; read -r restarted; }";
    let bin = TempDir::new().expect("a directory");
    symlink(env!("CARGO_BIN_EXE_quorlock"), bin.path().join("quorlock")).expect("linked");
    let path = format!(
        "{}:{}",
        bin.path().display(),
        std::env::var("PATH").expect("set")
    );
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{ssh}\n{}", documented_script())])
        .env_clear()
        .env("PATH", path)
        .env("QUORLOCK_NODES", servers.urls().join(","))
        // Two restarts already erase a quorum.
        .env("SERVERS", "0 1")
        .env("LONGEST_TTL", "5")
        .stdin(Stdio::piped());
    let mut script = Running::spawn(shell);
    for index in 0..2 {
        while script.line() != format!("restart {index}") {}
        servers[index].restart_empty();
        writeln!(script.child.stdin.as_ref().expect("piped")).expect("written");
    }
    drop(script.child.stdin.take());
    let ended = script.end();
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(guard.is_held(), "{:?}", guard.loss());
    for server in &servers {
        assert_eq!(server.command(&["EXISTS", "importer"]).int(), Some(1));
    }
}

#[test]
fn all_fails_while_any_node_is_down_or_guarded() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = servers.urls().join(",");
    let with_nodes = |words: &[&str]| run(&[words, &["--nodes", &nodes]].concat());
    assert_eq!(
        with_nodes(&["health", "--all", "--wait", "30s"]).code,
        Some(0)
    );
    assert_eq!(with_nodes(&["ticket", "a", "--ttl", "1h"]).code, Some(0));
    let down = servers[2].url();
    for fault in [
        quorlock_test_support::Server::kill,
        quorlock_test_support::Server::restart_empty,
    ] {
        fault(&servers[2]);
        assert_eq!(with_nodes(&["health", "--wait", "30s"]).code, Some(0));
        assert_eq!(with_nodes(&["health", "--all"]).code, Some(69));
        let waited = with_nodes(&["health", "--all", "--wait", "300ms", "--json"]);
        assert_eq!(waited.code, Some(69), "{waited:?}");
        assert!(
            waited.err.contains("timed out after 300ms") && waited.err.contains(&down),
            "{waited:?}"
        );
        let report: serde_json::Value = serde_json::from_str(&waited.out).expect("one report");
        assert_eq!(report["all_voting"], false);
    }
}

#[test]
fn nodes_that_restarted_empty_respond_but_cannot_vote() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = servers.urls().join(",");
    let with_nodes = |words: &[&str]| run(&[words, &["--nodes", &nodes]].concat());
    assert_eq!(
        with_nodes(&["health", "--all", "--wait", "30s"]).code,
        Some(0)
    );
    assert_eq!(with_nodes(&["ticket", "a", "--ttl", "1h"]).code, Some(0));
    servers[1].restart_empty();
    servers[2].restart_empty();
    for command in [&["health"][..], &["inspect", "a"]] {
        let ran = with_nodes(command);
        assert!(ran.out.contains(": 1 of 3 nodes can vote"), "{ran:?}");
    }
}
