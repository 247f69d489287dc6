//! Tests how many consecutive round trips publishing takes. Every reply takes one unit of virtual time.

use std::fmt::Debug;
use std::time::Duration;

use quorlock::testing::config::Settings;
use quorlock::testing::protocol::Command;
use quorlock::{AcquireOptions, Client, PublishOptions, PublishResult, Result, Ticket};
use tokio::time::{Instant, sleep};

use crate::acquire::break_lock::KINDS;
use crate::jobs::publish::lock;
use crate::quorum::slow_nodes::{Delivery, Servers};

const ROUND_TRIP: Duration = Duration::from_millis(5);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Returns a client of `size` nodes without latency, and one with latency.
fn clients(size: usize) -> (Client, Client) {
    let mut servers = Servers::start();
    (servers.size, servers.reports_writes) = (size, true);
    let distant = servers.client(|_, _| Delivery::LateReply(ROUND_TRIP));
    (servers.healthy_client(), distant)
}

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

async fn round_trips<T, E: Debug>(call: impl Future<Output = Result<T, E>>) -> (u128, T) {
    // Background work of an earlier call must not delay this call.
    sleep(10 * ROUND_TRIP).await;
    let start = Instant::now();
    let result = call.await.expect("no faults");
    (start.elapsed().as_nanos() / ROUND_TRIP.as_nanos(), result)
}

#[tokio::test(start_paused = true)]
async fn new_job_takes_one_round_trip_and_a_duplicate_at_most_two() {
    for size in [1, 3] {
        let (worker, client) = clients(size);
        let job = client.once("payment", WEEK);
        let (new, ticket) = round_trips(job.publish((), keep)).await;
        let queued = round_trips(job.publish((), keep)).await;
        let guard = worker.adopt(&ticket.expect("new")).await.expect("queued");
        let running = round_trips(job.publish((), keep)).await;
        guard.finish().await.expect("held");
        let done = round_trips(job.publish((), keep)).await;
        assert_eq!(
            (new, queued, running, done),
            (1, (2, None), (1, None), (2, None)),
            "{size} nodes"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn job_with_another_lock_is_sent_after_one_round_trip() {
    for (size, kind) in [1, 3]
        .into_iter()
        .flat_map(|size| KINDS.map(|kind| (size, kind)))
    {
        let (_, client) = clients(size);
        let lock = lock(&client, kind);
        // The second round trip confirms the job.
        let (count, ticket) = round_trips(lock.publish((), keep)).await;
        assert_eq!(
            (count, ticket.is_some()),
            (2, true),
            "{kind} on {size} nodes"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn batch_of_duplicates_takes_two_round_trips() {
    for (size, rows, expected) in [(1, 10, 2), (3, 10, 2), (1, 2000, 2), (1, 2010, 4)] {
        let (worker, client) = clients(size);
        let jobs = |client: &Client| -> Vec<_> {
            let job = |row: usize| (client.once(format!("payment:{row}"), WEEK), ());
            (0..rows).map(job).collect()
        };
        let send = |ticket, ()| keep(ticket);
        let first = worker.publish_many(jobs(&worker), (), send).await;
        let [PublishResult::Published(ticket), ..] = &first.expect("client is open")[..] else {
            panic!("the first job is new");
        };
        let guard = worker.adopt(ticket).await.expect("queued");
        guard.finish().await.expect("held");

        let (count, results) = round_trips(client.publish_many(jobs(&client), (), send)).await;
        assert_eq!(count, expected, "{rows} rows on {size} nodes");
        assert!(matches!(results[0], PublishResult::Done));
        let is_held = |result: &&_| matches!(result, PublishResult::Held);
        assert_eq!(results.iter().filter(is_held).count(), rows - 1);
    }
}

#[tokio::test(start_paused = true)]
async fn publishing_100_new_jobs_in_bulk_takes_two_round_trips() {
    let (_, client) = clients(3);
    let jobs = (0..100).map(|row| (client.once(format!("payment:{row}"), WEEK), ()));
    let (count, _) = round_trips(client.publish_many(jobs, (), |ticket, ()| keep(ticket))).await;
    assert_eq!(count, 2);
}

#[tokio::test(start_paused = true)]
async fn lock_is_renewed_while_the_completion_check_waits_for_a_hung_node() {
    let ttl = Duration::from_secs(1);
    let settings = Settings {
        node_timeout: Some(2 * ttl),
        ..Settings::default()
    };
    let client = Servers::start().client_with(settings, |node, _| match node {
        0 => Delivery::Lost,
        _ => Delivery::Normal,
    });
    let options = PublishOptions::new().acquire(AcquireOptions::new().ttl(ttl));
    let published = client.once("payment", WEEK).publish(options, keep).await;
    assert!(published.expect("a majority responds").is_some());
}

#[tokio::test(start_paused = true)]
async fn note_is_stored_even_if_the_confirmation_fails() {
    for size in [1, 3] {
        let mut servers = Servers::start();
        servers.size = size;
        let client = servers.client(|_, command| match command {
            Command::Extend { .. } => Delivery::Lost,
            _ => Delivery::Normal,
        });
        let first = client.once("payment", WEEK).publish((), keep).await;
        first.expect("sent").expect("new");
        let job = servers.healthy_client().once("payment", WEEK);
        assert_eq!(round_trips(job.publish((), keep)).await, (0, None));
    }
}
