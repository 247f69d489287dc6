//! The client sends only conditional lock commands, never reuses an owner token, and never counts a server twice.

use std::collections::HashSet;

use quorlock::ErrorKind;
use quorlock_server_tests::locks;
use quorlock_test_support::{Monitor, Observed, ServerKind, Servers, Source};

use crate::helpers::{assert_nothing_held, blocking, five, mark_as_used, within};

#[test]
fn servers_see_only_conditional_commands_and_no_token_twice() {
    let servers = five();
    let monitors: Vec<Monitor> = servers.iter().map(|server| server.monitor()).collect();
    let rivals: Vec<_> = (0..4)
        .map(|rival| {
            let client = blocking(&servers.urls());
            std::thread::spawn(move || {
                for round in 0..25 {
                    if rival == 0 && round % 5 == 0 {
                        drop(client.mutex("a").try_acquire(()).expect("healthy"));
                        continue;
                    }
                    let guard = client
                        .mutex("a")
                        .acquire(within(30_000))
                        .expect("acquired after waiting");
                    guard.extend().expect("held");
                    if round % 8 == 0 {
                        let ticket = guard.detach().expect("held");
                        client
                            .adopt(&ticket)
                            .expect("the only adopter")
                            .complete()
                            .expect("held");
                    } else {
                        guard.release().expect("held");
                    }
                }
            })
        })
        .collect();
    for rival in rivals {
        rival.join().expect("no panic");
    }
    assert_nothing_held(&servers);
    for monitor in &monitors {
        let commands = monitor.commands();
        let (mut claimed, mut released) = (HashSet::new(), HashSet::new());
        for command in &commands {
            let describe = || {
                format!(
                    "{:?} {} {:?}",
                    command.source,
                    command.name(),
                    command.args.get(1)
                )
            };
            match command.source {
                Source::Tcp(_) => {
                    let Some(token) = command.args.iter().find(|arg| arg.starts_with("q1.")) else {
                        assert!(touches_no_lock(command), "{}", describe());
                        continue;
                    };
                    // The number of keys identifies the script: a release has six, and an acquire has five.
                    let keys = command.args.get(2).map(String::as_str);
                    match (command.name().as_str(), keys) {
                        ("SET", _) | ("EVAL" | "EVALSHA", Some("5")) => {
                            let guarded = command.name() != "SET"
                                || command.args[3..6] == ["NX", "GET", "PX"];
                            assert!(guarded, "{}", describe());
                            assert!(
                                !released.contains(token),
                                "claimed after its release: {token}"
                            );
                            claimed.insert((token, command.source.clone()));
                        }
                        ("DELIFEQ" | "DELEX", _) | ("EVAL" | "EVALSHA", Some("6")) => {
                            released.insert(token);
                        }
                        ("EVAL" | "EVALSHA", _) => {}
                        _ => panic!("{}", describe()),
                    }
                }
                Source::Script if command.args.get(1).is_some_and(|key| key == "a") => {
                    check_script(command)
                }
                _ => {}
            }
        }
        let tokens: HashSet<_> = claimed.iter().map(|(token, _)| token).collect();
        assert!(tokens.len() >= 90, "{} claims seen", tokens.len());
        assert_eq!(tokens.len(), claimed.len(), "a token of two clients");
    }
}

/// Returns true for the commands that need no owner token: connection setup, counters, queues and capability probes.
fn touches_no_lock(command: &Observed) -> bool {
    let about = command.args.get(1).map_or("", String::as_str);
    match command.name().as_str() {
        "HELLO" | "SUBSCRIBE" | "CLIENT" | "SELECT" | "TIME" | "EVAL" | "EVALSHA" => true,
        "INFO" | "CONFIG" => true,
        "ZADD" => about.starts_with("quorlock:fence") || about == "quorlock:probe",
        "ZRANGE" => about == "quorlock:fence",
        "EXISTS" | "SET" if about.ends_with(":waiting") => true,
        "EXISTS" => about.ends_with(":queue") || about == "quorlock:probe",
        "DELIFEQ" | "DELEX" | "SET" => about == "quorlock:probe",
        "GET" => about == "quorlock:probe",
        // A renewal, which cannot shorten a TTL, and the `MGET` that then checks the owners.
        "PEXPIRE" => command.args.last().is_some_and(|option| option == "GT"),
        "MGET" => true,
        "MSETEX" => command.args[2] == "quorlock:probe",
        _ => false,
    }
}

/// Checks a script's command on the lock key. A script may read, expire or delete the key, because it compares the
/// owner atomically. Every `SET` must set or keep a TTL.
fn check_script(command: &Observed) {
    let has = |word: &str| {
        command
            .args
            .iter()
            .any(|arg| arg.eq_ignore_ascii_case(word))
    };
    match command.name().as_str() {
        "SET" => assert!(
            has("PX") || has("KEEPTTL"),
            "a key without a TTL: {}",
            command.args.len()
        ),
        "GET" | "DEL" | "PEXPIRE" | "PTTL" | "EXISTS" => {}
        other => panic!("{other} on the lock key"),
    }
}

#[test]
fn one_server_under_two_names_is_a_configuration_error() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(2, kind);
        let twin = format!("redis://localhost:{}", servers[0].port());
        let urls = [servers[0].url(), twin, servers[1].url()];
        // If a majority needs both names of the server, the first attempt detects the duplicate.
        mark_as_used(&servers);
        servers[1].kill();
        for nodes in [&urls[..2], &urls[..]] {
            let client = blocking(nodes);
            let error = client
                .mutex("a")
                .acquire(within(5_000))
                .expect_err("one server votes twice");
            assert_eq!(error.kind(), ErrorKind::Config, "{error}");
            let field = error.field().expect("named");
            assert!(field == "nodes[0]" || field == "nodes[1]", "{error}");
        }
        servers[1].restart();
        mark_as_used(&servers);
        assert_nothing_held(&servers);
        // Two distinct servers are a valid majority of three entries, so success requires the key on both.
        let client = blocking(&urls);
        for _ in 0..20 {
            match client.mutex("a").acquire(within(5_000)) {
                Ok(guard) => {
                    let holders = servers
                        .iter()
                        .filter(|server| locks(server) == ["a"])
                        .count();
                    assert_eq!(holders, 2, "{kind:?}");
                    drop(guard.release());
                }
                Err(error) => assert_eq!(error.kind(), ErrorKind::Config, "{error}"),
            }
        }
        assert_nothing_held(&servers);
    }
}
