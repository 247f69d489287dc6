//! Tests `health --all --wait`, and the rolling restart of `docs/operations/changing-servers.md`.

use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorlock::blocking::Client;
use quorlock::{AcquireOptions, PublishOptions};
use quorlock_test_support::{CodeBlock, Server, ServerKind, Servers, TempDir};

use crate::rig::{ALL_NODES, Ran, Running, run};

/// Returns the block that names this file as its test.
fn documented_script() -> String {
    CodeBlock::of_page("docs/operations/changing-servers.md")
        .into_iter()
        .find(|block| block.test.as_deref() == Some("core/cli/tests/command/rolling_restart.rs"))
        .expect("the rolling restart script")
        .code
}

/// Runs the documented script on the first `count` servers, and calls `start` to start a server. Returns the script's
/// result and the number of restarts.
fn run_script(servers: &Servers, count: usize, start: fn(&Server)) -> (Ran, usize) {
    // This `ssh` asks the test to run the command, and prints the test's reply.
    // It is a function, because executing a new file fails while another thread's child process has the file open.
    let ssh = "exec 3>&1; trap 'echo exited' EXIT; ssh() { echo \"ssh $*\" >&3; read -r reply; echo \"$reply\"; }";
    let bin = TempDir::new().expect("a directory");
    symlink(env!("CARGO_BIN_EXE_quorlock"), bin.path().join("quorlock")).expect("linked");
    let path = format!(
        "{}:{}",
        bin.path().display(),
        std::env::var("PATH").expect("set")
    );
    let names: Vec<String> = (0..count).map(|index| index.to_string()).collect();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{ssh}\n{}", documented_script())])
        .env_clear()
        .env("PATH", path)
        .env("QUORLOCK_NODES", servers.urls().join(","))
        .env("SERVERS", names.join(" "))
        .env("LONGEST_TTL", "5")
        .stdin(Stdio::piped());
    let script = Running::spawn(shell);
    let mut restarts = 0;
    loop {
        let line = script.line();
        let words: Vec<&str> = line.split(' ').collect();
        let (server, command) = match &words[..] {
            ["exited"] => return (script.end(), restarts),
            ["ssh", name, command @ ..] => {
                (&servers[name.parse::<usize>().expect("an index")], command)
            }
            _ => continue,
        };
        let reply = match command {
            ["sudo", "systemctl", "start" | "restart", "valkey"] => {
                start(server);
                restarts += 1;
                None
            }
            ["valkey-cli", "-e", command @ ..] => match server.try_command(command) {
                Ok(reply) => reply.int().map(|number| number.to_string()),
                Err(_) if command[0] == "SHUTDOWN" => None,
                Err(error) => panic!("{line}: {error}"),
            },
            _ => panic!("unknown command: {line}"),
        };
        let mut input = script.child.stdin.as_ref().expect("piped");
        writeln!(input, "{}", reply.unwrap_or_default()).expect("written");
    }
}

#[test]
#[ignore = "long: slow"]
fn the_documented_procedure_keeps_locks_tickets_and_records_without_persistence() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = Client::connect(servers.urls()).expect("valid");
    let options = AcquireOptions::new().ttl(Duration::from_secs(5));
    let guard = client.mutex("importer").acquire(options).expect("free");
    let job = |name| client.once(name, Duration::from_secs(7 * 24 * 3600));
    let publish = |name| {
        let options = PublishOptions::new().ticket_ttl(Duration::from_secs(3600));
        let published = job(name).publish(options, Ok::<_, quorlock::Error>);
        published.expect("a majority")
    };
    let ticket = publish("queued").expect("a new job");
    let paid = job("paid").begin(()).expect("free").expect("a new job");
    paid.complete().expect("held");

    // Two restarts already erase a quorum.
    let (ended, restarts) = run_script(&servers, 2, Server::restart);
    assert_eq!((ended.code, restarts), (Some(0), 2), "{ended:?}");
    assert!(guard.is_held(), "{:?}", guard.loss());
    for server in &servers {
        assert_eq!(server.command(&["EXISTS", "importer"]).int(), Some(1));
    }

    // Only the restarted servers remain.
    servers[2].kill();
    let is_done = job("paid").is_done().expect("a majority");
    let is_queued = publish("queued").is_none();
    assert_eq!((is_done, is_queued), (true, true));
    let worker = client.adopt(&ticket).expect("a valid ticket");
    worker.complete().expect("held");
}

#[test]
#[ignore = "long: slow"]
fn the_documented_procedure_lets_the_servers_vote_without_an_application() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = servers.urls().join(",");
    let lock = |ttl| {
        let words = ["run", "a", "--ttl", ttl, "--wait", "5s", "--nodes", &nodes];
        let ran = run(&[&words[..], &["--", "true"]].concat());
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    lock("5s");
    let (ended, restarts) = run_script(&servers, 1, Server::restart);
    assert_eq!((ended.code, restarts), (Some(0), 1), "{ended:?}");
    // If the restarted server were still guarded, this TTL would prolong its wait.
    servers[2].kill();
    lock("10m");
}

#[test]
#[ignore = "long: slow"]
fn the_documented_procedure_stops_at_a_server_that_lost_its_disk() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let (ended, restarts) = run_script(&servers, 2, Server::restart_empty);
    assert_eq!((ended.code, restarts), (Some(1), 1), "{ended:?}");
}

#[test]
fn all_fails_while_any_node_is_down_or_guarded() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = servers.urls().join(",");
    let with_nodes = |words: &[&str]| run(&[words, &["--nodes", &nodes, ALL_NODES]].concat());
    assert_eq!(
        with_nodes(&["health", "--all", "--wait", "30s"]).code,
        Some(0)
    );
    assert_eq!(with_nodes(&["ticket", "a", "--ttl", "1h"]).code, Some(0));
    let down = servers[2].url();
    for fault in [Server::kill, Server::restart_empty] {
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
    let with_nodes = |words: &[&str]| run(&[words, &["--nodes", &nodes, ALL_NODES]].concat());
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
