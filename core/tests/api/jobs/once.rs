//! Tests run-once jobs (`Client::once`): completion, failure and the retention of the completion record.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{AcquireOptions, Client, Error, ErrorKind, Released, blocking};

use crate::quorum::slow_nodes::{Delivery, Servers};

const HOUR: Duration = Duration::from_secs(3600);

fn client(test: &str, nodes: impl IntoIterator<Item = u32>) -> Client {
    let nodes = nodes.into_iter();
    Client::connect(nodes.map(|node| format!("memory://once-{test}-{node}"))).expect("valid")
}

fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

#[tokio::test]
async fn completed_job_does_not_start_again() {
    for count in 1..=7 {
        let name = format!("done{count}");
        let (ours, theirs) = (client(&name, 0..count), client(&name, 0..count));
        let job = ours.once("report", HOUR);
        assert_eq!((job.name(), job.retention()), ("report", HOUR));
        assert!(!job.is_done().await.expect("nodes respond"));
        let guard = job
            .begin(())
            .await
            .expect("nodes respond")
            .expect("not done");
        assert!(guard.is_held() && guard.is_once() && !guard.is_adopted());
        guard.complete().await.expect("held");
        let again = theirs.once("report", HOUR);
        assert!(again.begin(()).await.expect("nodes respond").is_none());
        assert!(again.is_done().await.expect("nodes respond"));
        let other = theirs.once("another", HOUR).begin(()).await;
        assert!(other.expect("nodes respond").is_some());
        // The completion record does not block a mutex of the same name.
        let lock = theirs.mutex("report").try_acquire(()).await;
        assert!(!lock.expect("nodes respond").expect("free").is_once());
    }
}

#[tokio::test(start_paused = true)]
async fn complete_for_overrides_the_retention() {
    let servers = Servers::start();
    const SHORT: Duration = Duration::from_secs(1);
    let (ours, theirs) = (servers.healthy_client(), servers.healthy_client());
    for (name, first, then) in [("less", HOUR, SHORT), ("more", SHORT, HOUR)] {
        let begun = ours
            .once(name, first)
            .begin(())
            .await
            .expect("nodes respond");
        let guard = begun.expect("not done");
        let error = guard
            .complete_for(Duration::ZERO)
            .await
            .expect_err("zero retention");
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
        assert!(
            guard.is_held(),
            "the invalid call does not release the lock"
        );
        guard.complete_for(then).await.expect("held");
        assert!(
            theirs
                .once(name, HOUR)
                .is_done()
                .await
                .expect("nodes respond")
        );
    }
    tokio::time::sleep(SHORT * 5 / 4).await;
    let is_done = async |name| {
        theirs
            .once(name, HOUR)
            .is_done()
            .await
            .expect("nodes respond")
    };
    assert!(!is_done("less").await);
    assert!(is_done("more").await);
}

#[tokio::test]
async fn running_job_is_reported_as_held_and_not_as_done() {
    let (ours, theirs) = (client("running", 0..3), client("running", 0..3));
    let guard = ours
        .once("job", HOUR)
        .begin(())
        .await
        .expect("nodes respond");
    let job = theirs.once("job", HOUR);
    let error = job
        .begin(within(0))
        .await
        .expect_err("running in another client");
    assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
    let error = job
        .begin(within(20))
        .await
        .expect_err("running in another client");
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(!job.is_done().await.expect("nodes respond"));
    let waiting = tokio::spawn(async move { job.begin(within(10_000)).await });
    tokio::time::sleep(Duration::from_millis(20)).await;
    guard.expect("not done").complete().await.expect("held");
    let begun = waiting.await.expect("no panic").expect("nodes respond");
    assert!(begun.is_none(), "the job was completed during the wait");
}

#[tokio::test]
async fn abandoned_or_dropped_job_can_start_again() {
    let (ours, theirs) = (client("again", 0..3), client("again", 0..3));
    let begin = async |client: &Client| {
        let begun = client.once("job", HOUR).begin(within(5_000)).await;
        begun.expect("nodes respond").expect("not done")
    };
    begin(&ours).await.abandon();
    drop(begin(&theirs).await);
    // Releasing an inner guard does not complete the job while another guard exists.
    let outer = begin(&ours).await;
    let inner = outer.reenter().expect("held");
    assert_eq!(inner.release().await.expect("held"), Released::StillHeld);
    outer.abandon();
    begin(&theirs).await.complete().await.expect("held");
    let done = ours
        .once("job", HOUR)
        .begin(())
        .await
        .expect("nodes respond");
    assert!(done.is_none());
}

#[tokio::test]
async fn job_is_not_recorded_as_done_if_its_client_closes_before_completion() {
    let (ours, theirs) = (client("closed", 0..3), client("closed", 0..3));
    let begun = ours.once("job", HOUR).begin(()).await;
    let guard = begun.expect("nodes respond").expect("not done");
    let adopted = ours.mutex("order").acquire(()).await.expect("free");
    let ticket = adopted.detach().await.expect("held");
    let adopted = ours.adopt(&ticket).await.expect("unused");
    ours.close(Duration::from_secs(5)).await.expect("closes");
    let error = guard.complete().await.expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
    let released = adopted.finish().await.expect("not detached");
    assert_eq!(released, Released::AlreadyExpired);
    let again = theirs.once("job", HOUR).begin(()).await;
    assert!(
        again.expect("nodes respond").is_some(),
        "the job must run again"
    );
}

#[tokio::test]
async fn failed_job_is_not_recorded_as_done_and_can_run_again() {
    let ours = client("run", 0..3);
    let job = ours.once("job", HOUR);
    let failed: Result<Option<u32>, Error> = job
        .run((), async |_| Err(Error::invalid("work", "fails")))
        .await;
    assert_eq!(failed.expect_err("fails").field(), Some("work"));
    let run = async || job.run(within(5_000), async |_| Ok::<_, Error>(7)).await;
    assert_eq!(run().await.expect("runs"), Some(7));
    assert_eq!(run().await.expect("nodes respond"), None);
}

#[tokio::test(start_paused = true)]
async fn job_that_lost_its_lock_is_recorded_as_done_only_by_the_end_of_its_block() {
    let servers = Servers::start();
    let ours = servers.healthy_client();
    let job = ours.once("job", HOUR);
    let short = within(1000).ttl(Duration::from_millis(50)).renew(false);
    let lost: Result<Option<()>, Error> =
        job.run(short, async |_| std::future::pending().await).await;
    assert_eq!(lost.expect_err("lost").kind(), ErrorKind::LeaseLost);
    let short = within(5_000).ttl(Duration::from_millis(50)).renew(false);
    let guard = job
        .begin(short)
        .await
        .expect("nodes respond")
        .expect("not done");
    tokio::time::sleep(Duration::from_millis(100)).await;
    let error = guard.complete().await.expect_err("too late");
    assert_eq!(
        (error.kind(), error.operation()),
        (ErrorKind::LeaseLost, Some("complete"))
    );
    assert!(!job.is_done().await.expect("nodes respond"));
    // An explicit release records the job, even after the loss.
    let short = within(5_000).ttl(Duration::from_millis(50)).renew(false);
    let guard = job
        .begin(short)
        .await
        .expect("nodes respond")
        .expect("not done");
    tokio::time::sleep(Duration::from_millis(100)).await;
    let released = guard.finish().await.expect("not detached");
    assert_eq!(released, Released::AlreadyExpired);
    assert!(job.is_done().await.expect("nodes respond"));
}

#[tokio::test]
async fn only_one_of_many_concurrent_callers_runs_the_job() {
    let done = Arc::new(AtomicU32::new(0));
    let mut tasks = Vec::new();
    for _ in 0..4 {
        let client = client("many", 0..3);
        for _ in 0..10 {
            let (job, done) = (client.once("job", HOUR), Arc::clone(&done));
            tasks.push(tokio::spawn(async move {
                let work = async |_: &_| {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    done.fetch_add(1, Ordering::SeqCst);
                    Ok::<_, Error>(())
                };
                job.run(within(30_000), work).await.expect("nodes respond")
            }));
        }
    }
    let mut ran = 0;
    for task in tasks {
        ran += u32::from(task.await.expect("no panic").is_some());
    }
    assert_eq!((ran, done.load(Ordering::SeqCst)), (1, 1));
}

/// Nodes that never had the completion record simulate nodes that lost it.
#[tokio::test]
async fn is_done_copies_the_completion_record_to_nodes_that_lack_it() {
    let first = client("forgot", 0..3);
    let guard = first
        .once("job", HOUR)
        .begin(())
        .await
        .expect("nodes respond");
    guard.expect("not done").complete().await.expect("held");
    // One of these three nodes has the record. That is enough, and the check copies it to the other two.
    let second = client("forgot", [2, 3, 4]);
    assert!(
        second
            .once("job", HOUR)
            .is_done()
            .await
            .expect("nodes respond")
    );
    let third = client("forgot", [3, 4, 5]);
    let begun = third.once("job", HOUR).begin(()).await;
    assert!(begun.expect("nodes respond").is_none());
}

#[tokio::test(start_paused = true)]
async fn job_can_run_again_only_after_the_retention() {
    let servers = Servers::start();
    let ours = servers.healthy_client();
    let job = ours.once("job", Duration::from_secs(1));
    let guard = job
        .begin(())
        .await
        .expect("nodes respond")
        .expect("not done");
    let released = tokio::time::Instant::now();
    guard.complete().await.expect("held");
    // `is_done` copies the record between nodes, which must not extend the retention.
    while job.is_done().await.expect("nodes respond") {
        assert!(
            released.elapsed() < Duration::from_secs(10),
            "the record did not expire"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(released.elapsed() >= Duration::from_millis(990));
    assert!(job.begin(()).await.expect("nodes respond").is_some());
}

#[tokio::test]
async fn invalid_arguments_are_rejected_before_any_io() {
    let ours = client("bounds", 0..3);
    for retention in [Duration::ZERO, Duration::from_millis(999), 9000 * HOUR] {
        let error = ours.once("job", retention).begin(()).await;
        let error = error.expect_err("out of bounds");
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        assert_eq!(error.field(), Some("once.retention_ms"));
        assert_eq!(error.operation(), Some("begin"));
    }
    let error = ours.once("", HOUR).is_done().await.expect_err("no name");
    assert_eq!(error.field(), Some("name"));
    let guard = ours
        .once("job", HOUR)
        .begin(())
        .await
        .expect("nodes respond");
    let guard = guard.expect("not done");
    let error = guard.detach().await.expect_err("cannot be detached");
    assert_eq!(error.field(), Some("guard"));
    assert!(guard.is_held());
}

#[test]
fn blocking_client_supports_run_once_jobs() {
    let client = blocking::Client::connect(["memory://once-threads"]).expect("valid");
    let job = client.once("job", HOUR);
    let work = |guard: &blocking::Guard| {
        assert!(guard.is_once());
        Ok::<_, Error>(1)
    };
    assert_eq!(job.run((), work).expect("runs"), Some(1));
    assert_eq!(job.run((), work).expect("nodes respond"), None);
    assert!(job.is_done().expect("nodes respond"));
    assert!(job.begin(()).expect("nodes respond").is_none());
    client.close(Duration::from_secs(1)).expect("closes");
    assert_eq!(job.begin(()).expect_err("closed").kind(), ErrorKind::Closed);
}

/// Dropping the guard must not cancel a `complete` call that has already started.
#[tokio::test]
async fn completion_is_recorded_if_the_guard_is_dropped_during_the_call() {
    let client = client("early", 0..3);
    for round in 0..100 {
        let job = client.once(format!("job-{round}"), HOUR);
        let begin = async || {
            job.begin(())
                .await
                .expect("nodes respond")
                .expect("not done")
        };
        let completing = {
            let guard = begin().await;
            guard.start_complete()
        };
        completing.await.expect("held");
        assert!(job.is_done().await.expect("nodes respond"), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn complete_can_be_repeated_after_it_has_polled_for_its_record() {
    let servers = Servers::start();
    let client = servers.client(|_, command| match command {
        Command::Release(_) => Delivery::LateReply(Duration::from_secs(5)),
        _ => Delivery::Normal,
    });
    let guard = client
        .once("report", HOUR)
        .begin(())
        .await
        .unwrap()
        .expect("not done");
    guard.complete().await.expect("the poll finds the record");
    guard.complete().await.expect("already confirmed");
    assert_eq!(guard.release().await.unwrap(), Released::Released);
}

#[tokio::test(start_paused = true)]
async fn complete_after_abandon_reports_no_expiry() {
    let servers = Servers::start();
    let job = servers.healthy_client().once("report", HOUR);
    let guard = job.begin(()).await.unwrap().expect("not done");
    guard.abandon();
    let error = guard.complete().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LeaseLost);
    assert!(error.message().contains("was abandoned"), "{error}");
    assert!(!job.is_done().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn errors_of_publish_name_that_operation() {
    let servers = Servers::start();
    let client = servers.client(|_, _| Delivery::Lost);
    let send = async |ticket| Ok::<_, Error>(ticket);
    for name in ["", "unreachable"] {
        let once = client.once(name, HOUR).publish((), send).await;
        let mutex = client.mutex(name).publish((), send).await;
        for error in [once.unwrap_err(), mutex.unwrap_err()] {
            assert_eq!(error.operation(), Some("publish"), "{error}");
        }
    }
}
