//! Each run-once job completes exactly once, even if processes compete for it while servers fail.

use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorlock::ErrorKind;
use quorlock::testing::types::{Keys, TicketId};
use quorlock_server_tests::requests;
use quorlock_test_support::{Decision, Rule, Server, ServerKind, Servers, Service, eventually};

use crate::counting::Counting;
use crate::helpers::{
    LONG, assert_nothing_held, blocking, expire_locks, five, five_durable, impatient_client, owner,
    patient_with_ttl, within, worker,
};

const RETENTION: Duration = Duration::from_secs(600);

/// Starts processes that all try to run the same `count` jobs.
fn jobs(nodes: &[String], count: u64) -> Counting {
    let order = |directory: &Path| format!("jobs {} {count} 2", directory.display());
    Counting::files(nodes, order, "done", count)
}

#[test]
fn every_job_is_done_once_on_any_kind_of_server() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(3, kind);
        jobs(&servers.urls(), 40).check();
        assert_nothing_held(&servers);
    }
}

#[test]
#[ignore = "long: slow"]
fn every_job_is_done_once_while_a_minority_is_killed() {
    let servers = five_durable();
    let mut counting = jobs(&servers.urls(), 1_000);
    counting.while_two_are_killed(&servers, 20);
    counting.check();
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn every_job_is_done_once_while_a_minority_hangs() {
    let servers = five();
    let mut counting = jobs(&servers.urls(), 1_000);
    counting.while_two_are_stopped(&servers, 20);
    counting.check();
    assert_nothing_held(&servers);
}

#[test]
fn another_process_begins_a_job_after_its_holder_is_killed_or_paused() {
    let servers = five();
    let client = blocking(&servers.urls());
    for kills in [true, false] {
        let name = format!("report-{kills}");
        let mut first = worker(&servers.urls(), 3_600, true);
        first.send_line(&format!("begin {name}"));
        let token: u64 = first.read_line("acquired", LONG).parse().expect("a token");
        owner(&servers, &name);
        if kills {
            first.kill();
        } else {
            first.pause();
        }
        expire_locks(&servers);
        let job = client.once(&name, RETENTION);
        let second = job.begin(within(30_000)).expect("the lease has expired");
        let second = second.expect("not done");
        assert!(second.fencing_token().map_or(0, |token| token.get()) > token);
        if !kills {
            first.resume();
            first.read_line("lost", LONG);
        }
        second.complete().expect("held");
        assert!(job.begin(()).expect("answered").is_none());
        let mut third = worker(&servers.urls(), 10_000, true);
        third.send_line(&format!("begin {name}"));
        assert_eq!(third.read_line("done", LONG), "already");
    }
    assert_nothing_held(&servers);
}

#[test]
fn job_begins_and_completes_despite_a_short_outage_of_the_majority() {
    let servers = five();
    let job = impatient_client(&servers.urls()).once("report", RETENTION);
    let while_three_hang = |call: &(dyn Fn() + Sync)| {
        servers[..3].iter().for_each(Server::pause);
        std::thread::scope(|scope| {
            scope.spawn(call);
            std::thread::sleep(Duration::from_millis(1_500));
            servers[..3].iter().for_each(Server::resume);
        });
    };
    let guard = Mutex::new(None);
    while_three_hang(&|| {
        let begun = job.begin(within(30_000)).expect("in time");
        *guard.lock().expect("no panic") = begun;
    });
    let guard = guard.into_inner().expect("no panic").expect("not done");
    while_three_hang(&|| guard.complete().expect("recorded in time"));
    assert!(job.begin(()).expect("answered").is_none());
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn complete_waits_until_the_deadline_of_its_own_renewal() {
    let ttl = Duration::from_secs(10);
    let server = Server::start(ServerKind::Valkey);
    let service = Service::start(&server, Rule::new(|_| Decision::Pass));
    let client = patient_with_ttl(ttl).renew(false).connect([service.url()]);
    let client = quorlock::blocking::Client::from(client.expect("valid"));
    let job = client.once("report", RETENTION);
    let guard = job.begin(within(30_000)).expect("free").expect("not done");
    let first_deadline = Instant::now() + ttl;
    std::thread::sleep(ttl / 2);
    // The renewal succeeds, but the job cannot be recorded before the first deadline.
    service.set_rules([Rule::new(move |command| {
        let has_mark = command.iter().any(|word| word.ends_with(b":spent:once"));
        match has_mark && Instant::now() < first_deadline {
            true => Decision::reject("BUSY Redis is busy running a script"),
            false => Decision::Pass,
        }
    })]);
    guard.complete().expect("recorded while the lock is valid");
    assert!(Instant::now() >= first_deadline);
    assert!(job.is_done().expect("answered"));
}

/// The node did not grant the lock and needs no cleanup, but it must still receive the completion mark.
#[test]
fn node_that_rejected_writes_receives_the_completion_mark_later() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let job = blocking(&servers.urls()).once("report", RETENTION);
    let require_replicas = |replicas| {
        let reply = servers[0].command(&["CONFIG", "SET", "min-replicas-to-write", replicas]);
        assert!(reply.is_ok(), "{reply:?}");
    };
    assert!(!job.is_done().expect("answered"), "connected");
    require_replicas("1");
    let guard = job.begin(()).expect("a majority").expect("not done");
    guard.complete().expect("held");
    require_replicas("0");
    let mark = Keys::new("", "report")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    eventually(LONG, "the node has the mark", || {
        servers[0].command(&["EXISTS", &mark]).int() == Some(1)
    });
}

/// A mark that was written by hand has no TTL. The client copies it to other nodes with the maximum retention.
#[test]
fn job_is_reported_as_done_if_its_completion_mark_has_no_ttl() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    let job = client.once("report", RETENTION);
    let keys = Keys::new("", "report").expect("valid");
    servers[0].command(&["SET", &keys.ticket_mark(&TicketId::once()), "spent"]);
    assert!(job.begin(within(10_000)).expect("answered").is_none());
    assert!(job.is_done().expect("answered"));
}

#[test]
fn complete_records_only_a_run_once_job_if_a_majority_lost_the_lock_key() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    let forget = |key: &str| {
        owner(&servers, key);
        for server in &servers[..2] {
            assert_eq!(server.command(&["DEL", key]).int(), Some(1));
        }
    };
    let job = client.once("report", RETENTION);
    let guard = job.begin(()).expect("answered").expect("not done");
    forget("report");
    guard.complete().expect("the work has finished");
    assert_eq!(guard.loss(), Some(quorlock::Loss::Majority));
    assert!(job.begin(within(5_000)).expect("answered").is_none());
    // A caller that gets an error rolls its work back, so that job must be able to run again.
    let ticket = client.mutex("order").acquire(()).expect("free").detach();
    let ticket = ticket.expect("held");
    let adopted = client.adopt(&ticket).expect("the first adopter");
    forget("order");
    let error = adopted.complete().expect_err("gone");
    assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
    let again = client.adopt_with(&ticket, within(5_000).relock(true));
    again.expect("not done").complete().expect("held");
}

#[test]
#[ignore = "long: slow"]
fn late_completion_mark_does_not_outlive_the_retention() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let job = blocking(&servers.urls()).once("report", Duration::from_secs(2));
    let require_replicas = |replicas| {
        let reply = servers[0].command(&["CONFIG", "SET", "min-replicas-to-write", replicas]);
        assert!(reply.is_ok(), "{reply:?}");
    };
    assert!(!job.is_done().expect("answered"), "connected");
    require_replicas("1");
    let guard = job.begin(()).expect("a majority").expect("not done");
    guard.complete().expect("held");
    eventually(LONG, "its retention is over", || {
        !job.is_done().expect("answered")
    });
    require_replicas("0");
    let until = Instant::now() + Duration::from_millis(1_500);
    while Instant::now() < until {
        assert!(!job.is_done().expect("answered"), "the record had expired");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Resending every rejected mark each second for two minutes would turn 200 jobs per second into up to 40,000 commands
/// per second on that server.
#[test]
#[ignore = "long: slow"]
fn rejected_completion_marks_are_retried_with_a_backoff() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    client
        .mutex("a")
        .acquire(())
        .expect("free")
        .release()
        .expect("held");
    let rejecting = &servers[2];
    rejecting.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    for job in 0..100 {
        let once = client.once(format!("job-{job}"), RETENTION);
        let guard = once.begin(()).expect("a majority").expect("not done");
        guard.complete().expect("a majority");
    }
    std::thread::sleep(Duration::from_secs(4));
    let before = requests(rejecting);
    std::thread::sleep(Duration::from_secs(4));
    let asked = requests(rejecting) - before;
    assert!(asked <= 220, "{asked} times for 100 jobs within 4 s");
    rejecting.command(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    let mark = Keys::new("", "job-99")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    let has_mark = || rejecting.command(&["EXISTS", &mark]).int() == Some(1);
    eventually(
        LONG,
        "the mark arrives once the server accepts writes",
        has_mark,
    );
}
