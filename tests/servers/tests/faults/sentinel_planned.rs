//! `SENTINEL FAILOVER` while the old primary is healthy and stays writable.

use std::time::Duration;

use quorlock::{Client, ClientBuilder, RestartGuard, blocking};
use quorlock_test_support::{Server, ServerKind, eventually};

use crate::rig::{LONG, patient, within};
use crate::sentinel::Group;

/// Options of a URL that logs in at the sentinels as the user of [`restrict`].
const RESTRICTED: &str = "?sentinel_user=app&sentinel_password=secret";

fn connect(builder: ClientBuilder, url: &str) -> blocking::Client {
    builder.connect([url]).expect("valid").into()
}

/// Adds a user to every sentinel that may run only `commands`.
fn restrict(group: &Group, commands: &[&str]) {
    let user = ["ACL", "SETUSER", "app", "on", ">secret", "-@all"];
    for sentinel in group.sentinels.iter() {
        let reply = sentinel.command(&[&user, commands].concat());
        assert_eq!(reply.text().as_deref(), Some("OK"));
    }
}

fn start_failover(group: &Group) {
    eventually(LONG, "a failover starts", || {
        let reply = group.sentinels[2].try_command(&["SENTINEL", "FAILOVER", "main"]);
        reply.is_ok_and(|reply| reply.text().as_deref() == Some("OK"))
    });
}

/// Uses a new connection, because a promotion closes the existing ones.
fn has_key(server: &Server, key: &str) -> bool {
    let mut connection = server.connect().expect("connects");
    let reply = connection.command(&["EXISTS", key]).expect("replies");
    reply.int() == Some(1)
}

/// Acquires new locks throughout a failover, with a connected client and with new clients. The new primary must have
/// every lock that was granted: it would grant a missing one again.
fn assert_no_grant_is_lost(group: &Group, url: &str) {
    let builder = || Client::builder().ttl(Duration::from_secs(120));
    let connected = connect(builder(), url);
    let first = connected.mutex("first").acquire(within(10_000));
    let first = first.expect("free");
    start_failover(group);
    let (mut granted, mut clients, mut number) = (Vec::new(), Vec::new(), 0);
    eventually(LONG, "a lock is granted by the new primary", || {
        number += 1;
        let mut is_switched = false;
        // A new client every few rounds. Its call waits while the failover is in progress.
        let newcomer = (number % 8 == 0).then(|| connect(builder(), url));
        for (index, client) in std::iter::once(&connected).chain(&newcomer).enumerate() {
            let name = format!("{number}-{index}");
            if let Ok(Some(guard)) = client.mutex(&name).try_acquire(()) {
                is_switched |= index == 0 && !has_key(&group.primary, &name);
                granted.push((name, guard));
            }
        }
        clients.extend(newcomer);
        is_switched
    });
    let names = granted.iter().map(|(name, _)| name);
    let lost: Vec<_> = names
        .filter(|name| !has_key(&group.replica, name))
        .collect();
    assert!(lost.is_empty(), "only on the old primary: {lost:?}");
    eventually(LONG, "the first lock is renewed", || first.extend().is_ok());
    first.release().expect("held");
    assert!(!has_key(&group.replica, "first"));
}

#[test]
fn no_lock_is_granted_by_the_old_primary_after_the_promotion() {
    let group = Group::start(ServerKind::Valkey);
    // A sentinel that is down does not matter. The other two are a majority.
    group.sentinels[0].kill();
    assert_no_grant_is_lost(&group, &group.url(""));
}

#[test]
fn failover_is_detected_in_time_if_the_sentinels_deny_subscribe() {
    let group = Group::start(ServerKind::Redis62);
    restrict(&group, &["+sentinel"]);
    assert_no_grant_is_lost(&group, &group.url(RESTRICTED));
}

#[test]
fn client_that_connects_during_a_failover_does_not_use_the_old_primary() {
    let group = Group::start(ServerKind::Valkey);
    start_failover(&group);
    eventually(LONG, "the replica is promoted", || {
        let info = group.replica.try_command(&["INFO", "replication"]).ok();
        info.and_then(|info| info.text())
            .is_some_and(|info| info.contains("role:master"))
    });
    let client = connect(patient(), &group.url(""));
    let guard = client.mutex("a").acquire(within(30_000)).expect("free");
    assert!(has_key(&group.replica, "a"));
    assert!(!has_key(&group.primary, "a"));
    guard.release().expect("held");
}

#[test]
fn restart_guard_prevents_overlap_if_sentinels_allow_only_the_address_query() {
    let group = Group::start(ServerKind::Valkey);
    restrict(&group, &["+sentinel|get-master-addr-by-name"]);
    let guarded = || {
        let builder = patient().restart_guard(RestartGuard::On);
        connect(builder.ttl(Duration::from_secs(3)), &group.url(RESTRICTED))
    };
    let warns = |client: &blocking::Client| {
        let warnings = client.health().expect("a report").warnings;
        warnings.iter().any(|one| one.name() == "sentinel_acl")
    };
    assert!(warns(&connect(patient(), &group.url(RESTRICTED))));
    assert!(!warns(&connect(patient(), &group.url(""))));
    let old = guarded();
    let first = old.mutex("a").acquire(within(10_000)).expect("free");
    start_failover(&group);
    let port = group.replica.port().to_string();
    eventually(LONG, "every sentinel names the new primary", || {
        group.sentinels.iter().all(|sentinel| {
            let info = sentinel.command(&["INFO", "sentinel"]).text();
            info.is_some_and(|info| info.contains(&format!(":{port},")))
        })
    });
    // Returns when the new primary votes. Until then the first holder has either moved there or lost its lease.
    let new = guarded();
    let other = new.mutex("b").acquire(within(30_000)).expect("free");
    let second = new.mutex("a").try_acquire(()).expect("a reply");
    assert!(!(first.is_held() && second.is_some()), "two holders");
    other.release().expect("held");
}
