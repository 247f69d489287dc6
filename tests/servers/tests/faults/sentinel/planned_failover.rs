//! Tests how the client handles `SENTINEL FAILOVER` while the old primary is healthy and stays writable.
//!
//! A node "votes" if its reply counts towards the majority that a lock needs.
//! The "restart guard" excludes a server that may have lost data from the majority until its locks have expired.

use std::net::SocketAddr;
use std::time::Duration;

use quorlock::{Client, ClientBuilder, RestartGuard, blocking};
use quorlock_test_support::{CodeBlock, Proxy, Server, ServerKind, eventually};

use crate::helpers::{LONG, patient, patient_with_ttl, within};
use crate::sentinel::failures::{Group, info};

/// Options of a URL that logs in at the sentinels as the user of [`restrict`].
const RESTRICTED: &str = "?sentinel_user=app&sentinel_password=secret";

pub(crate) fn connect(builder: ClientBuilder, url: &str) -> blocking::Client {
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

pub(crate) fn start_failover(group: &Group) {
    start_failover_with(group, &[]);
}

fn start_failover_with(group: &Group, options: &[&str]) {
    let command = [&["SENTINEL", "FAILOVER", "main"], options].concat();
    eventually(LONG, "a failover starts", || {
        let leader = group.sentinels.last().expect("a sentinel");
        let reply = leader.try_command(&command);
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
    assert_no_grant_is_lost_by(group, url, &connect(with_long_ttl(), url));
}

fn with_long_ttl() -> ClientBuilder {
    Client::builder().ttl(Duration::from_secs(120))
}

fn assert_no_grant_is_lost_by(group: &Group, url: &str, connected: &blocking::Client) {
    let first = connected.mutex("first").acquire(within(10_000));
    let first = first.expect("free");
    start_failover(group);
    let (mut granted, mut clients, mut number) = (Vec::new(), Vec::new(), 0);
    eventually(LONG, "a lock is granted by the new primary", || {
        number += 1;
        let mut is_switched = false;
        // A new client every few rounds. Its call waits while the failover is in progress.
        let newcomer = (number % 8 == 0).then(|| connect(with_long_ttl(), url));
        for (index, client) in std::iter::once(connected).chain(&newcomer).enumerate() {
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
#[ignore = "long: needs another server version"]
fn failover_is_detected_in_time_if_the_sentinels_deny_subscribe() {
    let group = Group::start(ServerKind::Redis62);
    restrict(&group, &["+sentinel"]);
    assert_no_grant_is_lost(&group, &group.url(RESTRICTED));
}

#[test]
#[ignore = "long: needs another server version"]
fn documented_sentinel_permissions_suffice_on_redis_6_2() {
    let blocks = CodeBlock::of_page("docs/operations/connecting.md");
    let rule = blocks
        .iter()
        .find(|block| block.code.starts_with("+sentinel"));
    let rule: Vec<&str> = rule
        .expect("the page has the rule")
        .code
        .split_whitespace()
        .collect();
    let group = Group::start(ServerKind::Redis62);
    restrict(&group, &rule);
    let client = connect(patient(), &group.url(RESTRICTED));
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    assert_eq!(warning(&client, "sentinel_acl"), None);
    guard.release().expect("held");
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
#[ignore = "long: slow"]
fn restart_guard_prevents_overlap_if_sentinels_allow_only_the_address_query() {
    let group = Group::start(ServerKind::Valkey);
    restrict(&group, &["+sentinel|get-master-addr-by-name"]);
    let guarded = || {
        let builder = patient_with_ttl(Duration::from_secs(3));
        connect(builder, &group.url(RESTRICTED))
    };
    let warns = |client: &blocking::Client| {
        let warnings = client.health().expect("a report").warnings;
        warnings.iter().any(|one| one.name() == "sentinel_acl")
    };
    let unguarded = || patient().restart_guard(RestartGuard::Off);
    assert!(warns(&connect(unguarded(), &group.url(RESTRICTED))));
    assert!(!warns(&connect(unguarded(), &group.url(""))));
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

/// A group behind one address, such as a Kubernetes Service, and a client that holds a lock through that address.
struct FixedAddress {
    held: blocking::Guard,
    client: blocking::Client,
    proxy: Proxy,
    group: Group,
}

impl FixedAddress {
    fn start(kind: ServerKind) -> FixedAddress {
        let group = Group::start(kind);
        for sentinel in group.sentinels.iter() {
            // Sentinel's defaults, so that a slow machine neither starts nor aborts a failover.
            sentinel.expect_ok(&[
                "SENTINEL",
                "SET",
                "main",
                "down-after-milliseconds",
                "30000",
            ]);
            sentinel.expect_ok(&["SENTINEL", "SET", "main", "failover-timeout", "180000"]);
        }
        let proxy = Proxy::start(group.primary.addr());
        let client = Self::connect(&proxy);
        let held = client.mutex("held").acquire(within(30_000)).expect("free");
        eventually(LONG, "the replica has caught up", || {
            has_key(&group.replica, "held")
        });
        FixedAddress {
            held,
            client,
            proxy,
            group,
        }
    }

    fn connect(proxy: &Proxy) -> blocking::Client {
        connect(patient_with_ttl(Duration::from_secs(600)), &proxy.url())
    }

    /// Promotes the replica. Only new connections reach it.
    fn fail_over(&self, options: &[&str]) {
        start_failover_with(&self.group, options);
        let leader = self.group.sentinels.last().expect("a sentinel");
        let address = format!(":{},", self.group.replica.port());
        // A sentinel suspends its work for 30 s if the machine pauses for 2 s.
        eventually(3 * LONG, "the replica is promoted", || {
            info(leader, &address)
        });
        self.proxy.redirect(self.group.replica.addr());
    }

    /// Returns whether the connected client acquires a lock that a new client holds on the new primary.
    fn grants_a_lock_twice(&self) -> bool {
        let newcomer = Self::connect(&self.proxy);
        let _first = newcomer.mutex("new").acquire(within(30_000)).expect("free");
        assert!(has_key(&self.group.replica, "new"));
        matches!(self.client.mutex("new").try_acquire(()), Ok(Some(_)))
    }

    fn assert_lock_has_moved(self) {
        eventually(LONG, "the held lock is renewed", || {
            self.held.extend().is_ok()
        });
        assert!(has_key(&self.group.replica, "held"));
        self.held.release().expect("held");
        assert!(!has_key(&self.group.replica, "held"));
    }
}

/// The control for the two procedures in `docs/concepts/server-failures.md`.
#[test]
#[ignore = "long: slow"]
fn plain_failover_behind_a_fixed_address_grants_a_lock_twice() {
    let service = FixedAddress::start(ServerKind::Valkey);
    service.fail_over(&[]);
    // The sentinels would demote the old primary in about ten seconds.
    service.group.sentinels.iter().for_each(Server::kill);
    assert!(service.grants_a_lock_twice());
}

#[test]
#[ignore = "long: needs another server version"]
fn coordinated_failover_behind_a_fixed_address_keeps_one_holder() {
    let service = FixedAddress::start(ServerKind::Valkey9);
    service.fail_over(&["COORDINATED"]);
    assert!(!service.grants_a_lock_twice());
    service.assert_lock_has_moved();
}

#[test]
#[ignore = "long: needs another server version"]
fn failover_with_paused_writes_behind_a_fixed_address_keeps_one_holder() {
    let service = FixedAddress::start(ServerKind::Redis62);
    let old = &service.group.primary;
    old.expect_ok(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    service.fail_over(&[]);
    assert!(!service.grants_a_lock_twice());
    let port = service.group.replica.port().to_string();
    // A sentinel that also demotes the server closes its connections.
    for command in [
        &["REPLICAOF", "127.0.0.1", &port][..],
        &["CLIENT", "UNPAUSE"],
    ] {
        eventually(LONG, "the old primary accepts the command", || {
            old.try_command(command)
                .is_ok_and(|reply| reply.error().is_none())
        });
    }
    service.assert_lock_has_moved();
}

fn url_of(sentinel: SocketAddr, options: &str) -> String {
    format!("redis+sentinel://{sentinel}/main{options}")
}

/// Returns the message of the health warning called `name`.
pub(crate) fn warning(client: &blocking::Client, name: &str) -> Option<String> {
    let warnings = client.health().expect("a report").warnings;
    warnings
        .iter()
        .find(|one| one.name() == name)
        .map(ToString::to_string)
}

#[test]
#[ignore = "long: tight time limit"]
fn failover_is_detected_in_time_if_the_url_has_only_a_load_balancer() {
    let group = Group::start(ServerKind::Valkey);
    let balancer = Proxy::start(group.sentinels[0].addr());
    assert_no_grant_is_lost(&group, &url_of(balancer.addr(), ""));
}

#[test]
#[ignore = "long: slow"]
fn dead_sentinel_is_reported_and_does_not_stop_locking() {
    let group = Group::start(ServerKind::Redis62.or_default());
    let through = |index: usize| connect(patient(), &url_of(group.sentinels[index].addr(), ""));
    let running = through(0);
    eventually(LONG, "all sentinels are watched", || {
        warning(&running, "sentinel_unwatched")
            .or(warning(&running, "sentinel_down"))
            .is_none()
    });
    // The running client must find the primary again without the only sentinel in its URL.
    group.sentinels[0].kill();
    let dead = group.sentinels[0].addr().to_string();
    for client in [running, through(1), connect(patient(), &group.url(""))] {
        eventually(LONG, "the dead sentinel is reported", || {
            warning(&client, "sentinel_down")
                .is_some_and(|message| message.contains(&format!("down: {dead}")))
        });
        group.primary.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        let guard = client.mutex("a").acquire(within(10_000)).expect("free");
        guard.release().expect("held");
    }
}

#[test]
#[ignore = "long: slow"]
fn sentinel_that_cannot_be_watched_is_reported_and_its_failover_keeps_locks() {
    let group = Group::start(ServerKind::Valkey);
    restrict(
        &group,
        &["+sentinel|get-master-addr-by-name", "+sentinel|master"],
    );
    // This user can discover the other sentinels, but cannot log in to them.
    group.sentinels[0].command(&["ACL", "SETUSER", "local", "on", ">secret", "+sentinel"]);
    let builder = || patient().ttl(Duration::from_secs(3600));
    let cases = [
        (RESTRICTED, "+sentinel|sentinels".to_owned()),
        (
            "?sentinel_user=local&sentinel_password=secret",
            group.sentinels[2].addr().to_string(),
        ),
    ];
    let holders = cases.map(|(options, cause)| {
        let client = connect(builder(), &url_of(group.sentinels[0].addr(), options));
        eventually(LONG, "the unwatched sentinel is reported", || {
            warning(&client, "sentinel_unwatched").is_some_and(|message| message.contains(&cause))
        });
        let guard = client.mutex(&cause).acquire(within(10_000)).expect("free");
        (client, guard)
    });
    start_failover(&group);
    for (client, guard) in holders {
        eventually(LONG, "the new primary is guarded", || {
            warning(&client, "guarded").is_some()
        });
        client.mutex("new").try_acquire(()).expect_err("guarded");
        guard.extend().expect("the new primary has the key");
    }
}

#[test]
#[ignore = "long: needs a server with a compare-and-delete command"]
fn node_with_unwatched_sentinels_votes_if_the_acl_denies_the_restart_guard() {
    let group = Group::start(ServerKind::Valkey9);
    restrict(
        &group,
        &["+sentinel|get-master-addr-by-name", "+sentinel|master"],
    );
    for denied in ["-time", "-@scripting"] {
        group
            .primary
            .command(&["ACL", "SETUSER", "default", "+@all", denied]);
        let client = connect(patient(), &url_of(group.sentinels[0].addr(), RESTRICTED));
        let guard = client.mutex(denied).acquire(within(10_000)).expect(denied);
        guard.release().expect("held");
        assert!(warning(&client, "unguarded").is_some(), "{denied}");
    }
}

#[test]
#[ignore = "long: slow"]
fn client_follows_its_url_to_new_sentinels_while_the_old_ones_keep_running() {
    let (old, new) = std::thread::scope(|scope| {
        let old = scope.spawn(|| Group::start(ServerKind::Valkey));
        let new = Group::start(ServerKind::Valkey);
        (old.join().expect("no panic"), new)
    });
    // The old deployment then has the higher epoch.
    start_failover(&old);
    let balancer = Proxy::start(old.sentinels[0].addr());
    let client = connect(with_long_ttl(), &url_of(balancer.addr(), ""));
    let attempts = std::cell::Cell::new(0);
    let locks_on = |server: &Server| {
        // An interrupted attempt can leave its key behind, so each attempt uses a new name.
        let name = format!("probe-{}", attempts.replace(attempts.get() + 1));
        let guard = client.mutex(&name).try_acquire(()).ok().flatten();
        guard.is_some_and(|guard| {
            let found = has_key(server, &name);
            guard.release().is_ok() && found
        })
    };
    eventually(LONG, "the old deployment has failed over", || {
        info(&old.sentinels[0], &format!(":{},", old.replica.port())) && locks_on(&old.replica)
    });
    balancer.redirect(new.sentinels[0].addr());
    balancer.cut();
    eventually(LONG, "a lock in the new deployment", || {
        locks_on(&new.primary)
    });
    assert_no_grant_is_lost_by(&new, &url_of(balancer.addr(), ""), &client);
}
