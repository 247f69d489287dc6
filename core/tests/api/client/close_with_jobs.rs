//! Tests that `Client::close` gives running jobs half of its limit to finish.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Guard, Loss, Pending, Ticket};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::Servers;

const LIMIT: Duration = Duration::from_secs(6);
const HOUR: Duration = Duration::from_secs(3600);
const TICK: Duration = Duration::from_millis(10);

/// Returns two clients of the same servers.
fn clients() -> (Client, Client) {
    let servers = Servers::start();
    (servers.healthy_client(), servers.healthy_client())
}

async fn begin(client: &Client, name: &str) -> quorlock::Result<Guard> {
    let guard = client.once(name, HOUR).begin(()).await?;
    Ok(guard.expect("not done"))
}

async fn ticket(client: &Client, name: &str) -> Ticket {
    let guard = client.mutex(name).acquire(()).await.expect("free");
    guard.detach().await.expect("held")
}

async fn start_closing(client: &Client) -> Pending<bool> {
    let closing = client.start_close(LIMIT);
    sleep(TICK).await;
    closing
}

#[tokio::test(start_paused = true)]
async fn job_that_ends_in_the_first_half_is_recorded_and_ends_the_wait() {
    let (worker, other) = clients();
    let job = begin(&worker, "a").await.expect("free");
    let (started, closing) = (Instant::now(), start_closing(&worker).await);
    sleep(LIMIT / 2 - 3 * TICK).await;
    job.complete().await.expect("was not interrupted");
    assert!(closing.await.expect("closes"));
    assert!(started.elapsed() < LIMIT / 2);
    assert!(other.once("a", HOUR).is_done().await.expect("open"));
}

#[tokio::test(start_paused = true)]
async fn job_is_interrupted_at_half_the_limit_even_if_the_caller_stops_waiting() {
    let (worker, other) = clients();
    let job = begin(&worker, "a").await.expect("free");
    job.begin_work();
    drop(start_closing(&worker).await);
    sleep(LIMIT / 2 - 2 * TICK).await;
    assert_eq!(job.loss(), None);
    sleep(2 * TICK).await;
    assert_eq!(job.loss(), Some(Loss::Closed));
    job.complete().await.expect_err("may have stopped early");
    assert!(!other.once("a", HOUR).is_done().await.expect("open"));
}

#[tokio::test(start_paused = true)]
async fn job_can_use_its_client_but_no_delivery_or_firing_starts() {
    let (worker, other) = clients();
    let queued = ticket(&other, "queued").await;
    let job = begin(&worker, "a").await.expect("free");
    let earlier = worker.mutex("earlier").acquire(()).await.expect("free");
    let closing = start_closing(&worker).await;

    assert!(earlier.is_held());
    ticket(&worker, "receipt").await;
    let step = begin(&worker, "step").await.expect("is part of the job");
    step.complete().await.expect("held");

    let rejected = worker.adopt(&queued).await.expect_err("closing");
    assert_eq!(rejected.kind(), ErrorKind::Closed);
    assert!(other.adopt(&queued).await.expect("held").is_adopted());
    let firing = worker.schedule("nightly").manual_firing().expect("valid");
    let rejected = firing.begin(()).await.expect_err("closing");
    assert_eq!(rejected.kind(), ErrorKind::Closed);
    let key = worker.mutex("key").acquire(()).await.expect("free");
    assert_eq!(
        key.begin_job().expect_err("closing").kind(),
        ErrorKind::Closed
    );
    drop(key);

    job.complete().await.expect("held");
    assert!(closing.await.expect("closes"));
    assert_eq!(earlier.loss(), Some(Loss::Closed));
}

#[tokio::test(start_paused = true)]
async fn run_once_jobs_stop_starting_when_the_earlier_jobs_have_ended() {
    let (worker, _) = clients();
    let first = begin(&worker, "first").await.expect("free");
    let closing = start_closing(&worker).await;
    let second = begin(&worker, "second").await.expect("may be a step");
    first.complete().await.expect("held");
    let rejected = begin(&worker, "third").await.expect_err("closing");
    assert_eq!(rejected.kind(), ErrorKind::Closed);
    sleep(LIMIT / 4).await;
    second.complete().await.expect("was not interrupted");
    assert!(closing.await.expect("closes"));
}

#[tokio::test(start_paused = true)]
async fn job_under_a_key_ends_when_another_caller_receives_the_lock() {
    let (worker, _) = clients();
    let job = worker.mutex("a").acquire(()).await.expect("free");
    job.begin_job().expect("open");
    let next = worker.mutex("a").start_acquire(().into());
    let (started, closing) = (Instant::now(), worker.start_close(LIMIT));
    // A lock is handed over only in its first 10 ms.
    sleep(Duration::from_millis(2)).await;
    assert_eq!(job.loss(), None);
    job.release().await.expect("held");
    assert!(job.was_handed_over());
    assert!(closing.await.expect("closes"));
    assert!(started.elapsed() < LIMIT / 4);
    drop(next);
}

#[tokio::test(start_paused = true)]
async fn job_that_has_returned_is_recorded_without_any_time_limit() {
    let (worker, other) = clients();
    let job = begin(&worker, "a").await.expect("free");
    let closing = worker.start_close(Duration::ZERO);
    job.start_complete().await.expect("has returned first");
    closing.await.expect("closes");
    assert!(other.once("a", HOUR).is_done().await.expect("open"));
}

#[tokio::test(start_paused = true)]
async fn earlier_job_is_interrupted_only_after_the_admitted_job_has_ended() {
    let (worker, other) = clients();
    let earlier = begin(&worker, "earlier").await.expect("free");
    earlier.begin_work();
    let closing = start_closing(&worker).await;
    let admitted = begin(&worker, "admitted").await.expect("may be a step");
    sleep(LIMIT - 10 * TICK).await;
    assert_eq!((earlier.loss(), admitted.loss()), (None, None));
    let rejected = begin(&worker, "late").await.expect_err("closing");
    assert_eq!(rejected.kind(), ErrorKind::Closed);
    ticket(&worker, "receipt").await;
    admitted.complete().await.expect("was not interrupted");
    sleep(TICK).await;
    assert_eq!(earlier.loss(), Some(Loss::Closed));
    earlier.abandon();
    assert!(closing.await.expect("closes"));
    let job = other.once("admitted", HOUR);
    assert!(job.is_done().await.expect("open"));
}

#[tokio::test(start_paused = true)]
async fn admitted_job_is_interrupted_at_the_limit() {
    let (worker, _) = clients();
    let earlier = begin(&worker, "earlier").await.expect("free");
    let (started, closing) = (Instant::now(), start_closing(&worker).await);
    let admitted = begin(&worker, "admitted").await.expect("may be a step");
    admitted.begin_work();
    earlier.complete().await.expect("held");
    assert!(!closing.await.expect("closes"));
    assert_eq!(started.elapsed().as_secs(), LIMIT.as_secs());
    assert_eq!(admitted.loss(), Some(Loss::Closed));
}

#[tokio::test(start_paused = true)]
async fn job_that_ignores_the_interrupt_is_recorded_in_either_order() {
    for is_closed_first in [true, false] {
        let (worker, other) = clients();
        let job = begin(&worker, "a").await.expect("free");
        job.begin_work();
        if !is_closed_first {
            job.ignore_interrupt();
        }
        assert!(!worker.close(Duration::ZERO).await.expect("closes"));
        if is_closed_first {
            job.ignore_interrupt();
        }
        job.complete().await.expect("has run to its end");
        assert!(other.once("a", HOUR).is_done().await.expect("open"));
    }
}

#[tokio::test(start_paused = true)]
async fn running_job_whose_lock_has_expired_can_still_be_recorded() {
    let (worker, other) = clients();
    let options = AcquireOptions::new().ttl(LIMIT).renew(false);
    let job = worker.once("a", HOUR).begin(options).await;
    let job = job.expect("free").expect("not done");
    job.begin_work();
    sleep(2 * LIMIT).await;
    let closing = start_closing(&worker).await;
    ticket(&worker, "receipt").await;
    sleep(LIMIT / 2).await;
    job.finish().await.expect("is sent");
    assert!(closing.await.expect("closes"));
    assert!(other.once("a", HOUR).is_done().await.expect("open"));
}

#[tokio::test(start_paused = true)]
async fn unlocked_job_counts_as_running() {
    let (worker, _) = clients();
    let rate = worker.rate("api", 5, HOUR);
    rate.start_for_job("a", "", true, None).await.expect("open");
    worker.count_unlocked_job(true);
    let (started, closing) = (Instant::now(), start_closing(&worker).await);
    let rejected = rate.start_for_job("b", "", true, None).await;
    assert_eq!(rejected.expect_err("closing").kind(), ErrorKind::Closed);
    let step = begin(&worker, "step").await.expect("is part of the job");
    step.complete().await.expect("held");

    sleep(LIMIT * 3 / 4).await;
    worker.count_unlocked_job(false);
    assert!(closing.await.expect("closes"));
    assert!(started.elapsed() > LIMIT * 3 / 4);
}
