//! Tests the job state that inspection reports, and the statistics that publishing updates. Time is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorlock::testing::types::{Keys, TicketId};
use quorlock::{
    AcquireOptions, Client, Error, Guard, JobState, Once, PublishOptions, Result, Ticket,
};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: u64 = 24 * 60 * 60;

struct Fixture {
    servers: Servers,
    client: Client,
    started: Instant,
}

impl Fixture {
    fn new() -> Fixture {
        let servers = Servers::start();
        let (client, started) = (servers.healthy_client(), Instant::now());
        Fixture {
            servers,
            client,
            started,
        }
    }

    fn once(&self, name: &str) -> Once {
        self.client.once(name, Duration::from_secs(DAY))
    }

    async fn pass(&self, seconds: u64) {
        sleep(Duration::from_secs(seconds)).await;
        self.servers.set_wall_clock(self.started.elapsed());
    }

    async fn publish(&self, name: &str) -> Option<Ticket> {
        self.once(name).publish((), keep).await.expect("no faults")
    }

    async fn deliver(&self, ticket: &Ticket) -> Guard {
        let options = AcquireOptions::new().relock(true);
        self.client
            .adopt_with(ticket, options)
            .await
            .expect("usable")
    }

    /// Returns the job's state, with its age and its remaining time in rounded seconds.
    async fn job(&self, name: &str) -> Option<(JobState, Option<u64>, Option<u64>)> {
        let job = self.client.inspect(name).await.expect("client is open");
        let seconds = |time: Option<Duration>| time.map(|time| time.as_secs_f64().round() as u64);
        Some((
            job.job_state?,
            seconds(job.job_age),
            seconds(job.job_remaining),
        ))
    }

    async fn state(&self, name: &str) -> Option<JobState> {
        self.job(name).await.map(|(state, ..)| state)
    }

    /// Returns the numbers of published jobs, of jobs skipped as queued, and of jobs skipped as done.
    fn counts(&self) -> [u64; 3] {
        let stats = self.client.stats().expect("client is open");
        [
            stats.jobs_published,
            stats.jobs_skipped_queued,
            stats.jobs_skipped_done,
        ]
    }
}

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

fn known(state: JobState, age: u64, left: u64) -> Option<(JobState, Option<u64>, Option<u64>)> {
    Some((state, Some(age), Some(left)))
}

#[tokio::test(start_paused = true)]
async fn inspect_reports_each_job_state_with_its_age_and_remaining_time() {
    let fixture = Fixture::new();
    assert_eq!(fixture.job("a").await, None);
    let send = async |ticket| {
        fixture.pass(2).await;
        assert_eq!(fixture.job("a").await, known(JobState::Sending, 2, 8));
        keep(ticket).await
    };
    let ticket = fixture
        .once("a")
        .publish((), send)
        .await
        .expect("sent")
        .expect("new");
    fixture.pass(100).await;
    assert_eq!(fixture.job("a").await, known(JobState::Queued, 100, 500));

    let guard = fixture.deliver(&ticket).await;
    fixture.pass(30).await;
    let running = fixture.job("a").await;
    assert!(
        matches!(running, Some((JobState::Running, Some(30), Some(1..=10)))),
        "{running:?}"
    );

    let options = PublishOptions::new().ticket_ttl(5 * MINUTE);
    let retry = guard.publish(options, keep).await.expect("sent");
    fixture.pass(20).await;
    assert_eq!(fixture.job("a").await, known(JobState::Queued, 20, 280));

    fixture
        .deliver(&retry)
        .await
        .complete()
        .await
        .expect("held");
    fixture.pass(50).await;
    assert_eq!(fixture.job("a").await, known(JobState::Done, 50, DAY - 50));
    assert_eq!(fixture.counts(), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn job_delivered_after_its_ticket_expired_is_counted_as_late_and_shown_as_running() {
    let fixture = Fixture::new();
    let alone = fixture.publish("alone").await.expect("new");
    let replaced = fixture.publish("replaced").await.expect("new");
    let options = PublishOptions::new().ticket_ttl(MINUTE);
    let mutex = fixture.client.mutex("mutex").publish(options, keep).await;
    let mutex = mutex.expect("sent").expect("free");
    fixture.pass(601).await;
    assert_eq!(fixture.job("alone").await, None);
    let displaced = fixture.publish("replaced").await.expect("expired");

    for (count, ticket) in (1..).zip([alone, replaced, mutex]) {
        let guard = fixture.deliver(&ticket).await;
        assert_eq!(
            fixture.state(ticket.resource()).await,
            Some(JobState::Running)
        );
        assert_eq!(
            fixture.client.stats().expect("client is open").tickets_late,
            count
        );
        guard.abandon();
    }
    fixture.pass(1).await;
    // This ticket lost its lock to the takeover, and has not expired.
    let _guard = fixture.deliver(&displaced).await;
    let stats = fixture.client.stats().expect("client is open");
    assert_eq!((stats.tickets_late, stats.tickets_expired), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn mutex_reports_a_job_state_only_between_ticket_creation_and_completion() {
    let fixture = Fixture::new();
    let guard = fixture.client.mutex("a").acquire(()).await.expect("free");
    assert_eq!(fixture.job("a").await, None);
    let ticket = guard.detach().await.expect("held");
    assert_eq!(fixture.state("a").await, Some(JobState::Queued));
    let guard = fixture.client.adopt(&ticket).await.expect("valid");
    assert_eq!(fixture.state("a").await, Some(JobState::Running));
    guard.complete().await.expect("held");
    assert_eq!(fixture.job("a").await, None);
}

#[tokio::test(start_paused = true)]
async fn run_once_job_started_with_begin_is_reported_as_running_and_then_done() {
    let fixture = Fixture::new();
    let guard = fixture
        .once("a")
        .begin(())
        .await
        .expect("free")
        .expect("new");
    assert_eq!(fixture.state("a").await, Some(JobState::Running));
    guard.complete().await.expect("held");
    fixture.pass(7).await;
    assert_eq!(fixture.job("a").await, known(JobState::Done, 7, DAY - 7));
}

#[tokio::test(start_paused = true)]
async fn completion_record_written_by_an_older_version_is_reported_without_an_age() {
    let fixture = Fixture::new();
    let mark = Keys::new("", "a")
        .expect("valid")
        .ticket_mark(&TicketId::once());
    (fixture.servers)
        .each_store(|store, now| store.set_foreign(now, &mark, b"spent", Some(60_000)));
    assert_eq!(
        fixture.job("a").await,
        Some((JobState::Done, None, Some(60)))
    );
}

#[tokio::test(start_paused = true)]
async fn single_and_bulk_publishing_count_each_job_once() {
    let fixture = Fixture::new();
    let done = fixture.publish("done").await.expect("new");
    fixture.deliver(&done).await.complete().await.expect("held");
    for name in ["queued", "queued", "done"] {
        fixture.publish(name).await;
    }
    let failing = async |ticket: Ticket| Ticket::decode(ticket.id());
    assert!(fixture.once("failed").publish((), failing).await.is_err());
    assert_eq!(fixture.counts(), [2, 1, 1]);

    let jobs = ["new", "queued", "done", "new"].map(|name| (fixture.once(name), ()));
    let send = |_, ()| async { Ok::<_, Error>(()) };
    fixture
        .client
        .publish_many(jobs, (), send)
        .await
        .expect("client is open");
    assert_eq!(fixture.counts(), [3, 3, 2]);
    assert_eq!(fixture.job("new").await, known(JobState::Queued, 0, 600));
}

/// Without the ticket note, the key with the ticket's long TTL would appear to belong to a running holder.
#[tokio::test(start_paused = true)]
async fn job_is_queued_if_its_publisher_reconnects_after_the_send() {
    let fixture = Fixture::new();
    let connected_at = Arc::new(OnceLock::new());
    let until = Arc::clone(&connected_at);
    let publisher = fixture.servers.client(move |_, _| match until.get() {
        Some(until) if Instant::now() < *until => Delivery::Connecting(*until),
        _ => Delivery::Normal,
    });
    let send = async |ticket| {
        connected_at.get_or_init(|| Instant::now() + Duration::from_millis(100));
        keep(ticket).await
    };
    let job = publisher.once("a", Duration::from_secs(DAY));
    assert!(job.publish((), send).await.expect("reconnects").is_some());
    fixture.pass(60).await;
    assert_eq!(fixture.state("a").await, Some(JobState::Queued));
}
