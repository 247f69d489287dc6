//! What weakens locks is told when a client is first connected, and not only by `health`.

use std::sync::{Arc, Mutex};
use std::thread;

use quorlock::{Event, EventKind, NodeStatus, blocking};
use quorlock_test_support::{Rule, Ruling, Server, ServerKind, ServerOptions, Service, eventually};

use crate::helpers::{LONG, patient, within};
use crate::jobs::turns_and_schedules::{check_run_history, check_schedules, check_turns};

/// What a client was warned of: the names and the texts.
type Told = Arc<Mutex<Vec<(String, String)>>>;

/// A client of `url`, and what it was warned of.
fn warned(url: &str) -> (blocking::Client, Told) {
    let told = Told::default();
    let hears = Arc::clone(&told);
    let on_event = move |event: &Event| {
        if event.kind == EventKind::Warned {
            let warning = (event.detail.clone().into_owned(), event.cause.clone());
            hears.lock().expect("no panic").push(warning);
        }
    };
    let client = patient()
        .key_prefix("app:")
        .restart_guard(quorlock::RestartGuard::On)
        .on_event(on_event)
        .connect([url])
        .expect("valid");
    (client.into(), told)
}

/// A server with a user `u` of these rights, and with these settings.
fn server(kind: ServerKind, rights: &str, settings: &[&str]) -> Server {
    let rules = format!("on >hunter2 ~app:* resetchannels {rights}");
    let options = ServerOptions::new(kind).user("u", &rules);
    let options = settings.iter().fold(options, |all, one| all.config(*one));
    Server::start_with(&options).expect("starts")
}

#[test]
fn each_weakness_is_told_once() {
    const LEAST: &str = "-@all +set +get +del +pexpire +eval +evalsha";
    const ALL: &str = "&app:quorlock:wake:* +@all";
    let evicts = ["maxmemory 100mb", "maxmemory-policy volatile-lru"];
    let cases: [(&str, &[&str], &[&str], &str); 5] = [
        ("+@all", &[], &["no_channels"], "&app:quorlock:wake:*"),
        (
            LEAST,
            &[],
            &["few_rights", "unguarded"],
            "no fencing token and no queue",
        ),
        (ALL, &evicts, &["evicts"], "volatile-lru"),
        ("+@all", &evicts, &["no_channels", "evicts"], "volatile-lru"),
        // Without a limit nothing is ever evicted.
        (ALL, &evicts[1..], &[], ""),
    ];
    for kind in ServerKind::tested() {
        for (rights, settings, expected, says) in cases {
            let server = server(kind, rights, settings);
            let monitor = server.monitor();
            let (client, told) = warned(&server.url_as("u", "hunter2"));
            let lock = || {
                client
                    .mutex("a")
                    .acquire(within(30_000))
                    .expect("free")
                    .release()
            };
            lock().expect("held");
            eventually(LONG, "the last question", || {
                let commands = monitor.tcp_commands();
                rights == LEAST
                    || commands
                        .iter()
                        .any(|one| one.args.contains(&"memory".to_owned()))
            });
            eventually(LONG, "all is told", || {
                told.lock().expect("no panic").len() == expected.len()
            });
            // A new connection is no news.
            assert!(server.command(&["CLIENT", "KILL", "USER", "u"]).int() >= Some(1));
            lock().expect("held");
            let health = client.health().expect("open");
            client.close(LONG).expect("closed");
            let told = told.lock().expect("no panic");
            let names: Vec<&str> = told.iter().map(|(name, _)| &**name).collect();
            assert_eq!(names, expected, "{kind:?} {rights}");
            let text: Vec<&str> = told.iter().map(|(_, text)| &**text).collect();
            let text = text.join("\n");
            assert!(text.contains(says) && !text.contains("hunter2"), "{text}");
            for name in expected {
                let by_health = health.warnings.iter().filter(|one| one.name() == *name);
                assert_eq!(
                    by_health.count(),
                    1,
                    "{kind:?} {rights}: {:?}",
                    health.warnings
                );
            }
        }
    }
}

/// Each provider has words of its own. That a server serves all else tells that it is scripts which it refuses.
#[test]
#[ignore = "long: needs another server version"]
fn scripts_refused_in_unknown_words_leave_plain_locks_and_a_warning() {
    let server = Server::start(ServerKind::Valkey9);
    for words in ["ERR not part of your plan", "FORBIDDEN scripting is off"] {
        let no_scripts = Rule::new(move |command| match &command[0].to_ascii_uppercase()[..] {
            b"EVAL" | b"EVALSHA" => Ruling::refuse(words),
            _ => Ruling::Pass,
        });
        let service = Service::start(&server, no_scripts);
        let (client, told) = warned(&service.url());
        let guard = client
            .mutex("a")
            .acquire(within(30_000))
            .expect("in plain words");
        assert_eq!(guard.fencing_token(), None);
        guard.extend().expect("held");
        guard.release().expect("held");
        eventually(LONG, "the warning", || {
            let told = told.lock().expect("no panic");
            told.iter().any(|(name, _)| name == "few_rights")
        });
    }
}

/// Returns the ACL rule that users copy from the documentation.
pub(crate) fn documented_rule() -> Vec<String> {
    let page = include_str!("../../../../../docs/operations/acl.md");
    let mut lines = page.lines();
    let rule = lines.find(|line| line.starts_with("ACL SETUSER app "));
    let rule = rule
        .expect("the page has a rule")
        .replace("PASSWORD", "hunter2");
    rule.split(' ').map(str::to_owned).collect()
}

#[test]
fn the_documented_rights_give_everything() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        assert!(server.command(&documented_rule()).is_ok(), "{kind:?}");
        let (client, told) = warned(&server.url_as("app", "hunter2"));
        let (other, _) = warned(&server.url_as("app", "hunter2"));

        let mutex = client.mutex("a").acquire(within(30_000)).expect("free");
        assert!(mutex.fencing_token().is_some());
        mutex.extend().expect("held");
        let waiting = thread::spawn({
            let mutex = other.mutex("a");
            move || mutex.acquire(within(30_000)).expect("its turn").release()
        });
        let waits = |name: &str| {
            let nodes = other.inspect(name).expect("open").nodes;
            nodes[0].waiters > Some(0) || nodes[0].sharers_waiting > Some(0)
        };
        eventually(LONG, "it waits", || waits("a"));
        let ticket = mutex.detach().expect("held");
        let adopted = other.adopt(&ticket).expect("good");
        adopted.release().expect("held");
        waiting.join().expect("no panic").expect("held");

        let both = client.multi(["a", "b"]).acquire(()).expect("free");
        both.release().expect("held");

        let once = client.once("job", LONG).begin(()).expect("answered");
        once.expect("not done").release().expect("held");
        assert!(client.once("job", LONG).is_done().expect("answered"));

        check_turns(&client, std::slice::from_ref(&server), "app:");
        check_schedules(&client);
        check_run_history(&client);

        // Who wants one permit passes who waits for more than there are.
        let slots = client.semaphore("s", 3);
        let two = slots.acquire(within(30_000).permits(2)).expect("free");
        let waiting = thread::spawn({
            let slots = other.semaphore("s", 3);
            move || {
                slots
                    .acquire(within(30_000).permits(3))
                    .expect("its turn")
                    .release()
            }
        });
        let queued = || slots.inspect().expect("open").nodes[0].waiters == Some(1);
        eventually(LONG, "it waits", queued);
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
            move || read.acquire(within(30_000)).expect("its turn").release()
        });
        eventually(LONG, "it waits", || waits("page"));
        upgradeable.downgrade().expect("held");
        waiting.join().expect("no panic").expect("held");
        upgradeable.release().expect("held");

        let health = client.health().expect("open");
        let names: Vec<&str> = health.warnings.iter().map(|one| one.name()).collect();
        assert_eq!(names, ["no_persistence", "no_spare"], "{kind:?}");
        assert_eq!(*told.lock().expect("no panic"), [], "{kind:?}");
    }
}

/// What a service refuses is named before any work begins, and not by its words alone.
#[test]
fn refusals_of_services_name_their_cause() {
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
        let (client, _) = warned(&format!("{}{options}", service.url()));
        let error = client.mutex("a").acquire(within(300)).expect_err("refused");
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

/// Whoever rents a server cannot set everything there, and hears what can be done.
#[test]
fn health_advises_what_a_service_allows() {
    let full = |options: ServerOptions| {
        let options = options.config("maxmemory 100mb");
        Server::start_with(&options.config("maxmemory-policy volatile-ttl")).expect("starts")
    };
    let server = full(ServerOptions::new(ServerKind::Redis82.or_default()));
    let service = Service::start(&server, Rule::without(&["CONFIG"]));
    let health = warned(&service.url()).0.health().expect("open");
    let told: Vec<String> = health.warnings.iter().map(ToString::to_string).collect();
    let names: Vec<&str> = health.warnings.iter().map(|one| one.name()).collect();
    assert_eq!(
        names,
        ["evicts", "no_persistence", "no_spare"],
        "the important one first"
    );
    assert!(told[0].contains("parameter group or console"), "{told:?}");
    assert!(told[1].contains("a managed plan"), "{told:?}");
    assert!(!told.iter().any(|text| text.contains("CONFIG")), "{told:?}");
}

/// A server without clusters is told apart from a cluster that is away.
#[test]
fn a_cluster_that_is_none_is_named() {
    let server = Server::start(ServerKind::Valkey);
    let dragonfly = Rule::new(
        |command| match command[0].eq_ignore_ascii_case(b"CLUSTER") {
            true => Ruling::refuse("ERR Cluster is disabled. Use --cluster_mode=yes to enable."),
            false => Ruling::Pass,
        },
    );
    let service = Service::start(&server, dragonfly);
    for url in [server.url(), service.url()] {
        let (client, _) = warned(&url.replace("redis://", "redis+cluster://"));
        let error = client
            .mutex("a")
            .acquire(within(300))
            .expect_err("no cluster");
        assert!(error.to_string().contains("not in cluster mode"), "{error}");
    }
}
