//! Everything that reads, lists or deletes a completion record also finds its copy.

use std::thread;
use std::time::{Duration, SystemTime};

use quorlock::testing::types::tag_for_slot;
use quorlock::{Error, JobState, ListOptions, blocking};
use quorlock_test_support::{
    Cluster, Rule, Server, ServerKind, ServerOptions, Servers, Service, eventually,
};

use super::cache::{self, RETENTION, configure, copies, deliver, evict_marks, pay, publish};
use crate::health::warnings::documented_rule;
use crate::helpers::{LONG, blocking, client, patient};
use crate::jobs::full_server::{self, LOCK_TYPES};
use crate::managed_services::lua54;

const CACHE: &str = "maxmemory 100mb\nmaxmemory-policy volatile-lru";

fn find_done(client: &quorlock::Client, prefix: &str) -> Vec<String> {
    let finding = client.start_find_done(prefix, 10_000, ListOptions::new());
    finding.wait().expect("scanned").found
}

/// Completes a job, evicts its record on `servers`, and checks every reader of the record. Then forgets the job.
fn check_evicted_record(client: &quorlock::Client, servers: &[Server]) {
    let worker = blocking::Client::from(client.clone());
    let (ticket, job) = (pay(&worker, "payment"), worker.once("payment", RETENTION));
    let due = SystemTime::now();
    let fire = || {
        let schedule = worker.schedule("report");
        let firing = schedule.firing(Some(due)).expect("valid");
        let guard = firing.begin(()).expect("responds");
        guard.map(|guard| guard.complete().expect("recorded"))
    };
    assert!(fire().is_some());
    servers.iter().for_each(evict_marks);

    assert!(fire().is_none());
    assert!(job.is_done().expect("responds"));
    assert!(job.begin(()).expect("responds").is_none());
    assert!(!deliver(&worker, &ticket).expect("responds"));
    assert_eq!(publish(&worker, "payment").expect("responds"), None);
    let inspection = worker.inspect_all("payment").expect("responds");
    assert_eq!(inspection.lock.job_state, Some(JobState::Done));
    for left in [inspection.done_for, inspection.lock.job_remaining] {
        assert!(
            left > Some(RETENTION / 2) && left <= Some(RETENTION),
            "{left:?}"
        );
    }
    assert_eq!(find_done(client, "pay"), ["payment"]);

    assert!(job.forget().expect("removed"));
    assert!(find_done(client, "").is_empty());
    pay(&worker, "payment");
}

#[test]
fn evicted_record_is_read_and_forgotten_with_the_documented_permissions() {
    let rule = documented_rule()[3..].join(" ") + " +scan +getrange";
    for kind in ServerKind::tested() {
        for count in [1, 3] {
            let options = ServerOptions::new(kind).config(CACHE).user("app", &rule);
            let servers = Servers::start(count, options);
            let urls = servers.iter().map(|server| server.url_as("app", "hunter2"));
            let client = patient().key_prefix("app:").connect(urls).expect("valid");
            check_evicted_record(&client, &servers);
        }
    }
}

#[test]
fn records_have_copies_if_the_server_hides_its_settings() {
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, Rule::without(&["INFO", "CONFIG"]));
    check_evicted_record(&client(&[service.url()]), &[server]);
}

#[test]
#[ignore = "long: slow"]
fn copies_work_in_lua_5_4() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    let service = Service::start(&server, Rule::strict_scripts().and(lua54::rule(&server)));
    let client = patient().connect_timeout(LONG).connect([service.url()]);
    check_evicted_record(&client.expect("valid"), &[server]);
    let mut errors = service.errors().into_iter();
    assert_eq!(errors.find(|error| error.contains("error: ")), None);
}

#[tokio::test]
async fn ticket_of_every_lock_type_stays_spent_after_its_mark_is_evicted() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    let client = client(&[server.url()]);
    for name in LOCK_TYPES {
        let ticket = full_server::publish(&client, name, || ())
            .await
            .expect("free");
        assert!(full_server::runs(&client, &ticket).await, "{name}");
        evict_marks(&server);
        // The first refusal writes a new mark, which must not hide the copy.
        for _ in 0..2 {
            assert!(!full_server::runs(&client, &ticket).await, "{name}");
        }
        evict_marks(&server);
        cache::delete_copies(&server);
        assert!(full_server::runs(&client, &ticket).await, "{name}");
    }
}

#[test]
fn running_clients_follow_changes_of_the_memory_settings() {
    let server = Server::start(ServerKind::Valkey);
    let [worker, checker, publisher] = [(); 3].map(|()| blocking(&[server.url()]));
    for (client, name) in [(&worker, "a"), (&checker, "b"), (&publisher, "c")] {
        pay(client, name);
    }
    assert_eq!(copies(&server), 0);

    configure(&server, "maxmemory", "100mb");
    configure(&server, "maxmemory-policy", "volatile-lru");
    thread::sleep(Duration::from_millis(1_100));
    pay(&worker, "payment");
    evict_marks(&server);
    // Each of these calls is the first one after the change.
    assert!(
        checker
            .once("payment", RETENTION)
            .is_done()
            .expect("responds")
    );
    assert_eq!(publish(&publisher, "payment").expect("responds"), None);

    configure(&server, "maxmemory-policy", "noeviction");
    thread::sleep(Duration::from_millis(1_100));
    for (client, name) in [(&worker, "d"), (&blocking(&[server.url()]), "e")] {
        assert_eq!(publish(client, "payment").expect("responds"), None);
        pay(client, name);
    }
    assert_eq!(copies(&server), 1);
}

#[test]
fn copies_expire_and_are_deleted() {
    let server = cache::start(ServerKind::Valkey, "volatile-lru");
    let client = blocking(&[server.url()]);
    let job = |number| client.once(format!("job:{number}"), Duration::from_secs(1));
    for number in 0..20 {
        let result = job(number).run((), |_| Ok::<_, Error>(()));
        assert_eq!(result.expect("runs"), Some(()));
    }
    assert!(copies(&server) > 0);
    eventually(LONG, "checks delete the expired copies", || {
        !job(19).is_done().expect("responds") && copies(&server) == 0
    });
}

#[test]
fn search_finds_copies_in_every_page_and_on_every_shard() {
    let cluster = Cluster::start_with(ServerKind::Valkey, 3, 0, CACHE);
    let client = client(&[cluster.url("")]);
    let worker = blocking::Client::from(client.clone());
    let in_one_slot = (0..600).map(|number| format!("job:{{a}}{number}"));
    let mut names: Vec<String> = (0..60).map(|number| format!("job:{number}")).collect();
    names.extend(in_one_slot);
    for name in names.iter().map(String::as_str).chain(["other"]) {
        let job = worker.once(name, RETENTION);
        job.run((), |_| Ok::<_, Error>(())).expect("runs");
    }
    cluster.servers.iter().for_each(evict_marks);
    names.sort();
    assert_eq!(find_done(&client, "job:"), names);
    for name in &names {
        assert!(worker.once(name, RETENTION).forget().expect("removed"));
    }
    assert_eq!(find_done(&client, ""), ["other"]);
}

#[test]
fn completed_job_never_counts_as_open_while_its_slot_migrates() {
    let cluster = Cluster::start_with(ServerKind::Valkey, 2, 0, CACHE);
    let (client, slot) = (blocking(&[cluster.url("")]), 100);
    let [kept, evicted] =
        ["kept", "evicted"].map(|name| format!("{{{}}}{name}", tag_for_slot(slot)));
    pay(&client, &evicted);
    evict_marks(&cluster.servers[0]);
    pay(&client, &kept);
    let is_done = |name: &str| client.once(name, RETENTION).is_done();

    // The fencing counters and the marks are on different servers.
    let (source, target) = (&cluster.servers[0], &cluster.servers[1]);
    let (number, port) = (slot.to_string(), target.port().to_string());
    target.expect_ok(&["CLUSTER", "SETSLOT", &number, "IMPORTING", &cluster.id(0)]);
    source.expect_ok(&["CLUSTER", "SETSLOT", &number, "MIGRATING", &cluster.id(1)]);
    for mark in cache::marks(source) {
        source.expect_ok(&["MIGRATE", "127.0.0.1", &port, &mark, "0", "5000"]);
    }
    for is_split in [true, false] {
        if !is_split {
            cluster.migrate_keys(slot, 0, 1);
        }
        assert!(is_done(&kept).expect("the mark is enough"));
        match is_done(&evicted) {
            Ok(is_done) => assert!(is_done),
            Err(error) => assert!(error.kind().is_retryable(), "{error}"),
        }
    }
    cluster.assign_slot(slot, 0, 1);
    assert!(is_done(&evicted).expect("the copy has moved"));
}

#[test]
fn one_check_deletes_256_expired_copies_with_one_command() {
    const ADD: &str =
        "for job = 1, 600 do redis.call('ZADD', KEYS[1], job - 1e15, 'job:' .. job) end";
    let rule = documented_rule()[3..].join(" ");
    for kind in ServerKind::tested() {
        let options = ServerOptions::new(kind).config(CACHE).user("app", &rule);
        let server = options.start().expect("starts");
        let client = patient().key_prefix("app:");
        let client = client.connect([server.url_as("app", "hunter2")]);
        let client = blocking::Client::from(client.expect("valid"));
        pay(&client, "kept");
        server.command(&["EVAL", ADD, "1", "app:quorlock:fence"]);
        server.expect_ok(&["CONFIG", "RESETSTAT"]);
        for left in [345, 89, 1] {
            assert!(!client.once("new", RETENTION).is_done().expect("answered"));
            let count = server.command(&["ZCOUNT", "app:quorlock:fence", "-inf", "(0"]);
            assert_eq!(count.int(), Some(left), "{kind:?}");
        }
        let stats = server.command(&["INFO", "commandstats"]).text();
        assert!(stats.expect("a string").contains("cmdstat_zrem:calls=3,"));
    }
}
