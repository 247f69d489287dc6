//! Servers are added to and removed from the node list while locks are held, waited for and renewed.
//!
//! A "ticket" is a string that hands a held lock to another process, usually inside a job.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorlock::{
    BreakOptions, Error, ErrorKind, FencingToken, PublishOptions, RestartGuard, Ticket, blocking,
};
use quorlock_test_support::{Server, ServerKind, Servers, eventually};

use crate::helpers::{LONG, RENEWED_TTL, assert_nothing_held, patient, patient_with_ttl, within};

/// An added server cannot vote for this long.
const TTL: Duration = Duration::from_millis(1_500);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn urls(servers: &[&Server]) -> Vec<String> {
    servers.iter().map(|server| server.url()).collect()
}

fn connect(servers: &[&Server]) -> blocking::Client {
    connect_with_ttl(servers, TTL)
}

fn connect_with_ttl(servers: &[&Server], ttl: Duration) -> blocking::Client {
    let connected = patient_with_ttl(ttl).connect(urls(servers));
    connected.expect("valid").into()
}

/// Changes the node list in all clients concurrently, and returns when all have finished.
#[track_caller]
fn change(clients: &[blocking::Client], servers: &[&Server]) {
    let nodes = urls(servers);
    thread::scope(|scope| {
        for client in clients {
            scope.spawn(|| client.change_nodes(&nodes, LONG).expect("one step"));
        }
    });
}

/// The state that the contenders for a lock share to detect violations.
#[derive(Default)]
struct Seen {
    is_held: bool,
    fencing_token: Option<FencingToken>,
    holders: u32,
}

/// Acquires the lock repeatedly until `ends` is set. Asserts that it has one holder and that fencing tokens grow.
fn contend(client: &blocking::Client, seen: &Mutex<Seen>, ends: &AtomicBool) {
    while !ends.load(Ordering::Relaxed) {
        let guard = client
            .mutex("contended")
            .acquire(within(20_000))
            .expect("acquired after waiting");
        let enter = |is_in: bool| {
            let mut seen = seen.lock().expect("no panic");
            assert_eq!(seen.is_held, !is_in, "two holders");
            seen.is_held = is_in;
            if is_in {
                assert!(
                    guard.fencing_token() > seen.fencing_token,
                    "{guard:?} after {:?}",
                    seen.fencing_token
                );
                seen.fencing_token = guard.fencing_token();
                seen.holders += 1;
            }
        };
        enter(true);
        thread::sleep(Duration::from_millis(2));
        guard.check().expect("held");
        enter(false);
        guard.release().expect("held");
    }
}

#[test]
fn holders_and_waiters_are_unaffected_if_one_server_is_added_and_another_removed() {
    let servers = Servers::start(4, ServerKind::Valkey);
    let [first, second, third, fourth] = [0, 1, 2, 3].map(|index| &servers[index]);
    let clients = [0; 3].map(|_| connect_with_ttl(&[first, second, third], RENEWED_TTL));
    let held = clients[0]
        .mutex("held")
        .acquire(within(10_000))
        .expect("free");
    let (seen, ends) = (Mutex::<Seen>::default(), AtomicBool::new(false));
    thread::scope(|scope| {
        for client in &clients {
            scope.spawn(|| contend(client, &seen, &ends));
        }
        let waiting = scope.spawn(|| clients[1].mutex("held").acquire(within(60_000)));
        let sections = || seen.lock().expect("no panic").holders;
        let continues = || {
            let before = sections();
            eventually(LONG, "locks are taken", || sections() > before + 20);
        };
        continues();
        change(&clients, &[first, second, third, fourth]);
        continues();
        change(&clients, &[second, third, fourth]);
        // Neither server is needed: the first is off the list, and two of three remain without the second.
        first.kill();
        continues();
        second.kill();
        continues();
        held.extend()
            .expect("renewed on the servers of the new list");
        assert!(!waiting.is_finished(), "it is held");
        let token = held.fencing_token();
        held.release().expect("held");
        let next = waiting
            .join()
            .expect("no panic")
            .expect("acquired after waiting");
        assert!(next.fencing_token() > token);
        next.release().expect("held");
        ends.store(true, Ordering::Relaxed);
    });
    assert_nothing_held(&servers[2..]);
}

#[test]
#[ignore = "long: slow"]
fn lock_stays_held_while_a_dead_server_is_replaced() {
    let servers = Servers::start(4, ServerKind::Valkey);
    let [first, second, dead, new] = [0, 1, 2, 3].map(|index| &servers[index]);
    let clients = [0; 2].map(|_| connect(&[first, second, dead]));
    let held = clients[0]
        .mutex("held")
        .acquire(within(10_000))
        .expect("free");
    dead.kill();
    change(&clients, &[first, second, dead, new]);
    change(&clients, &[first, second, new]);
    first.kill();
    thread::sleep(TTL * 2);
    held.check().expect("two of three are there");
    let error = clients[1]
        .mutex("held")
        .acquire(within(100))
        .expect_err("held");
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    held.release().expect("held");
    let next = clients[1]
        .mutex("held")
        .acquire(within(10_000))
        .expect("free");
    next.release().expect("held");
}

#[test]
#[ignore = "long: slow"]
fn unreachable_server_is_not_added() {
    let servers = Servers::start(4, ServerKind::Valkey);
    let client = connect(&[&servers[0], &servers[1], &servers[2]]);
    let held = client.mutex("held").acquire(within(10_000)).expect("free");
    servers[3].kill();
    let four = servers.urls();
    let began = Instant::now();
    let error = client
        .change_nodes(&four, Duration::from_secs(1))
        .expect_err("it is dead");
    assert!(began.elapsed() < LONG, "{:?}", began.elapsed());
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    assert!(error.to_string().contains(&servers[3].url()), "{error}");
    // The list is unchanged, so two of the three original servers are still a majority.
    servers[0].kill();
    thread::sleep(TTL * 2);
    held.check().expect("two of three are there");
    servers[0].restart();
    servers[3].restart();
    client
        .change_nodes(&four, LONG)
        .expect("the server is reachable");
    held.release().expect("held");
}

/// Copies the data of one server to another by replication, as the operations guide describes.
fn copy(from: &Server, to: &Server) {
    let port = from.port().to_string();
    assert!(to.command(&["REPLICAOF", "127.0.0.1", &port]).is_ok());
    eventually(LONG, "a copy", || {
        let reply = to.command(&["INFO", "replication"]).text();
        reply.is_some_and(|reply| reply.contains("master_link_status:up"))
    });
    assert!(to.command(&["REPLICAOF", "NO", "ONE"]).is_ok());
}

/// Returns true if a run-once job still counts as done after every server has been replaced.
fn is_remembered(by_copies: bool) -> bool {
    let servers = Servers::start(6, ServerKind::Valkey);
    let mut listed: Vec<&Server> = servers[..3].iter().collect();
    let client = connect(&listed);
    let job = client.once("job", DAY);
    job.begin(())
        .expect("answered")
        .expect("not done")
        .complete()
        .expect("a reply");
    for new in &servers[3..] {
        if by_copies {
            copy(listed[0], new);
        }
        listed.push(new);
        change(std::slice::from_ref(&client), &listed);
        listed.remove(0);
        change(std::slice::from_ref(&client), &listed);
    }
    job.is_done().expect("answered")
}

#[test]
#[ignore = "long: slow"]
fn completed_jobs_survive_server_replacement_only_if_the_data_is_copied() {
    let (copies, blank) = thread::scope(|scope| {
        let blank = scope.spawn(|| is_remembered(false));
        (is_remembered(true), blank.join().expect("no panic"))
    });
    assert!(copies);
    assert!(!blank, "the record survived without a copy");
}

#[test]
fn job_can_be_published_again_after_a_worker_with_the_old_node_list_used_its_ticket() {
    let servers = Servers::start(2, ServerKind::Valkey);
    let with_nodes = |count: usize| -> blocking::Client {
        let builder = patient().restart_guard(RestartGuard::Off);
        let client = builder.connect(&servers.urls()[..count]);
        client.expect("valid").into()
    };
    let (old, new) = (with_nodes(1), with_nodes(2));
    let publish = |client: &blocking::Client| {
        let options = PublishOptions::new().ticket_ttl(DAY);
        let send = |ticket: Ticket| Ok::<_, Error>(ticket);
        client.mutex("a").publish(options, send).expect("a result")
    };

    // A queued ticket is a duplicate, even if only the first server has it.
    let queued = publish(&old).expect("free");
    assert!(publish(&new).is_none());
    new.adopt(&queued)
        .expect("queued")
        .complete()
        .expect("held");

    for completes in [true, false] {
        let ticket = publish(&new).expect("not a duplicate");
        let worker = old.adopt(&ticket).expect("queued");
        assert!(publish(&new).is_none(), "the job is running");
        match completes {
            true => worker.complete().expect("held"),
            false => {
                worker.abandon();
                eventually(LONG, "the release", || {
                    servers[0].command(&["EXISTS", "a"]).int() == Some(0)
                });
            }
        }
        let ticket = publish(&new).expect("not a duplicate");
        old.adopt(&ticket)
            .expect("queued")
            .complete()
            .expect("held");
    }
}

#[test]
fn change_waits_for_the_holder_of_a_broken_lock() {
    let servers = Servers::start(4, ServerKind::Valkey);
    let client = patient()
        .ttl(Duration::from_secs(60))
        .connect(servers.urls());
    let client: blocking::Client = client.expect("valid").into();
    let guard = client.mutex("a").acquire(within(10_000)).expect("free");
    let three = &servers.urls()[..3];
    thread::scope(|scope| {
        scope.spawn(|| {
            client
                .break_lock(
                    "a",
                    BreakOptions::new("test").wait(Duration::from_secs(120)),
                )
                .expect("breaks")
        });
        eventually(LONG, "the lock is lost", || {
            guard.extend().is_err() && !guard.is_held()
        });
        let early = client.change_nodes(three, Duration::from_millis(200));
        drop(guard.release());
        assert_eq!(early.map_err(|error| error.kind()), Err(ErrorKind::Timeout));
        client.change_nodes(three, LONG).expect("no lease is left");
    });
}
