//! Jobs that are done once, by processes that come together while servers fail.

use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorlock::testing::types::{Keys, TicketId};
use quorlock::{ErrorKind, Released};
use quorlock_server_tests::requests;
use quorlock_test_support::{Server, ServerKind, Servers, eventually};

use crate::counting::Counting;
use crate::helpers::{LONG, blocking, five, five_durable, nothing_held, owner, within, worker};

const RETENTION: Duration = Duration::from_secs(600);

/// Processes that all come for the same jobs.
fn jobs(nodes: &[String], count: u64) -> Counting {
    let order = |folder: &Path| format!("jobs {} {count} 2", folder.display());
    Counting::files(nodes, order, "done", count)
}

#[test]
fn every_job_is_done_once_on_any_kind_of_server() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(3, kind);
        jobs(&servers.urls(), 40).check();
        nothing_held(&servers);
    }
}

#[test]
#[ignore = "long: slow"]
fn every_job_is_done_once_while_a_minority_is_killed() {
    let servers = five_durable();
    let mut counting = jobs(&servers.urls(), 1_000);
    counting.while_two_are_killed(&servers, 20);
    counting.check();
    nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn every_job_is_done_once_while_a_minority_hangs() {
    let servers = five();
    let mut counting = jobs(&servers.urls(), 1_000);
    counting.while_two_are_stopped(&servers, 20);
    counting.check();
    nothing_held(&servers);
}

#[test]
fn a_job_whose_process_dies_or_stops_is_begun_by_another() {
    let servers = five();
    let client = blocking(&servers.urls());
    for kills in [true, false] {
        let name = format!("report-{kills}");
        let mut first = worker(&servers.urls(), 1_500, true);
        first.say(&format!("begin {name}"));
        let token: u64 = first.hear("acquired", LONG).parse().expect("a token");
        if kills {
            first.kill();
        } else {
            first.pause();
        }
        let job = client.once(&name, RETENTION);
        let second = job.begin(within(30_000)).expect("its ttl is over");
        let second = second.expect("not done");
        assert!(second.fencing_token().map_or(0, |token| token.get()) > token);
        if !kills {
            first.resume();
            first.hear("lost", LONG);
        }
        second.complete().expect("held");
        assert!(job.begin(()).expect("answered").is_none());
        let mut third = worker(&servers.urls(), 1_500, true);
        third.say(&format!("begin {name}"));
        assert_eq!(third.hear("done", LONG), "already");
    }
    nothing_held(&servers);
}

#[test]
fn a_job_is_begun_and_done_where_a_majority_is_away_for_a_moment() {
    let servers = five();
    let job = blocking(&servers.urls()).once("report", RETENTION);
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
    while_three_hang(&|| guard.complete().expect("told in time"));
    assert!(job.begin(()).expect("answered").is_none());
    nothing_held(&servers);
}

/// It took no part in the lock, which needs no cleaning up there; that the job is done it hears all the same.
#[test]
fn a_node_that_refused_for_a_while_learns_that_a_job_is_done() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let job = blocking(&servers.urls()).once("report", RETENTION);
    let demand = |replicas| {
        let reply = servers[0].command(&["CONFIG", "SET", "min-replicas-to-write", replicas]);
        assert!(reply.is_ok(), "{reply:?}");
    };
    assert!(!job.is_done().expect("answered"), "connected");
    demand("1");
    let guard = job.begin(()).expect("a majority").expect("not done");
    assert_eq!(guard.release().expect("held"), Released::Released);
    demand("0");
    let mark = Keys::new("", "report")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    eventually(LONG, "it knows", || {
        servers[0].command(&["EXISTS", &mark]).int() == Some(1)
    });
}

/// A mark that somebody wrote by hand lasts for ever there, and is passed on for as long as one may last.
#[test]
fn a_mark_without_an_end_says_that_the_job_is_done() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    let job = client.once("report", RETENTION);
    let keys = Keys::new("", "report").expect("valid");
    servers[0].command(&["SET", &keys.ticket_mark(&TicketId::once()), "spent"]);
    assert!(job.begin(within(10_000)).expect("answered").is_none());
    assert!(job.is_done().expect("answered"));
}

/// Whoever hears the error takes back what was done, and somebody has to do it then.
#[test]
fn a_job_whose_lock_is_gone_from_a_majority_is_not_done() {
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
    let error = guard.complete().expect_err("gone");
    assert_eq!(
        (error.kind(), error.operation()),
        (ErrorKind::LeaseLost, Some("complete"))
    );
    let again = job.begin(within(5_000)).expect("answered");
    again.expect("not done").complete().expect("held");
    let ticket = client.mutex("order").acquire(()).expect("free").detach();
    let ticket = ticket.expect("held");
    let adopted = client.adopt(&ticket).expect("the first");
    forget("order");
    let error = adopted.complete().expect_err("gone");
    assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
    let again = client.adopt_with(&ticket, within(5_000).relock(true));
    again.expect("not done").complete().expect("held");
}

#[test]
#[ignore = "long: slow"]
fn a_node_that_hears_late_of_a_job_forgets_it_with_the_others() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let job = blocking(&servers.urls()).once("report", Duration::from_secs(2));
    let demand = |replicas| {
        let reply = servers[0].command(&["CONFIG", "SET", "min-replicas-to-write", replicas]);
        assert!(reply.is_ok(), "{reply:?}");
    };
    assert!(!job.is_done().expect("answered"), "connected");
    demand("1");
    let guard = job.begin(()).expect("a majority").expect("not done");
    guard.complete().expect("held");
    eventually(LONG, "its retention is over", || {
        !job.is_done().expect("answered")
    });
    demand("0");
    let until = Instant::now() + Duration::from_millis(1_500);
    while Instant::now() < until {
        assert!(!job.is_done().expect("answered"), "it was over");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Each mark that it could not take was said again every second for two minutes: 200 jobs a second made 40,000 commands
/// a second there.
#[test]
#[ignore = "long: slow"]
fn a_server_that_refuses_writes_is_not_asked_every_second_for_each_job() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let client = blocking(&servers.urls());
    client
        .mutex("a")
        .acquire(())
        .expect("free")
        .release()
        .expect("held");
    let sick = &servers[2];
    sick.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    for job in 0..100 {
        let once = client.once(format!("job-{job}"), RETENTION);
        let guard = once.begin(()).expect("a majority").expect("not done");
        guard.complete().expect("a majority");
    }
    std::thread::sleep(Duration::from_secs(4));
    let before = requests(sick);
    std::thread::sleep(Duration::from_secs(4));
    let asked = requests(sick) - before;
    assert!(asked <= 220, "{asked} times for 100 jobs within 4 s");
    sick.command(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    let mark = Keys::new("", "job-99")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    let is_told = || sick.command(&["EXISTS", &mark]).int() == Some(1);
    eventually(LONG, "the mark is there once it can be", is_told);
}
