//! Tests that a permanent rejection of a password or by an ACL fails the call immediately, and that the minimum ACL
//! permissions are sufficient.

use std::thread;
use std::time::{Duration, Instant};

use quorlock::{ErrorKind, Fencing, Released, blocking};
use quorlock_server_tests::locks;
use quorlock_test_support::{Monitor, ServerKind, ServerOptions, Servers, eventually};

use crate::health::warnings::documented_rule;
use crate::helpers::{
    LONG, assert_nothing_held, assert_unavailable, blocking, mark_as_used, patient, within,
};

const LEAST: &str = "on >pw ~app:* resetchannels -@all +set +get +del +pexpire +eval +evalsha";
const LEAST_PLAIN: &str = "on >pw ~app:* resetchannels -@all +set";

fn as_user(servers: &Servers, fencing: Fencing) -> blocking::Client {
    let urls: Vec<String> = servers
        .iter()
        .map(|server| server.url_as("locker", "pw"))
        .collect();
    patient()
        .key_prefix("app:")
        .fencing(fencing)
        .connect(&urls)
        .expect("valid")
        .into()
}

#[test]
fn invalid_or_missing_password_on_a_majority_fails_immediately() {
    for kind in ServerKind::tested() {
        let locked = Servers::start(2, ServerOptions::new(kind).password("right"));
        let open = Servers::start(1, kind);
        // An unused node cannot vote here, so one rejection would end an attempt before the second is known.
        mark_as_used(&open);
        let missing: Vec<String> = locked.urls();
        let wrong: Vec<String> = locked
            .iter()
            .map(|server| server.url_as("", "wrong"))
            .collect();
        for mut urls in [missing, wrong] {
            urls.extend(open.urls());
            let client = blocking(&urls);
            let began = Instant::now();
            let error = client
                .mutex("a")
                .acquire(within(60_000))
                .expect_err("rejected permanently");
            assert_unavailable(&error, 3, 2, &[quorlock::FaultClass::Permission]);
            assert_eq!(error.attempts(), 1, "{error}");
            assert!(
                began.elapsed() < Duration::from_secs(20),
                "{:?}",
                began.elapsed()
            );
        }
        assert_nothing_held(&open);
        // A rejection by a minority does not matter once the servers have been used before.
        mark_as_used(&locked);
        let urls: Vec<String> = open
            .urls()
            .into_iter()
            .chain([locked[0].url_as("", "right"), locked[1].url()])
            .collect();
        let guard = blocking(&urls)
            .mutex("a")
            .acquire(within(10_000))
            .expect("two of three");
        guard.release().expect("held");
    }
}

#[test]
fn minimum_permissions_support_all_mutex_operations() {
    for kind in ServerKind::tested() {
        let rules = format!("{LEAST} +zadd +zscore");
        let servers = Servers::start(3, ServerOptions::new(kind).user("locker", &rules));
        let (ours, theirs) = (
            as_user(&servers, Fencing::Required),
            as_user(&servers, Fencing::Required),
        );
        let first = ours.mutex("a").acquire(within(10_000)).expect("allowed");
        assert!(
            theirs
                .mutex("a")
                .try_acquire(())
                .expect("answered")
                .is_none()
        );
        first.extend().expect("allowed");
        // Without permissions for queues and Pub/Sub, the waiter polls.
        let waiting = thread::spawn(move || theirs.mutex("a").acquire(within(30_000)));
        eventually(LONG, "the key has our prefix", || {
            locks(&servers[0]) == ["app:a"]
        });
        let ticket = first.detach().expect("allowed");
        let adopted = ours.adopt(&ticket).expect("allowed");
        assert!(adopted.fencing_token() > first.fencing_token());
        adopted.complete().expect("held");
        let second = waiting
            .join()
            .expect("no panic")
            .expect("acquired after waiting");
        assert!(second.fencing_token() > adopted.fencing_token(), "{kind:?}");
        second.release().expect("held");
        ours.inspect("a").expect("a report");
        ours.health().expect("a report");
        assert_nothing_held(&servers);
    }
}

#[test]
fn locks_work_without_fencing_tokens_if_the_acl_denies_the_counters() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(3, ServerOptions::new(kind).user("locker", LEAST));
        let client = as_user(&servers, Fencing::Auto);
        let guard = client.mutex("a").acquire(within(10_000)).expect("allowed");
        assert_eq!(guard.fencing_token(), None, "{kind:?}");
        guard.extend().expect("allowed");
        let ticket = guard.detach().expect("allowed");
        let adopted = client.adopt(&ticket).expect("allowed");
        adopted.complete().expect("held");
        let strict = as_user(&servers, Fencing::Required);
        let error = strict.mutex("a").acquire(within(10_000));
        let error = error.expect_err("a token is required");
        assert_eq!(error.field(), Some("fencing"), "{error}");
        assert_nothing_held(&servers);
    }
}

#[test]
#[ignore = "long: needs another server version"]
fn mutex_works_if_the_acl_allows_only_set_and_a_compare_and_delete_command() {
    let (kind, delete) = match Servers::start(1, ServerKind::Valkey)[0].compare_delete() {
        Some(delete) => (ServerKind::Valkey, delete),
        None => (ServerKind::Valkey9, "DELIFEQ"),
    };
    let rules = format!("{LEAST_PLAIN} +{delete}");
    let servers = Servers::start(3, ServerOptions::new(kind).user("locker", &rules));
    let (ours, theirs) = (
        as_user(&servers, Fencing::Auto),
        as_user(&servers, Fencing::Auto),
    );
    let monitors: Vec<Monitor> = servers.iter().map(|server| server.monitor()).collect();
    let first = ours.mutex("a").acquire(within(10_000)).expect("allowed");
    assert_eq!(first.fencing_token(), None, "the ACL denies fencing");
    assert!(
        theirs
            .mutex("a")
            .try_acquire(())
            .expect("answered")
            .is_none()
    );
    first.extend().expect("SET IFEQ");
    let waiting = thread::spawn(move || theirs.mutex("a").acquire(within(30_000)));
    assert_eq!(first.release().expect("held"), Released::Released);
    waiting
        .join()
        .expect("no panic")
        .expect("acquired after waiting")
        .release()
        .expect("held");
    assert_nothing_held(&servers);
    for command in monitors.iter().flat_map(Monitor::tcp_commands) {
        let guarded = command.args.iter().any(|arg| {
            ["NX", "IFEQ"]
                .iter()
                .any(|word| arg.eq_ignore_ascii_case(word))
        });
        match command.name().as_str() {
            "SET" => assert!(guarded, "SET with no condition"),
            "DELIFEQ" | "DELEX" | "HELLO" | "CLIENT" => {}
            other => panic!("{other} is not needed"),
        }
    }
    // If fencing is required but unavailable, the call fails immediately.
    let demanding = as_user(&servers, Fencing::Required);
    let error = demanding
        .mutex("a")
        .acquire(within(60_000))
        .expect_err("the ACL denies fencing");
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert_eq!(error.field(), Some("fencing"), "{error}");
    assert_nothing_held(&servers);
}

#[test]
fn missing_permission_is_detected_before_a_lock_is_granted() {
    let permissions = ["set", "get", "del", "pexpire", "eval", "evalsha"];
    for missing in permissions {
        let rules: Vec<String> = permissions
            .iter()
            .filter(|permission| **permission != missing)
            .map(|permission| format!("+{permission}"))
            .collect();
        let rules = format!("on >pw ~app:* resetchannels -@all {}", rules.join(" "));
        let options = ServerOptions::new(ServerKind::Valkey).user("locker", &rules);
        let servers = Servers::start(3, options);
        let locked = as_user(&servers, Fencing::Auto)
            .mutex("a")
            .acquire(within(60_000));
        let error = locked.expect_err("the lock could not be renewed or released");
        assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{missing}");
        assert!(error.to_string().contains("PEXPIRE"), "{missing}: {error}");
        assert_nothing_held(&servers);
    }
}

#[test]
fn user_without_permissions_fails_without_retries() {
    for kind in ServerKind::tested() {
        for rules in [
            "on >pw ~app:* -@all",
            "on >pw ~other:* +@all",
            "on >pw ~app:* -@all +get +eval +evalsha",
        ] {
            let servers = Servers::start(3, ServerOptions::new(kind).user("locker", rules));
            let error = as_user(&servers, Fencing::Auto)
                .mutex("a")
                .acquire(within(60_000))
                .expect_err("no permissions");
            assert_eq!(
                error.kind(),
                ErrorKind::QuorumUnavailable,
                "{kind:?} {rules}: {error}"
            );
            assert_eq!(error.attempts(), 1, "{kind:?} {rules}: {error}");
        }
    }
}

#[test]
fn documented_permissions_support_every_lock_type_without_acl_denials() {
    // Without the words `ACL SETUSER app`, and with the commands that the page adds for this server.
    let rule = documented_rule()[3..].join(" ").replace("hunter2", "pw");
    let sample = Servers::start(1, ServerKind::Valkey);
    let optional = ["delifeq", "delex", "msetex"].into_iter();
    let optional = optional.filter(|command| sample[0].has_command(command));
    let rules = optional.fold(rule, |rules, command| format!("{rules} +{command}"));
    let servers = Servers::start(
        3,
        ServerOptions::new(ServerKind::Valkey).user("locker", &rules),
    );
    let (ours, theirs) = (
        as_user(&servers, Fencing::Required),
        as_user(&servers, Fencing::Required),
    );
    let wait = || within(20_000);
    let after = |held: quorlock::blocking::Guard, next: &dyn Fn() -> quorlock::blocking::Guard| {
        thread::scope(|scope| {
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(300));
                held.release().expect("held");
            });
            next().release().expect("held");
        });
    };
    let (mine, other) = (ours.mutex("a"), theirs.mutex("a"));
    after(mine.acquire(()).expect("free"), &|| {
        other.acquire(wait()).expect("acquired after waiting")
    });
    let (mine, other) = (ours.semaphore("b", 1), theirs.semaphore("b", 1));
    after(mine.acquire(()).expect("free"), &|| {
        other.acquire(wait()).expect("acquired after waiting")
    });
    let (mine, other) = (ours.rwlock("c"), theirs.rwlock("c"));
    after(mine.read().acquire(()).expect("free"), &|| {
        other
            .write()
            .acquire(wait())
            .expect("acquired after waiting")
    });
    let guard = mine.upgradeable().acquire(()).expect("free");
    guard.upgrade(wait()).expect("no readers");
    after(guard, &|| {
        other
            .read()
            .acquire(wait())
            .expect("acquired after waiting")
    });
    let (mine, other) = (ours.multi(["d", "e"]), theirs.multi(["e", "d"]));
    after(mine.acquire(()).expect("free"), &|| {
        other.acquire(wait()).expect("acquired after waiting")
    });
    let job = ours.once("f", Duration::from_secs(60));
    job.begin(())
        .expect("open")
        .expect("not done")
        .complete()
        .expect("held");
    assert!(job.is_done().expect("open"));
    let ticket = ours
        .mutex("g")
        .acquire(())
        .expect("free")
        .detach()
        .expect("held");
    let adopted = theirs.adopt(&ticket).expect("once");
    adopted.extend().expect("held");
    adopted.complete().expect("held");
    assert!(ours.inspect("a").expect("open").holder.is_none());
    assert!(ours.health().expect("a report").has_quorum());
    for server in &servers {
        let refused = server.command(&["ACL", "LOG"]);
        assert!(refused.items().is_empty(), "{refused:?}");
    }
}
