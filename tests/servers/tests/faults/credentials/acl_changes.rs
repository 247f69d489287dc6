//! Tests an ACL that changes while clients are running.

use std::thread;
use std::time::Duration;

use quorlock::{Error, Released, blocking};
use quorlock_server_tests::locks;
use quorlock_test_support::{Reply, Server, ServerKind, ServerOptions, eventually};
use tokio::task::JoinSet;

use crate::eviction::cache::{deliver, pay, publish};
use crate::helpers::{LONG, assert_nothing_held, blocking, client, patient_with_ttl, within};
use crate::jobs::full_server::{self, LOCK_TYPES};

/// The time in which running clients use a repaired ACL.
const RECOVERY: Duration = Duration::from_secs(10);

const EVERYTHING: &str = "~* &* +@all";

fn start(kind: ServerKind) -> (Server, [String; 1]) {
    let options = ServerOptions::new(kind).user("app", &format!("on >pw {EVERYTHING}"));
    let server = options.start().expect("starts");
    let url = server.url_as("app", "pw");
    (server, [url])
}

fn set_acl(server: &Server, rules: &str) {
    let command = ["ACL", "SETUSER", "app"]
        .into_iter()
        .chain(rules.split(' '));
    server.expect_ok(&Vec::from_iter(command));
}

/// Closes the user's connections, as `ACL LOAD` does, and waits for the client's next attempt to connect.
fn disconnect(server: &Server) {
    server.expect_ok(&["ACL", "LOG", "RESET"]);
    server.command(&["CLIENT", "KILL", "USER", "app"]);
    eventually(LONG, "a handshake with fewer permissions", || {
        !server.command(&["ACL", "LOG"]).items().is_empty()
    });
}

/// Returns the number of marks that record a completed job.
fn records(server: &Server) -> usize {
    let keys = server.command(&["KEYS", "*:spent:*"]);
    let keys = keys.items().iter().filter_map(Reply::text);
    let is_record = |key: &String| {
        key.ends_with(":once") || server.command(&["GET", key]).text().as_deref() == Some("spent")
    };
    keys.filter(is_record).count()
}

/// Returns the keys of the held locks, without the crash records of running jobs.
fn held(server: &Server) -> Vec<String> {
    let keys = locks(server).into_iter();
    keys.filter(|key| !key.ends_with(":unfinished")).collect()
}

/// Ends a job of each lock type under `rules`, and checks that the jobs keep their locks until the ACL is repaired.
async fn check_jobs_that_end_under(
    kind: ServerKind,
    rules: &str,
    reconnects: bool,
    can_write: bool,
) {
    let (server, url) = start(kind);
    let worker = patient_with_ttl(LONG).connect(&url).expect("valid");
    let (mut guards, mut tickets) = (Vec::new(), Vec::new());
    for name in LOCK_TYPES {
        let ticket = full_server::publish(&worker, name, || ()).await;
        let ticket = ticket.expect("free");
        guards.push(worker.adopt(&ticket).await.expect("adopted"));
        tickets.push(ticket);
    }
    let before = held(&server);
    set_acl(&server, rules);
    if reconnects {
        disconnect(&server);
    }
    let releases = guards
        .into_iter()
        .map(|guard| async move { guard.finish().await });
    for result in JoinSet::from_iter(releases).join_all().await {
        let is_expected = match &result {
            Ok(released) => can_write && matches!(released, Released::Unknown(_)),
            Err(error) => !can_write && error.to_string().contains("may run again"),
        };
        assert!(is_expected, "{kind:?}: {result:?}");
    }
    // A run-once job also has a mark for its ticket.
    let expected = if can_write { LOCK_TYPES.len() + 1 } else { 0 };
    assert_eq!(
        (records(&server), held(&server)),
        (expected, before),
        "{kind:?}"
    );

    set_acl(&server, EVERYTHING);
    assert_nothing_held(std::slice::from_ref(&server));
    let other = client(&url);
    for ticket in &tickets {
        assert!(
            !full_server::runs(&other, ticket).await,
            "{kind:?} {ticket:?}"
        );
    }
}

#[tokio::test]
async fn job_that_ends_while_scripts_are_denied_is_recorded() {
    for kind in ServerKind::tested() {
        for reconnects in [true, false] {
            check_jobs_that_end_under(kind, "-@scripting", reconnects, true).await;
        }
    }
}

#[tokio::test]
async fn job_that_cannot_be_recorded_keeps_its_lock_and_fails() {
    let check =
        |reconnects| check_jobs_that_end_under(ServerKind::Valkey, "-set", reconnects, false);
    tokio::join!(check(true), check(false));
}

#[test]
fn job_completes_while_scripts_are_denied() {
    for reconnects in [true, false] {
        let (server, url) = start(ServerKind::Valkey);
        let worker = blocking(&url);
        let ordinary = worker.mutex("a").publish((), Ok::<_, Error>);
        let tickets = [publish(&worker, "payment"), ordinary];
        let tickets = tickets.map(|ticket| ticket.expect("free").expect("new"));
        let guards = tickets
            .each_ref()
            .map(|ticket| worker.adopt(ticket).expect("adopted"));
        set_acl(&server, "-@scripting");
        if reconnects {
            disconnect(&server);
        }
        // The restart marker is due for a check, which the ACL denies too.
        thread::sleep(Duration::from_millis(200));
        for guard in guards {
            guard.complete().expect("recorded");
        }
        let open = worker.once("other", LONG).is_done();
        assert!(open.is_err(), "only a script can read the copies: {open:?}");
        set_acl(&server, EVERYTHING);
        for ticket in &tickets {
            assert!(!deliver(&blocking(&url), ticket).expect("responds"));
        }
    }
}

#[test]
fn handler_succeeds_if_the_acl_is_repaired_while_it_waits_for_its_record() {
    let (server, url) = start(ServerKind::Valkey);
    let worker = blocking(&url);
    let ticket = publish(&worker, "payment").expect("free").expect("new");
    thread::scope(|scope| {
        let handled = worker.handle(&ticket, (), |_| {
            set_acl(&server, "-@all");
            scope.spawn(|| {
                thread::sleep(Duration::from_millis(500));
                set_acl(&server, EVERYTHING);
            });
            Ok::<_, Error>(())
        });
        assert_eq!(
            (handled.expect("recorded"), records(&server)),
            (Some(()), 2)
        );
    });
}

/// Returns true if a new payment runs with a fencing token.
fn works(client: &blocking::Client, number: &mut u32) -> bool {
    *number += 1;
    let job = client.once(format!("payment:{number}"), LONG);
    let guard = job.begin(within(0)).ok().flatten();
    let has_token =
        guard.is_some_and(|guard| guard.fencing_token().is_some() && guard.complete().is_ok());
    has_token && client.rwlock("a").read().acquire(within(0)).is_ok()
}

/// Breaks and repairs the ACL in several ways. `recover` must show that the client works again.
fn check_repairs(recover: impl Fn(&blocking::Client, &str) + Sync) {
    let mistakes = [
        "-@write",
        "-@scripting",
        "-evalsha",
        "-@sortedset",
        "-time",
        "resetkeys ~other:*",
    ];
    thread::scope(|scope| {
        for (rules, reconnects) in mistakes
            .iter()
            .flat_map(|rules| [(rules, true), (rules, false)])
        {
            let recover = &recover;
            scope.spawn(move || {
                let (server, url) = start(ServerKind::Valkey);
                let (client, case) = (blocking(&url), format!("{rules}, {reconnects}"));
                pay(&client, "before");
                set_acl(&server, rules);
                if reconnects {
                    disconnect(&server);
                }
                thread::sleep(Duration::from_millis(200));
                assert!(!works(&client, &mut 1_000_000), "{case}");
                set_acl(&server, EVERYTHING);
                recover(&client, &case);
            });
        }
    });
}

#[test]
fn busy_client_recovers_after_the_acl_is_repaired() {
    check_repairs(|client, case| {
        let mut number = 0;
        eventually(RECOVERY, case, || {
            thread::sleep(Duration::from_millis(100));
            works(client, &mut number)
        });
    });
}

#[test]
#[ignore = "long: slow"]
fn first_call_of_an_idle_client_succeeds_after_the_acl_is_repaired() {
    check_repairs(|client, case| {
        thread::sleep(RECOVERY);
        assert!(works(client, &mut 0), "{case}");
    });
}

#[test]
#[ignore = "long: slow"]
fn waiter_subscribes_after_channels_are_granted() {
    let (server, url) = start(ServerKind::Valkey);
    set_acl(&server, "resetchannels");
    let (holder, waiter) = (blocking(&[server.url()]), blocking(&url));
    let held = holder.mutex("a").acquire(()).expect("free");
    let channels = || server.command(&["PUBSUB", "CHANNELS"]).items().len();
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.mutex("a").acquire(within(30_000)));
        eventually(LONG, "the waiter is queued", || {
            holder.inspect("a").expect("a report").nodes[0].waiters == Some(1)
        });
        let before = channels();
        set_acl(&server, EVERYTHING);
        eventually(RECOVERY, "the waiter subscribes", || channels() > before);
        held.release().expect("held");
        drop(waiting.join().expect("no panic").expect("acquired"));
    });
}
