//! Tests the run history of schedules: resuming, order, overlap and outcomes. A firing is one due time of a schedule's
//! job. Time is virtual.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use quorlock::testing::protocol::Command;
use quorlock::testing::types::RunState;
use quorlock::{AcquireOptions, Client, Error, ErrorKind, Guard, Overlap, RunOutcome, Schedule};
use tokio::time::sleep;

use crate::quorum::slow_nodes::{Delivery, Servers, WALL_START};

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + WALL_START + Duration::from_secs(seconds)
}

fn replica(servers: &Servers) -> Schedule {
    servers.healthy_client().schedule("report")
}

/// Returns a client whose requests fail while the flag is set.
fn unreliable_client(servers: &Servers, is_down: &Arc<AtomicBool>) -> Client {
    let is_down = Arc::clone(is_down);
    servers.client(move |_, _| match is_down.load(Ordering::Relaxed) {
        true => Delivery::Stalled,
        false => Delivery::Normal,
    })
}

fn client_that_cannot_store_failures(servers: &Servers, is_blocked: &Arc<AtomicBool>) -> Client {
    let is_blocked = Arc::clone(is_blocked);
    servers.client(move |_, command| match command {
        Command::Runs { change, .. }
            if is_blocked.load(Ordering::Relaxed)
                && (change.add.iter()).any(|(entry, _)| entry.state == RunState::Failed) =>
        {
            Delivery::Stalled
        }
        _ => Delivery::Normal,
    })
}

async fn begin(schedule: &Schedule, due: u64) -> Option<Guard> {
    let firing = schedule.firing(Some(at(due))).expect("a valid time");
    firing.begin(()).await.expect("the nodes respond")
}

async fn unfinished(schedule: &Schedule) -> Vec<SystemTime> {
    let firings = schedule.unfinished(()).await.expect("the nodes respond");
    firings.iter().map(|firing| firing.due()).collect()
}

async fn outcome(schedule: &Schedule) -> Option<RunOutcome> {
    let run = schedule.last_run().await.expect("the nodes respond");
    run.map(|run| run.outcome)
}

/// Calls the firing `due` at its time, with a job of `length` that appends `due` to `order`.
async fn fire(schedule: &Schedule, due: u64, length: Duration, order: &RefCell<Vec<u64>>) {
    sleep(Duration::from_secs(due)).await;
    let job = async |_: &Guard, _| {
        order.borrow_mut().push(due);
        sleep(length).await;
        Ok::<(), Error>(())
    };
    schedule
        .run(Some(at(due)), (), job)
        .await
        .expect("no error");
}

/// Runs the firing 0 with a job that fails if `fails` is set. Returns true if the job ran.
async fn attempt(schedule: &Schedule, fails: bool) -> bool {
    let job = async |_: &Guard, _| match fails {
        true => Err(Box::<dyn std::error::Error>::from("the job failed")),
        false => Ok(()),
    };
    !matches!(schedule.run(Some(at(0)), (), job).await, Ok(None))
}

#[tokio::test(start_paused = true)]
async fn later_replica_resumes_the_interrupted_and_the_waiting_firing() {
    let servers = Servers::start();
    let old = servers.healthy_client();
    let schedule = old.schedule("report");
    let _running = begin(&schedule, 0).await.expect("the first call runs");
    let next = schedule.firing(Some(at(1))).expect("a valid time");
    let waiting = next.start_begin(AcquireOptions::new());
    sleep(2 * SECOND).await;
    let (new, resumed) = (replica(&servers), RefCell::new(Vec::new()));
    let resume = new.resume((), async |_, due| {
        resumed.borrow_mut().push(due);
        Ok::<(), Error>(())
    });
    let deploy = async {
        sleep(SECOND).await;
        assert!(resumed.borrow().is_empty());
        old.close(SECOND).await.expect("closes");
    };
    assert_eq!(tokio::join!(resume, deploy).0.expect("no error"), 2);
    assert_eq!(waiting.await.expect_err("closed").kind(), ErrorKind::Closed);
    assert_eq!(resumed.into_inner(), [at(0), at(1)]);
    assert_eq!(unfinished(&new).await, []);
}

#[tokio::test(start_paused = true)]
async fn expired_timed_out_and_manual_firings_are_not_resumed() {
    let servers = Servers::start();
    let schedule = replica(&servers).retention(60 * SECOND);
    let running = begin(&schedule, 0).await.expect("the first call runs");
    let impatient = schedule.firing(Some(at(1))).expect("a valid time");
    let timeout = impatient.begin(AcquireOptions::new().wait(SECOND)).await;
    assert_eq!(timeout.expect_err("held").kind(), ErrorKind::Timeout);
    running.abandon();
    let manual = schedule.manual_firing().expect("valid settings");
    drop(manual.begin(()).await.expect("the nodes respond"));
    assert_eq!(unfinished(&schedule).await, [at(0)]);
    assert_eq!(unfinished(&schedule.clone().takeover(false)).await, []);
    sleep(120 * SECOND).await;
    assert_eq!(unfinished(&schedule).await, []);
}

#[tokio::test(start_paused = true)]
async fn firing_whose_process_keeps_crashing_is_resumed_at_most_nine_times() {
    let servers = Servers::start();
    let observer = replica(&servers);
    for deaths in 1..=10 {
        let is_dead = Arc::new(AtomicBool::new(false));
        let runner = unreliable_client(&servers, &is_dead).schedule("report");
        let _guard = begin(&runner, 0).await.expect("the firing is unfinished");
        is_dead.store(true, Ordering::Relaxed);
        sleep(60 * SECOND).await;
        let run = observer
            .last_run()
            .await
            .expect("nodes respond")
            .expect("a run");
        assert_eq!((run.outcome, run.duration), (RunOutcome::Interrupted, None));
        assert_eq!(unfinished(&observer).await.len(), usize::from(deaths < 10));
    }
}

#[tokio::test(start_paused = true)]
async fn firings_run_oldest_first_after_an_outage() {
    // With 12 clients, each firing is called by a different process, as with cron.
    for client_count in [1, 2, 12] {
        let (servers, is_down) = (Servers::start(), Arc::new(AtomicBool::new(true)));
        let client = |_| unreliable_client(&servers, &is_down).schedule("report");
        let replicas: Vec<Schedule> = (0..client_count).map(client).collect();
        let order = RefCell::new(Vec::new());
        let call = |due| {
            fire(
                &replicas[due as usize % client_count],
                due,
                SECOND / 7,
                &order,
            )
        };
        let recover = async {
            sleep(20 * SECOND).await;
            is_down.store(false, Ordering::Relaxed);
        };
        tokio::join!(join_all((0..12).map(call)), recover);
        assert_eq!(order.into_inner(), Vec::from_iter(0..12), "{client_count}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_firings_run_in_due_time_order_instead_of_arrival_order() {
    let servers = Servers::start();
    let running = begin(&replica(&servers), 0).await.expect("the first call");
    let order = RefCell::new(Vec::new());
    let call = async |due: u64| {
        sleep(Duration::from_secs(10 - due)).await;
        let guard = begin(&replica(&servers), due).await.expect("not run yet");
        order.borrow_mut().push(due);
        guard.complete().await.expect("held");
    };
    let finish = async {
        sleep(20 * SECOND).await;
        running.complete().await.expect("held");
    };
    tokio::join!(join_all((1..=4).map(call)), finish);
    assert_eq!(order.into_inner(), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn overlap_option_decides_which_firings_run_if_a_job_outlasts_its_interval() {
    for (overlap, expected) in [
        (Overlap::Wait, &[0, 10, 20, 30, 40, 50][..]),
        (Overlap::Skip, &[0, 40]),
        (Overlap::Latest, &[0, 30, 50]),
    ] {
        // Either both replicas call each firing, or each firing has its own process.
        for is_shared in [true, false] {
            let servers = Servers::start();
            let replicas = [(); 6].map(|()| replica(&servers).overlap(overlap));
            let order = RefCell::new(Vec::new());
            let calls = (0..6).flat_map(|index| {
                let callers = if is_shared { 0..2 } else { index..index + 1 };
                callers.map(move |caller| (caller, index as u64 * 10))
            });
            join_all(calls.map(|(caller, due)| fire(&replicas[caller], due, 35 * SECOND, &order)))
                .await;
            assert_eq!(order.into_inner(), expected, "{overlap:?}, {is_shared}");
            assert_eq!(unfinished(&replicas[0]).await, []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn last_run_has_the_due_time_runner_duration_and_outcome() {
    let servers = Servers::start();
    let (client, reader) = (servers.healthy_client(), replica(&servers));
    let schedule = client.schedule("report");
    assert_eq!(outcome(&reader).await, None);
    let guard = begin(&schedule, 0).await.expect("the first call runs");
    sleep(3 * SECOND).await;
    assert_eq!(outcome(&reader).await, Some(RunOutcome::Running));
    let holder = client
        .inspect("report")
        .await
        .expect("nodes respond")
        .holder;
    guard.mark_failed();
    guard.complete().await.expect("held");
    let run = reader
        .last_run()
        .await
        .expect("nodes respond")
        .expect("a run");
    assert_eq!((run.due, run.started), (at(0), at(0)));
    assert_eq!(
        (run.duration, run.outcome),
        (Some(3 * SECOND), RunOutcome::Failed)
    );
    assert_eq!(Some(&run.runner), holder.as_ref());
    let inspection = client.inspect_all("report").await.expect("nodes respond");
    assert_eq!(inspection.last_run, Some(run));
    assert_eq!(client.stats().expect("client is open").firings_failed, 1);
    drop(begin(&schedule, 1).await);
    sleep(SECOND).await;
    assert_eq!(outcome(&reader).await, Some(RunOutcome::Interrupted));
    begin(&schedule, 1)
        .await
        .expect("unfinished")
        .complete()
        .await
        .expect("held");
    assert_eq!(outcome(&reader).await, Some(RunOutcome::Succeeded));
}

#[tokio::test(start_paused = true)]
async fn firing_is_not_done_before_its_failure_is_stored() {
    let servers = Servers::start();
    let is_blocked = Arc::new(AtomicBool::new(true));
    let client = client_that_cannot_store_failures(&servers, &is_blocked);
    let (runner, standby) = (client.schedule("report"), replica(&servers));
    let observe = async {
        sleep(SECOND).await;
        assert!(begin(&standby, 0).await.is_none());
        assert_eq!(outcome(&standby).await, Some(RunOutcome::Failed));
    };
    let recover = async {
        sleep(5 * SECOND).await;
        is_blocked.store(false, Ordering::Relaxed);
    };
    assert!(tokio::join!(attempt(&runner, true), observe, recover).0);
}

#[tokio::test(start_paused = true)]
async fn retry_failed_repeats_a_firing_until_it_succeeds() {
    let servers = Servers::start();
    let (plain, retrying) = (replica(&servers), replica(&servers).retry_failed(true));
    assert!(attempt(&plain, true).await);
    assert!(!attempt(&plain, false).await);
    assert!(attempt(&retrying, true).await);
    let both = tokio::join!(attempt(&retrying, false), attempt(&retrying, false));
    assert!(both.0 != both.1);
    assert!(!attempt(&retrying, false).await);
    assert_eq!(outcome(&plain).await, Some(RunOutcome::Succeeded));
    let error = retrying.takeover(false).validate().expect_err("a conflict");
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn run_now_always_runs_and_the_scheduled_firing_still_runs_afterwards() {
    let servers = Servers::start();
    for takeover in [true, false] {
        let schedule = servers.healthy_client().schedule(takeover.to_string());
        let schedule = schedule.takeover(takeover).with_clock(at(0));
        for _ in 0..2 {
            let due = schedule.run_now((), async |_, due| Ok::<_, Error>(due));
            assert_eq!(due.await.expect("no error"), at(0));
        }
        assert_eq!(outcome(&schedule).await, Some(RunOutcome::Succeeded));
        assert!(attempt(&schedule, false).await);
    }
}

#[tokio::test(start_paused = true)]
async fn with_clock_sets_the_due_time_and_each_due_time_runs_once() {
    let schedule = replica(&Servers::start());
    for (day, is_new) in [(1, true), (1, false), (2, true), (3, true)] {
        let now = UNIX_EPOCH + SECOND * 86_400 * day;
        let schedule = schedule.with_clock(now).window(SECOND * 60);
        let ran = schedule.run(None, (), async |_, due| Ok::<_, Error>(due));
        assert_eq!(ran.await.expect("no error"), is_new.then_some(now));
    }
}

#[tokio::test(start_paused = true)]
async fn firing_is_counted_as_overdue_only_while_it_waits_for_an_earlier_firing() {
    let servers = Servers::start();
    let (runner, client) = (replica(&servers), servers.healthy_client());
    let start = |schedule: &Schedule, due| {
        let firing = schedule.firing(Some(at(due))).expect("a valid time");
        firing.start_begin(AcquireOptions::new())
    };
    let first = begin(&runner, 0).await.expect("the first call runs");
    let next = start(&runner, 1);
    sleep(SECOND).await;
    let _standby = start(&client.schedule("report"), 0);
    sleep(60 * SECOND).await;
    assert_eq!(client.stats().expect("client is open").firings_overdue, 0);
    let _behind = start(&client.schedule("report"), 1);
    sleep(60 * SECOND).await;
    assert_eq!(client.stats().expect("client is open").firings_overdue, 1);
    first.complete().await.expect("held");
    let _second = next.await.expect("nodes respond").expect("not run yet");
    sleep(60 * SECOND).await;
    assert_eq!(client.stats().expect("client is open").firings_overdue, 0);
}

#[tokio::test(start_paused = true)]
async fn failure_that_cannot_be_stored_leaves_the_firing_unfinished() {
    let servers = Servers::start();
    let client = client_that_cannot_store_failures(&servers, &Arc::new(AtomicBool::new(true)));
    let guard = begin(&client.schedule("report"), 0)
        .await
        .expect("the first call runs");
    guard.mark_failed();
    let error = guard.complete().await.expect_err("not stored");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable);
    assert!(begin(&replica(&servers), 0).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn timed_out_calls_do_not_remove_a_firing_that_another_replica_waits_for() {
    let servers = Servers::start();
    let (patient, impatient) = (replica(&servers), replica(&servers));
    let _running = begin(&patient, 0).await.expect("the first call runs");
    let firing = |schedule: &Schedule, due| schedule.firing(Some(at(due))).expect("a valid time");
    let _waiting = firing(&patient, 1).start_begin(AcquireOptions::new());
    let _standby = firing(&impatient, 0).start_begin(AcquireOptions::new());
    sleep(SECOND).await;
    let wait = |wait| AcquireOptions::new().wait(wait);
    let contended = firing(&impatient, 1).begin(wait(Duration::ZERO)).await;
    assert_eq!(contended.expect_err("held").kind(), ErrorKind::Contended);
    let resumed = impatient.resume(wait(SECOND), async |_, _| Ok::<(), Error>(()));
    assert_eq!(resumed.await.expect_err("held").kind(), ErrorKind::Timeout);
    // The bindings resume a firing by its due time.
    let by_due_time = firing(&impatient, 1).begin(wait(SECOND)).await;
    assert_eq!(by_due_time.expect_err("held").kind(), ErrorKind::Timeout);
    let behind = firing(&impatient, 2).begin(wait(SECOND)).await;
    assert_eq!(behind.expect_err("held").kind(), ErrorKind::Timeout);
    assert_eq!(unfinished(&impatient).await, [at(0), at(1)]);
}

#[tokio::test(start_paused = true)]
async fn overlap_skip_skips_the_next_firing_immediately_on_a_standby_replica() {
    let servers = Servers::start();
    let [runner, standby] = [(); 2].map(|()| replica(&servers).overlap(Overlap::Skip));
    let _running = begin(&runner, 0).await.expect("the first call runs");
    let firing = standby.firing(Some(at(0))).expect("a valid time");
    let _waiting = firing.start_begin(AcquireOptions::new());
    sleep(SECOND).await;
    let skipped = tokio::time::timeout(SECOND, begin(&standby, 1)).await;
    assert!(skipped.expect("does not wait").is_none());
}

#[tokio::test(start_paused = true)]
async fn overlap_latest_still_runs_a_current_firing_after_a_run_with_a_future_due_time() {
    let schedule = replica(&Servers::start()).overlap(Overlap::Latest);
    let early = begin(&schedule, 3600).await.expect("the first call runs");
    early.complete().await.expect("held");
    assert!(attempt(&schedule, false).await);
}

/// Starts the firing `due` and abandons it.
async fn interrupt(schedule: &Schedule, due: u64) {
    let guard = begin(schedule, due).await.expect("the call runs");
    guard.start_abandon().await.expect("the nodes respond");
    sleep(SECOND).await;
}

async fn succeed(schedule: &Schedule, due: u64) {
    let guard = begin(schedule, due).await.expect("the call runs");
    guard.complete().await.expect("held");
    sleep(SECOND).await;
}

async fn inspected_unfinished(client: &Client) -> Vec<SystemTime> {
    let all = client.inspect_all("report").await.expect("nodes respond");
    all.unfinished.iter().map(|firing| firing.due).collect()
}

#[tokio::test(start_paused = true)]
async fn older_interrupted_firing_is_listed_and_overdue_until_resumed_or_discarded() {
    let servers = Servers::start();
    let (client, operator) = (servers.healthy_client(), replica(&servers));
    let schedule = client.schedule("report");
    let overdue = async || {
        sleep(11 * SECOND).await;
        client.stats().expect("client is open").firings_overdue
    };
    let discard = async |due| operator.discard(at(due), SECOND).await;
    interrupt(&schedule, 0).await;
    interrupt(&schedule, 1).await;
    let running = begin(&schedule, 2).await.expect("the call runs");
    assert_eq!(inspected_unfinished(&client).await, [at(0), at(1)]);
    assert_eq!(
        discard(2).await.expect_err("held").kind(),
        ErrorKind::Timeout
    );
    running.complete().await.expect("held");
    assert_eq!(overdue().await, 2);

    for (due, is_discarded) in [(1, true), (1, false), (2, false), (3, false)] {
        assert_eq!(
            discard(due).await.expect("nodes respond"),
            is_discarded,
            "{due}"
        );
    }
    assert!(begin(&schedule, 1).await.is_none());
    assert_eq!(inspected_unfinished(&client).await, [at(0)]);
    assert_eq!(overdue().await, 1);

    let resumed = operator.resume((), async |_, _| Ok::<(), Error>(()));
    assert_eq!(resumed.await.expect("no error"), 1);
    assert_eq!(inspected_unfinished(&client).await, []);
    assert_eq!(overdue().await, 0);
    let run = schedule.last_run().await.expect("nodes respond");
    assert_eq!(run.expect("a run").due, at(2));
    succeed(&schedule, 3).await;
}

#[tokio::test(start_paused = true)]
async fn overlap_skip_and_latest_drop_an_interrupted_firing_after_a_newer_run_succeeds() {
    for overlap in [Overlap::Skip, Overlap::Latest] {
        let client = Servers::start().healthy_client();
        let schedule = client.schedule("report").overlap(overlap);
        interrupt(&schedule, 1).await;
        assert_eq!(unfinished(&schedule).await, [at(1)]);
        succeed(&schedule, 2).await;
        assert_eq!(unfinished(&schedule).await, []);
        assert_eq!(inspected_unfinished(&client).await, []);
        // A binding that has listed the firing earlier resumes it by its due time.
        assert!(begin(&schedule, 1).await.is_none());
        assert_eq!(
            begin(&schedule, 0).await.is_some(),
            overlap == Overlap::Skip
        );
    }
}

#[tokio::test(start_paused = true)]
async fn run_now_succeeds_after_a_firing_was_dropped_and_that_firing_stays_dropped() {
    for overlap in [Overlap::Skip, Overlap::Latest] {
        let schedule = replica(&Servers::start()).overlap(overlap);
        interrupt(&schedule, 0).await;
        succeed(&schedule, 1).await;
        let recovered = schedule.run_now((), async |_, _| Ok::<_, Error>("ran"));
        assert_eq!(recovered.await.expect("no error"), "ran");
        assert_eq!(unfinished(&schedule).await, []);
        assert!(begin(&schedule, 0).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn unfinished_lists_a_running_firing_unless_it_is_older_than_the_retention() {
    let schedule = replica(&Servers::start());
    let _running = begin(&schedule, 0).await.expect("the call runs");
    assert_eq!(unfinished(&schedule).await, [at(0)]);
    let later = schedule.with_clock(at(0) + 3600 * SECOND);
    assert_eq!(unfinished(&later).await, [at(0)]);
    assert_eq!(unfinished(&later.retention(SECOND)).await, []);
}

#[tokio::test(start_paused = true)]
async fn switching_to_overlap_skip_does_not_resume_a_firing_older_than_the_last_run() {
    let schedule = replica(&Servers::start());
    interrupt(&schedule, 0).await;
    succeed(&schedule, 1).await;
    let schedule = schedule.overlap(Overlap::Skip);
    assert_eq!(unfinished(&schedule).await, []);
    assert!(begin(&schedule, 0).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn success_is_stored_before_complete_returns() {
    let (servers, is_blocked) = (Servers::start(), Arc::new(AtomicBool::new(false)));
    let blocks = Arc::clone(&is_blocked);
    let client = servers.client(move |_, command| match command {
        Command::Runs { .. } if blocks.load(Ordering::Relaxed) => Delivery::Stalled,
        _ => Delivery::Normal,
    });
    let guard = begin(&client.schedule("report"), 0).await.expect("runs");
    is_blocked.store(true, Ordering::Relaxed);
    let complete = async {
        guard.complete().await.expect("held");
        outcome(&replica(&servers)).await
    };
    let recover = async {
        sleep(2 * SECOND).await;
        is_blocked.store(false, Ordering::Relaxed);
    };
    assert_eq!(
        tokio::join!(complete, recover).0,
        Some(RunOutcome::Succeeded)
    );
}

#[tokio::test(start_paused = true)]
async fn run_that_exceeds_hold_max_fails_and_is_not_taken_over() {
    for is_hung in [false, true] {
        let servers = Servers::start();
        let (client, standby) = (servers.healthy_client(), replica(&servers));
        let firing = client.schedule("report").firing(Some(at(0)));
        let options = AcquireOptions::new().hold_max(60 * SECOND);
        let guard = firing.expect("a valid time").begin(options).await;
        let guard = guard.expect("the nodes respond").expect("the call runs");
        let job = async {
            guard.lost().await;
            if !is_hung {
                guard.abandon();
            }
        };
        assert!(tokio::join!(begin(&standby, 0), job).0.is_none());
        assert_eq!(outcome(&standby).await, Some(RunOutcome::Failed));
        assert_eq!(client.stats().expect("client is open").firings_failed, 1);
        assert!(attempt(&standby.retry_failed(true), false).await);
    }
}
