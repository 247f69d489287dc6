//! A client warns about unsafe settings and missing permissions when it first connects, and also in `health`.
//!
//! "Plain commands" are ordinary Redis commands, such as `SET NX`, that the client sends instead of a Lua script.

use std::sync::{Arc, Mutex};
use std::thread;

use quorlock::{Event, EventKind, NodeStatus, blocking};
use quorlock_test_support::{
    Decision, Rule, Server, ServerKind, ServerOptions, Service, eventually,
};

use crate::helpers::{LONG, patient, within};
use crate::jobs::turns_and_schedules::{check_run_history, check_schedules, check_turns};

/// The name and message of each warning that a client emitted.
type Warnings = Arc<Mutex<Vec<(String, String)>>>;

/// Returns a client for `url`, and the warnings that it emits.
fn connect_with_warnings(url: &str) -> (blocking::Client, Warnings) {
    let emitted = Warnings::default();
    let recorded = Arc::clone(&emitted);
    let on_event = move |event: &Event| {
        if event.kind == EventKind::Warned {
            let warning = (event.detail.clone().into_owned(), event.cause.clone());
            recorded.lock().expect("no panic").push(warning);
        }
    };
    let client = patient()
        .key_prefix("app:")
        .restart_guard(quorlock::RestartGuard::On)
        .on_event(on_event)
        .connect([url])
        .expect("valid");
    (client.into(), emitted)
}

/// Starts a server with these settings, and with a user `u` that has these permissions.
fn server(kind: ServerKind, permissions: &str, settings: &[&str]) -> Server {
    let rules = format!("on >hunter2 ~app:* resetchannels {permissions}");
    let options = ServerOptions::new(kind).user("u", &rules);
    let options = settings.iter().fold(options, |all, one| all.config(*one));
    Server::start_with(&options).expect("starts")
}

#[test]
fn each_warning_is_emitted_once() {
    const LEAST: &str = "-@all +set +get +del +pexpire +eval +evalsha";
    const ALL: &str = "&app:quorlock:wake:* +@all";
    let evicts = ["maxmemory 100mb", "maxmemory-policy allkeys-lru"];
    let cases: [(&str, &[&str], &[&str], &str); 6] = [
        ("+@all", &[], &["no_channels"], "&app:quorlock:wake:*"),
        (
            LEAST,
            &[],
            &["few_rights", "unguarded"],
            "no fencing token and no queue",
        ),
        (ALL, &evicts, &["evicts"], "allkeys-lru"),
        ("+@all", &evicts, &["no_channels", "evicts"], "allkeys-lru"),
        // Copies protect the records from this policy.
        (ALL, &[evicts[0], "maxmemory-policy volatile-lru"], &[], ""),
        // Without a limit nothing is ever evicted.
        (ALL, &evicts[1..], &[], ""),
    ];
    for kind in ServerKind::tested() {
        for (permissions, settings, expected, expected_text) in cases {
            let server = server(kind, permissions, settings);
            let monitor = server.monitor();
            let (client, emitted) = connect_with_warnings(&server.url_as("u", "hunter2"));
            let lock = || {
                client
                    .mutex("a")
                    .acquire(within(30_000))
                    .expect("free")
                    .release()
            };
            lock().expect("held");
            eventually(LONG, "the client's last background query", || {
                let commands = monitor.tcp_commands();
                permissions == LEAST
                    || commands
                        .iter()
                        .any(|one| one.args.contains(&"memory".to_owned()))
            });
            eventually(LONG, "all warnings are emitted", || {
                emitted.lock().expect("no panic").len() == expected.len()
            });
            // A reconnect must not repeat the warnings.
            assert!(server.command(&["CLIENT", "KILL", "USER", "u"]).int() >= Some(1));
            lock().expect("held");
            let health = client.health().expect("open");
            client.close(LONG).expect("closed");
            let emitted = emitted.lock().expect("no panic");
            let names: Vec<&str> = emitted.iter().map(|(name, _)| &**name).collect();
            assert_eq!(names, expected, "{kind:?} {permissions}");
            let text: Vec<&str> = emitted.iter().map(|(_, text)| &**text).collect();
            let text = text.join("\n");
            assert!(
                text.contains(expected_text) && !text.contains("hunter2"),
                "{text}"
            );
            for name in expected {
                let by_health = health.warnings.iter().filter(|one| one.name() == *name);
                assert_eq!(
                    by_health.count(),
                    1,
                    "{kind:?} {permissions}: {:?}",
                    health.warnings
                );
            }
        }
    }
}

/// Each provider uses a different error message. If all other commands work, the client concludes that scripts are
/// disabled.
#[test]
#[ignore = "long: needs another server version"]
fn unknown_script_rejection_falls_back_to_plain_commands_with_a_warning() {
    let server = Server::start(ServerKind::Valkey9);
    for words in ["ERR not part of your plan", "FORBIDDEN scripting is off"] {
        let no_scripts = Rule::new(move |command| match &command[0].to_ascii_uppercase()[..] {
            b"EVAL" | b"EVALSHA" => Decision::reject(words),
            _ => Decision::Pass,
        });
        let service = Service::start(&server, no_scripts);
        let (client, emitted) = connect_with_warnings(&service.url());
        let guard = client
            .mutex("a")
            .acquire(within(30_000))
            .expect("acquired with plain commands");
        assert_eq!(guard.fencing_token(), None);
        guard.extend().expect("held");
        guard.release().expect("held");
        eventually(LONG, "the warning", || {
            let emitted = emitted.lock().expect("no panic");
            emitted.iter().any(|(name, _)| name == "few_rights")
        });
    }
}

/// Returns the ACL rule that users copy from the documentation.
pub(crate) fn documented_rule() -> Vec<String> {
    let page = include_str!("../../../../../docs/operations/connecting.md");
    let mut lines = page.lines();
    let rule = lines.find(|line| line.starts_with("ACL SETUSER app "));
    let rule = rule
        .expect("the page has a rule")
        .replace("PASSWORD", "hunter2");
    rule.split(' ').map(str::to_owned).collect()
}

#[test]
fn documented_permissions_enable_every_feature_without_warnings() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        assert!(server.command(&documented_rule()).is_ok(), "{kind:?}");
        let (client, emitted) = connect_with_warnings(&server.url_as("app", "hunter2"));
        let (other, _) = connect_with_warnings(&server.url_as("app", "hunter2"));

        let mutex = client.mutex("a").acquire(within(30_000)).expect("free");
        assert!(mutex.fencing_token().is_some());
        mutex.extend().expect("held");
        let waiting = thread::spawn({
            let mutex = other.mutex("a");
            move || {
                mutex
                    .acquire(within(30_000))
                    .expect("acquired after waiting")
                    .release()
            }
        });
        let waits = |name: &str| {
            let nodes = other.inspect(name).expect("open").nodes;
            nodes[0].waiters > Some(0) || nodes[0].sharers_waiting > Some(0)
        };
        eventually(LONG, "the waiter is queued", || waits("a"));
        let ticket = mutex.detach().expect("held");
        let adopted = other.adopt(&ticket).expect("good");
        adopted.complete().expect("held");
        waiting.join().expect("no panic").expect("held");

        let both = client.multi(["a", "b"]).acquire(()).expect("free");
        both.release().expect("held");

        let once = client.once("job", LONG).begin(()).expect("answered");
        once.expect("not done").complete().expect("held");
        assert!(client.once("job", LONG).is_done().expect("answered"));

        check_turns(&client, std::slice::from_ref(&server), "app:");
        check_schedules(&client);
        check_run_history(&client);

        // A request for one permit overtakes a waiter that needs more permits than are free.
        let slots = client.semaphore("s", 3);
        let two = slots.acquire(within(30_000).permits(2)).expect("free");
        let waiting = thread::spawn({
            let slots = other.semaphore("s", 3);
            move || {
                slots
                    .acquire(within(30_000).permits(3))
                    .expect("acquired after waiting")
                    .release()
            }
        });
        let queued = || slots.inspect().expect("open").nodes[0].waiters == Some(1);
        eventually(LONG, "the waiter is queued", queued);
        let one = slots.acquire(within(30_000)).expect("free");
        one.release().expect("held");
        two.release().expect("held");
        waiting.join().expect("no panic").expect("held");

        let page = client.rwlock("page");
        let upgradeable = page.upgradeable().acquire(()).expect("free");
        let reader = other.rwlock("page").read().acquire(()).expect("free");
        reader.release().expect("held");
        upgradeable.upgrade(within(30_000)).expect("alone");
        let waiting = thread::spawn({
            let read = other.rwlock("page").read();
            move || {
                read.acquire(within(30_000))
                    .expect("acquired after waiting")
                    .release()
            }
        });
        eventually(LONG, "the waiter is queued", || waits("page"));
        upgradeable.downgrade().expect("held");
        waiting.join().expect("no panic").expect("held");
        upgradeable.release().expect("held");

        let health = client.health().expect("open");
        let names: Vec<&str> = health.warnings.iter().map(|one| one.name()).collect();
        assert_eq!(names, ["no_persistence", "no_spare"], "{kind:?}");
        assert_eq!(*emitted.lock().expect("no panic"), [], "{kind:?}");
    }
}

/// If a service rejects a command, the error explains the cause before any work starts, instead of only quoting the
/// reply.
#[test]
fn rejections_by_services_name_their_cause() {
    let server = Server::start(ServerKind::Valkey);
    let cases = [
        (
            Rule::without(&["WAIT"]),
            "?min_replicas=1",
            "min_replicas needs WAIT",
        ),
        (Rule::plan_limit(0), "", "the service plan's command limit"),
        (
            Rule::connection_limit(0),
            "",
            "reached its connection limit",
        ),
    ];
    for (rule, options, cause) in cases {
        let service = Service::start(&server, rule);
        let (client, _) = connect_with_warnings(&format!("{}{options}", service.url()));
        let error = client
            .mutex("a")
            .acquire(within(300))
            .expect_err("rejected");
        let NodeStatus::Faulted(fault) = &error.outcomes()[0].status else {
            panic!("{error}")
        };
        assert!(fault.detail.contains(cause), "{cause}: {error}");
        let health = client.health().expect("open");
        assert!(
            health.warnings[0].to_string().contains(cause),
            "{:?}",
            health.warnings
        );
    }
}

/// Users of a managed service cannot run `CONFIG SET`, so the advice names the options that they do have.
#[test]
fn health_advice_fits_a_managed_service() {
    let full = |options: ServerOptions| {
        let options = options.config("maxmemory 100mb");
        Server::start_with(&options.config("maxmemory-policy volatile-ttl")).expect("starts")
    };
    let server = full(ServerOptions::new(ServerKind::Redis82.or_default()));
    let service = Service::start(&server, Rule::without(&["CONFIG"]));
    let health = connect_with_warnings(&service.url())
        .0
        .health()
        .expect("open");
    let emitted: Vec<String> = health.warnings.iter().map(ToString::to_string).collect();
    let names: Vec<&str> = health.warnings.iter().map(|one| one.name()).collect();
    assert_eq!(
        names,
        ["evicts", "no_persistence", "no_spare"],
        "the important one first"
    );
    assert!(
        emitted[0].contains("parameter group or console"),
        "{emitted:?}"
    );
    assert!(emitted[1].contains("a managed plan"), "{emitted:?}");
    assert!(
        !emitted.iter().any(|text| text.contains("CONFIG")),
        "{emitted:?}"
    );
}

/// The error distinguishes a server that is not in cluster mode from an unreachable cluster.
#[test]
fn cluster_url_for_a_standalone_server_is_reported() {
    let server = Server::start(ServerKind::Valkey);
    let dragonfly = Rule::new(
        |command| match command[0].eq_ignore_ascii_case(b"CLUSTER") {
            true => Decision::reject("ERR Cluster is disabled. Use --cluster_mode=yes to enable."),
            false => Decision::Pass,
        },
    );
    let service = Service::start(&server, dragonfly);
    for url in [server.url(), service.url()] {
        let (client, _) = connect_with_warnings(&url.replace("redis://", "redis+cluster://"));
        let error = client
            .mutex("a")
            .acquire(within(300))
            .expect_err("no cluster");
        assert!(error.to_string().contains("not in cluster mode"), "{error}");
    }
}
