//! Tests that a ticket has at most one worker at a time, for every lock type.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.

use std::time::Duration;

use futures_util::future::join_all;
use quorlock::{
    AcquireOptions, Client, ErrorKind, Guard, Mode, Released, Result, Ticket, TicketState,
};
use tokio::time::sleep;

use crate::quorum::slow_nodes::Servers;

const MINUTE: Duration = Duration::from_secs(60);
const KINDS: [&str; 7] = [
    "mutex",
    "multi",
    "permit",
    "permits",
    "read",
    "upgradeable",
    "write",
];

fn urls(test: &str, nodes: &[u32]) -> Vec<String> {
    let url = |node| format!("memory://tickets-{test}-{node}");
    nodes.iter().map(url).collect()
}

fn client_of(test: &str, nodes: &[u32]) -> Client {
    Client::connect(urls(test, nodes)).expect("valid")
}

fn client(test: &str) -> Client {
    client_of(test, &[0, 1, 2])
}

fn relock(wait: Duration) -> AcquireOptions {
    AcquireOptions::new().relock(true).wait(wait)
}

/// Acquires a lock of type `kind`, which is also its name.
async fn acquire(client: &Client, kind: &str) -> Guard {
    let acquired = match kind {
        "mutex" => client.mutex(kind).acquire(()).await,
        "multi" => client.multi(["a", "b"]).acquire(()).await,
        "permit" => client.semaphore(kind, 8).acquire(()).await,
        "permits" => {
            let two = AcquireOptions::new().permits(2);
            client.semaphore(kind, 8).acquire(two).await
        }
        "read" => client.rwlock(kind).read().acquire(()).await,
        "upgradeable" => {
            client
                .rwlock(kind)
                .in_mode(Mode::Upgradeable)
                .acquire(())
                .await
        }
        _ => client.rwlock(kind).write().acquire(()).await,
    };
    acquired.expect("free")
}

async fn ticket(client: &Client, kind: &str) -> Ticket {
    let guard = acquire(client, kind).await;
    guard.detach_for(MINUTE).await.expect("held")
}

/// Returns a ticket whose first worker has failed, so that only `relock` can use it.
async fn expired_ticket(client: &Client, kind: &str) -> Ticket {
    let ticket = ticket(client, kind).await;
    let failed = client.adopt(&ticket).await.expect("unused");
    failed.start_abandon().await.expect("never fails");
    ticket
}

#[track_caller]
fn assert_state(kind: &str, adopted: Result<Guard>, state: TicketState) {
    let error = adopted.expect_err(kind);
    assert_eq!(error.ticket_state(), Some(state), "{kind}: {error}");
}

#[tokio::test]
async fn relock_is_rejected_while_another_worker_runs_the_same_ticket() {
    let (first, second) = (client("busy"), client("busy"));
    for kind in KINDS {
        let ticket = ticket(&first, kind).await;
        for is_adopted in [true, false] {
            let worker = first.adopt_with(&ticket, relock(MINUTE)).await.expect(kind);
            assert_eq!(worker.is_adopted(), is_adopted, "{kind}");
            assert_state(kind, second.adopt(&ticket).await, TicketState::Adopted);
            let again = second.adopt_with(&ticket, relock(MINUTE)).await;
            assert_state(kind, again, TicketState::Adopted);
            worker.start_abandon().await.expect("never fails");
        }
        let worker = second.adopt_with(&ticket, relock(MINUTE)).await;
        let released = worker.expect(kind).finish().await.expect("held");
        assert_eq!(released, Released::Released, "{kind}");
        let again = first.adopt_with(&ticket, relock(MINUTE)).await;
        assert_state(kind, again, TicketState::Spent);
    }
}

#[tokio::test]
async fn only_one_of_four_workers_that_relock_a_ticket_concurrently_runs_the_job() {
    let workers: Vec<Client> = (0..4).map(|_| client("race")).collect();
    for kind in KINDS {
        let ticket = &expired_ticket(&workers[0], kind).await;
        let work = async |worker: &Client| match worker.adopt_with(ticket, relock(MINUTE)).await {
            Ok(guard) => {
                sleep(Duration::from_millis(20)).await;
                guard.complete().await.expect(kind);
                1
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::NotHeld, "{kind}: {error}");
                0
            }
        };
        let runs: u32 = join_all(workers.iter().map(work)).await.iter().sum();
        assert_eq!(runs, 1, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn second_worker_is_rejected_after_the_first_has_downgraded_and_renewed_its_lock() {
    let servers = Servers::start();
    let (first, second) = (servers.healthy_client(), servers.healthy_client());
    let ttl = Duration::from_millis(1500);
    let mut running = Vec::new();
    for kind in KINDS {
        let ticket = ticket(&first, kind).await;
        let options = AcquireOptions::new().ttl(ttl);
        let worker = first.adopt_with(&ticket, options).await.expect(kind);
        if worker.mode() == Some(Mode::Write) {
            worker.downgrade().await.expect("held");
        }
        running.push((kind, ticket, worker));
    }
    sleep(ttl * 5 / 4).await;
    for (kind, ticket, worker) in running {
        let again = second.adopt_with(&ticket, relock(MINUTE)).await;
        assert_state(kind, again, TicketState::Adopted);
        worker.complete().await.expect(kind);
    }
}

#[tokio::test(start_paused = true)]
async fn upgrading_an_adopted_lock_does_not_extend_its_remaining_time() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let ticket = ticket(&client, "upgradeable").await;
    let options = AcquireOptions::new().ttl(MINUTE).renew(false);
    let worker = client.adopt_with(&ticket, options).await.expect("unused");
    sleep(Duration::from_millis(200)).await;
    let before = worker.remaining();
    worker.upgrade(()).await.expect("no readers");
    assert!(worker.remaining() <= before);
}

#[tokio::test]
async fn second_worker_is_rejected_for_both_tickets_after_a_lock_is_passed_to_a_new_job() {
    let (first, second) = (client("chain"), client("chain"));
    for kind in KINDS {
        let earlier = expired_ticket(&first, kind).await;
        let worker = first
            .adopt_with(&earlier, relock(MINUTE))
            .await
            .expect(kind);
        let later = worker.detach_for(MINUTE).await.expect("held");
        let worker = first.adopt(&later).await.expect(kind);
        for (ticket, state) in [(earlier, TicketState::Spent), (later, TicketState::Adopted)] {
            let again = second.adopt_with(&ticket, relock(MINUTE)).await;
            assert_state(kind, again, state);
        }
        worker.complete().await.expect(kind);
    }
}

#[tokio::test]
async fn relock_waits_for_an_unrelated_holder() {
    let (worker, other) = (client("waits"), client("waits"));
    for kind in ["mutex", "multi", "upgradeable", "write"] {
        let ticket = expired_ticket(&worker, kind).await;
        let holder = acquire(&other, kind).await;
        assert_state(kind, worker.adopt(&ticket).await, TicketState::Expired);
        for (ms, expected) in [(0, ErrorKind::Contended), (50, ErrorKind::Timeout)] {
            let options = relock(Duration::from_millis(ms));
            let error = worker.adopt_with(&ticket, options).await.expect_err(kind);
            assert_eq!(error.kind(), expected, "{kind}: {error}");
        }
        let release = async {
            sleep(Duration::from_millis(50)).await;
            holder.release().await.expect("held");
        };
        let (guard, ()) = tokio::join!(worker.adopt_with(&ticket, relock(MINUTE)), release);
        guard.expect(kind).complete().await.expect(kind);
    }
}

#[tokio::test]
async fn relock_uses_another_permit_if_its_own_is_taken() {
    let (worker, other) = (client("other"), client("other"));
    let pool = worker.semaphore("pool", 2);
    let guard = pool.acquire(()).await.expect("free");
    let slots = guard.slots().to_vec();
    let ticket = guard.detach_for(MINUTE).await.expect("held");
    let failed = worker.adopt(&ticket).await.expect("unused");
    failed.start_abandon().await.expect("never fails");
    let holder = pool.acquire(()).await.expect("free");
    assert_eq!(holder.slots(), slots);
    let guard = other.adopt_with(&ticket, relock(MINUTE)).await;
    let guard = guard.expect("one permit is free");
    assert_ne!(guard.slots(), slots);
    holder.release().await.expect("held");
    let again = worker.adopt_with(&ticket, relock(MINUTE)).await;
    assert_state("permit", again, TicketState::Adopted);
}

#[tokio::test]
async fn ticket_stored_on_two_of_four_nodes_can_be_adopted_exactly_once() {
    // The publisher reaches nodes 0 and 1 only. The workers have a list with two nodes that lack the ticket.
    let publisher = client_of("half", &[0, 1]);
    let workers = [(); 2].map(|()| {
        let builder = Client::builder().restart_guard(quorlock::RestartGuard::Off);
        builder.connect(urls("half", &[0, 1, 2, 3])).expect("valid")
    });
    for kind in KINDS {
        let ticket = ticket(&publisher, kind).await;
        let guard = workers[0].adopt(&ticket).await.expect(kind);
        assert!(guard.is_adopted(), "{kind}");
        assert!(guard.fencing_token() > ticket.fencing_token(), "{kind}");
        guard.extend().await.expect(kind);
        assert_state(kind, workers[1].adopt(&ticket).await, TicketState::Adopted);
        guard.complete().await.expect(kind);
    }
}
