//! Tests `Once::forget`, which removes the completion record of a run-once job. Time is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A ticket is spent when its job has completed. A spent ticket is rejected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorlock::testing::protocol::Command;
use quorlock::testing::types::{Keys, TicketId};
use quorlock::{AcquireOptions, Client, Error, ErrorKind, NodeStatus, Once, Ticket, blocking};
use tokio::time::{Instant, sleep, timeout};

use crate::quorum::slow_nodes::{Delivery, Servers};

const HOUR: Duration = Duration::from_secs(3600);
const MS: Duration = Duration::from_millis(1);

fn job(client: &Client) -> Once {
    client.once("payment", HOUR)
}

fn mark() -> String {
    let keys = Keys::new("", "payment").expect("valid");
    keys.ticket_mark(&TicketId::once())
}

fn has_record(servers: &Servers) -> [bool; 3] {
    servers.each_store(|store, now| store.contents(now).contains_key(&mark()))
}

async fn complete(job: &Once) {
    let guard = job.begin(()).await.expect("free").expect("not done");
    guard.complete().await.expect("held");
}

async fn publish(job: &Once) -> Option<Ticket> {
    let published = job.publish((), async |ticket| Ok::<_, Error>(ticket));
    published.await.expect("the nodes respond")
}

/// Writes the record to every node, as the delayed release of a worker does.
fn restore_record(servers: &Servers) {
    servers.each_store(|store, now| store.set_foreign(now, &mark(), b"spent", None));
}

#[tokio::test(start_paused = true)]
async fn forgotten_job_runs_once_more_and_its_old_ticket_stays_spent() {
    for size in 1..=3 {
        let mut servers = Servers::start();
        servers.size = size;
        let client = servers.healthy_client();
        let job = job(&client);
        assert!(!job.forget().await.expect("free"));
        let old = publish(&job).await.expect("new");
        let guard = client.adopt(&old).await.expect("queued");
        guard.complete().await.expect("held");
        let started = Instant::now();
        assert!(job.forget().await.expect("free"));
        assert_eq!(started.elapsed() < 100 * MS, size == 1);
        assert_eq!(has_record(&servers), [false; 3]);
        assert!(!job.forget().await.expect("free"));
        let redelivered = client.adopt_with(&old, AcquireOptions::new().relock(true));
        redelivered.await.expect_err("spent");
        let new = publish(&job).await.expect("forgotten");
        let guard = client.adopt(&new).await.expect("queued");
        guard.complete().await.expect("held");
        assert!(publish(&job).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn forget_fails_or_waits_while_the_job_is_being_sent_queued_or_running() {
    let servers = Servers::start();
    let (client, operator) = (servers.healthy_client(), job(&servers.healthy_client()));
    let is_contended = async || {
        let error = operator.forget().await.expect_err("held");
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
        assert_eq!(error.operation(), Some("forget"));
    };
    let send = async |ticket| {
        is_contended().await;
        Ok::<_, Error>(ticket)
    };
    let ticket = job(&client).publish((), send).await.expect("free");
    is_contended().await;
    let guard = client.adopt(&ticket.expect("new")).await.expect("queued");
    is_contended().await;
    let impatient = operator.start_forget(AcquireOptions::new().wait(300 * MS));
    assert_eq!(
        impatient.await.expect_err("held").kind(),
        ErrorKind::Timeout
    );
    let waiting = operator.start_forget(AcquireOptions::new().wait(5000 * MS));
    let (removed, ()) = tokio::join!(waiting, async {
        sleep(500 * MS).await;
        guard.complete().await.expect("held");
    });
    assert!(removed.expect("the job has ended"));
}

#[tokio::test(start_paused = true)]
async fn forget_with_an_unresponsive_node_names_it_in_the_error_and_removes_nothing() {
    let servers = Servers::start();
    complete(&job(&servers.healthy_client())).await;
    let client = servers.client(|node, _| match node {
        1 => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let error = job(&client).forget().await.expect_err("node 1 is silent");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
    let text = error.to_string();
    assert!(text.contains("without memory://1,"), "{text}");
    assert!(text.contains("Nothing was changed"), "{text}");
    let outcomes = error.outcomes().iter();
    let is_faulted = outcomes.map(|outcome| matches!(outcome.status, NodeStatus::Faulted(_)));
    assert_eq!(Vec::from_iter(is_faulted), [false, true, false]);
    sleep(HOUR / 2).await;
    assert_eq!(has_record(&servers), [true; 3]);
}

#[tokio::test(start_paused = true)]
async fn forget_succeeds_after_an_earlier_forget_failed_or_was_cancelled() {
    let servers = Servers::start();
    let healthy = job(&servers.healthy_client());
    complete(&healthy).await;
    let client = servers.client(|node, command| match (node, command) {
        (2, Command::ExpireMark { .. }) => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let error = job(&client).forget().await.expect_err("node 2 is silent");
    let text = error.to_string();
    assert!(text.contains("without memory://2,"), "{text}");
    assert!(text.contains("may or may not count as done"), "{text}");
    assert_eq!(has_record(&servers), [false, false, true]);
    timeout(500 * MS, healthy.forget())
        .await
        .expect_err("it waits for the expiry");
    sleep(MS).await;
    assert!(healthy.forget().await.expect("the lock was released"));
    assert_eq!(has_record(&servers), [false; 3]);
}

/// The checker has read the record on two nodes before the call, and copies it to the third node during the call.
#[tokio::test(start_paused = true)]
async fn concurrent_is_done_does_not_restore_the_record_that_forget_removes() {
    let servers = Servers::start();
    let worker = servers.client(|node, _| match node {
        2 => Delivery::Lost,
        _ => Delivery::Normal,
    });
    complete(&job(&worker)).await;
    let checker = servers.client(|_, command| match command {
        Command::CheckDone { .. } => Delivery::LateReply(900 * MS),
        _ => Delivery::Normal,
    });
    let (checker, operator) = (job(&checker), job(&servers.healthy_client()));
    let (is_done, removed) = tokio::join!(checker.is_done(), async {
        sleep(MS).await;
        operator.forget().await
    });
    assert!(is_done.expect("in time") && removed.expect("free"));
    assert_eq!(has_record(&servers), [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn forget_removes_a_rewritten_record_three_times_and_fails_on_the_fourth() {
    let servers = Servers::start();
    let job = job(&servers.healthy_client());
    for (returns, is_removed) in [(3, true), (4, false)] {
        restore_record(&servers);
        let (result, ()) = tokio::join!(job.forget(), async {
            for _ in 0..returns {
                sleep(900 * MS).await;
                restore_record(&servers);
            }
        });
        let expected = is_removed.then_some(true);
        let expected = expected.ok_or(ErrorKind::QuorumUnavailable);
        assert_eq!(result.map_err(|error| error.kind()), expected);
        assert_eq!(has_record(&servers), [!is_removed; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn forget_succeeds_despite_a_stale_lock_key_on_one_of_three_nodes() {
    let servers = Servers::start();
    let ticket = publish(&job(&servers.healthy_client())).await;
    let worker = servers.client(|node, _| match node {
        0 => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let guard = worker.adopt(&ticket.expect("new")).await.expect("queued");
    guard.complete().await.expect("held");
    let job = job(&servers.healthy_client());
    assert!(job.is_done().await.expect("copied to node 0"));
    let locks = servers.each_store(|store, now| store.dump(now).len());
    assert_eq!((locks, has_record(&servers)), ([1, 0, 0], [true; 3]));
    assert!(job.forget().await.expect("free on a majority"));
    assert_eq!(has_record(&servers), [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn forget_fails_and_removes_nothing_if_it_loses_the_lock() {
    let servers = Arc::new(Servers::start());
    complete(&job(&servers.healthy_client())).await;
    let (stores, is_first) = (Arc::clone(&servers), AtomicBool::new(true));
    let client = servers.client(move |_, command| {
        if matches!(command, Command::ExpireMark { .. }) && is_first.swap(false, Ordering::SeqCst) {
            stores.each_store(|store, now| store.set_foreign(now, "payment", b"other", None));
        }
        Delivery::Normal
    });
    let error = job(&client).forget().await.expect_err("lost");
    assert!(error.to_string().contains("lock was lost"), "{error}");
    sleep(HOUR / 2).await;
    assert_eq!(has_record(&servers), [true; 3]);
}

#[tokio::test(start_paused = true)]
async fn publish_during_forget_waits_and_then_publishes_the_job() {
    let servers = Servers::start();
    let (operator, publisher) = (servers.healthy_client(), servers.healthy_client());
    let (operator, publisher) = (job(&operator), job(&publisher));
    complete(&publisher).await;
    let (removed, ticket) = tokio::join!(operator.forget(), async {
        sleep(500 * MS).await;
        publish(&publisher).await
    });
    assert!(removed.expect("free") && ticket.is_some());
}

#[tokio::test(start_paused = true)]
async fn publish_succeeds_while_forget_is_waiting_for_the_lock() {
    let servers = Servers::start();
    let (operator, publisher) = (servers.healthy_client(), servers.healthy_client());
    let (operator, publisher) = (job(&operator), job(&publisher));
    let failing = publisher.begin(()).await.expect("free").expect("not done");
    let waiting = operator.start_forget(AcquireOptions::new().wait(1000 * MS));
    sleep(500 * MS).await;
    failing.start_abandon().await.expect("held");
    assert!(publish(&publisher).await.is_some());
    waiting.await.expect_err("the new job is queued");
}

#[tokio::test(start_paused = true)]
async fn forget_succeeds_with_a_short_hold_max_and_renewal_turned_off() {
    let servers = Servers::start();
    let job = job(&servers.healthy_client());
    complete(&job).await;
    let options = AcquireOptions::new().ttl(200 * MS).renew(false);
    let removed = job.start_forget(options.hold_max(200 * MS)).await;
    assert!(removed.expect("renewed"));
}

#[tokio::test(start_paused = true)]
async fn forgetting_200_jobs_concurrently_takes_about_one_second_in_total() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let jobs = Vec::from_iter((0..200).map(|number| client.once(number.to_string(), HOUR)));
    join_all(jobs.iter().map(complete)).await;
    let started = Instant::now();
    for removed in join_all(jobs.iter().map(Once::forget)).await {
        assert!(removed.expect("free"));
    }
    assert!(started.elapsed() < 1100 * MS, "{:?}", started.elapsed());
}

#[test]
fn job_runs_again_after_forget_on_the_blocking_client() {
    let client = blocking::Client::connect(["memory://forget-blocking"]).expect("valid");
    let job = client.once("payment", HOUR);
    let run = || job.run((), |_| Ok::<_, Error>(())).expect("free");
    assert_eq!((run(), run()), (Some(()), None));
    assert!(job.forget().expect("free"));
    assert_eq!((run(), run()), (Some(()), None));
}
