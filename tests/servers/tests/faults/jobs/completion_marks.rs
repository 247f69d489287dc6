//! Tests which nodes must confirm the marks of completed jobs and spent tickets, and which nodes receive those marks.
//!
//! To "adopt" is to take over a held lock with the ticket that its previous holder created.
//! With "relock", adopt acquires the lock again if the ticket no longer holds it.

use std::time::Duration;

use quorlock::testing::types::{Keys, TicketId};
use quorlock::{AcquireOptions, ErrorKind, Ticket, TicketState, blocking};
use quorlock_server_tests::leftovers;
use quorlock_test_support::{NewConnections, Server, ServerKind, Servers, eventually};

use crate::helpers::{
    LONG, assert_nothing_held, blocking, mark_as_used, proxies, set_foreign, urls, value, within,
};

const HOUR: Duration = Duration::from_secs(3600);

fn three() -> Servers {
    let servers = Servers::start(3, ServerKind::Valkey);
    mark_as_used(&servers);
    servers
}

fn relock() -> AcquireOptions {
    within(300).relock(true)
}

fn keys_ending_with(server: &Server, suffix: &str) -> Vec<String> {
    let mut keys = leftovers(server);
    keys.retain(|key| key.ends_with(suffix));
    keys
}

fn ticket_of(guard: quorlock::Result<blocking::Guard>) -> Ticket {
    guard.expect("free").detach_for(HOUR).expect("held")
}

/// Node 0 ran the previous holder's release, and node 1 has not received it yet. The lock is granted by nodes 0 and 2.
#[test]
fn run_once_job_does_not_begin_if_a_granting_node_cannot_read_the_completion_mark() {
    let servers = three();
    let mark = Keys::new("", "job")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    assert!(servers[0].command(&["SET", &mark, "spent"]).is_ok());
    assert!(
        servers[0]
            .command(&["ACL", "SETUSER", "default", "-pttl"])
            .is_ok()
    );
    set_foreign(&servers[1], "job", 60_000);
    let client = blocking(&servers.urls());
    let error = client.once("job", HOUR).begin(within(300));
    let error = error.expect_err("only node 2 has the lock and no mark");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

/// The same situation with a ticket. Node 0 cannot read its mark, because the key has another type.
#[test]
fn adopt_with_relock_fails_if_a_granting_node_cannot_read_the_completion_mark() {
    let servers = three();
    let client = blocking(&servers.urls());
    let ticket = ticket_of(client.mutex("job").acquire(()));
    for server in servers.iter() {
        server.command(&["DEL", "job"]);
    }
    let mark = format!("quorlock:{{job}}:spent:{}", ticket.id());
    servers[0].command(&["LPUSH", &mark, "unreadable"]);
    set_foreign(&servers[1], "job", 60_000);
    let error = client.adopt_with(&ticket, relock());
    let error = error.expect_err("only node 2 has the lock and no mark");
    assert_eq!(error.ticket_state(), None, "{error}");
}

#[test]
#[ignore = "long: slow"]
fn a_node_that_was_unreachable_receives_the_marks_when_it_returns() {
    let servers = three();
    let proxies = proxies(&servers);
    proxies[2].on_connect(NewConnections::Reset);
    let client = blocking(&urls(&proxies));
    for job in 0..100 {
        let begun = client.once(format!("job-{job}"), HOUR).begin(());
        let guard = begun.expect("a majority").expect("not done");
        guard.complete().expect("held");
    }
    let tickets = [
        ticket_of(client.mutex("a").acquire(())),
        ticket_of(client.semaphore("b", 2).acquire(())),
        ticket_of(client.rwlock("c").read().acquire(())),
    ];
    for ticket in &tickets {
        let guard = client.adopt(ticket).expect("unused");
        guard.complete().expect("held");
    }
    assert_eq!(leftovers(&servers[2]), Vec::<String>::new());
    proxies[2].pass();
    let marks = || {
        let mut keys = leftovers(&servers[2]);
        keys.retain(|key| key.contains(":spent:"));
        keys
    };
    eventually(LONG, "every mark arrives", || marks().len() == 103);
    for mark in marks() {
        // The mark of a run-once job stores the retention that was left when it arrived.
        let stored = value(&servers[2], &mark).expect("a mark");
        match mark.ends_with(":once") {
            true => assert!(stored.parse::<u64>().is_ok_and(|ms| ms <= 3_600_000)),
            false => assert_eq!(stored, "spent"),
        }
        let left = servers[2].command(&["PTTL", &mark]).int();
        assert!((Some(1)..=Some(3_600_000)).contains(&left), "{left:?}");
    }
}

/// A stored mark can lack the adopter and the worker lock.
#[test]
fn adopt_with_relock_is_rejected_while_an_unrecorded_adopter_holds_the_lock() {
    let servers = three();
    let client = blocking(&servers.urls());
    let tickets = [
        ticket_of(client.mutex("a").acquire(())),
        ticket_of(client.semaphore("b", 4).acquire(())),
    ];
    for ticket in &tickets {
        let worker = client.adopt_with(ticket, AcquireOptions::new().ttl(HOUR / 2));
        let worker = worker.expect("unused");
        for server in servers.iter() {
            let adopter = format!("{}:adopter", ticket.id());
            eventually(LONG, "the adoption reaches every node", || {
                !keys_ending_with(server, &adopter).is_empty()
            });
            for suffix in [adopter, format!("{}:worker", ticket.id())] {
                for key in keys_ending_with(server, &suffix) {
                    server.command(&["DEL", &key]);
                }
            }
        }
        let error = client.adopt_with(ticket, relock()).expect_err("in use");
        assert_eq!(error.ticket_state(), Some(TicketState::Adopted), "{error}");
        worker.abandon();
        let next = client.adopt_with(ticket, within(10_000).relock(true));
        next.expect("the worker failed").complete().expect("held");
    }
    assert_nothing_held(&servers);
    for server in servers.iter() {
        eventually(LONG, "only marks are left", || {
            [":worker", ":adopter"]
                .iter()
                .all(|suffix| keys_ending_with(server, suffix).is_empty())
        });
    }
}
