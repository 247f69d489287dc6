//! Tests that only finished work is recorded as done, and only under an ID that no other job shares.

use std::time::Duration;

use quorlock::{
    AcquireOptions, Client, Dialect, Error, ErrorKind, FenceOptions, Released, Ticket, TicketState,
};

const HOUR: Duration = Duration::from_secs(3600);

fn client(test: &str) -> Client {
    Client::connect([format!("memory://outcomes-{test}")]).expect("valid")
}

async fn send(ticket: Ticket) -> Result<Ticket, Error> {
    Ok(ticket)
}

#[tokio::test]
async fn release_abandons_a_run_once_job_and_fails() {
    let client = client("once");
    let (job, schedule) = (client.once("a", HOUR), client.schedule("b"));
    let firing = schedule.window(HOUR).firing(None).expect("valid");
    let ticket = client.once("c", HOUR).publish((), send).await;
    let ticket = ticket.expect("free").expect("not done");
    let relock = AcquireOptions::new().relock(true);
    for _ in 0..2 {
        let adopted = client.adopt_with(&ticket, relock.clone()).await.map(Some);
        for guard in [job.begin(()).await, firing.begin(()).await, adopted] {
            let guard = guard.expect("free").expect("not done");
            let error = guard.release().await.expect_err("has no outcome");
            assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
            assert_eq!(guard.release().await.expect("ended"), Released::Released);
            let error = guard.complete().await.expect_err("is not recorded");
            assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
        }
    }
}

#[tokio::test]
async fn release_succeeds_after_an_outcome_and_for_an_inner_guard() {
    let job = client("outcome").once("a", HOUR);
    let guard = job.begin(()).await.expect("free").expect("not done");
    guard.abandon();
    guard.release().await.expect("has an outcome");
    let guard = job.begin(()).await.expect("free").expect("not done");
    let inner = guard.reenter().expect("held").release().await;
    assert_eq!(inner.expect("decides nothing"), Released::StillHeld);
    guard.complete().await.expect("held");
    assert_eq!(guard.release().await.expect("done"), Released::Released);
    assert!(job.is_done().await.expect("open"));
}

#[tokio::test]
async fn only_the_first_guard_can_leave_its_success_to_a_later_release() {
    for is_first in [true, false] {
        let job = client("nested").once(is_first.to_string(), HOUR);
        let outer = job.begin(()).await.expect("free").expect("not done");
        let inner = outer.reenter().expect("held");
        let (early, late) = match is_first {
            true => (outer, inner),
            false => (inner, outer),
        };
        early.complete().await.expect("held");
        assert_eq!(late.release().await.is_ok(), is_first);
        assert_eq!(job.is_done().await.expect("open"), is_first);
    }
}

#[tokio::test]
async fn release_only_frees_the_lock_of_a_mutex_ticket() {
    let client = client("ticket");
    let ticket = client.mutex("a").publish((), send).await;
    let ticket = ticket.expect("free").expect("not held");
    let adopt = || client.adopt_with(&ticket, AcquireOptions::new().relock(true));
    let guard = adopt().await.expect("queued");
    for _ in 0..2 {
        assert_eq!(guard.release().await.expect("held"), Released::Released);
    }
    let retry = adopt().await.expect("is not recorded as done");
    retry.complete().await.expect("held");
    let error = adopt().await.expect_err("done");
    assert_eq!(error.ticket_state(), Some(TicketState::Spent));
}

#[tokio::test]
async fn missing_id_cannot_be_run_published_or_recorded() {
    let client = client("missing");
    let job = client.once("payment:None", HOUR);
    let guard = client.mutex("account:None").acquire(()).await;
    let (guard, fence) = (guard.expect("free"), FenceOptions::new(Dialect::Sqlite));
    for (error, field) in [
        (job.begin(()).await.err(), "name"),
        (job.publish((), send).await.err(), "name"),
        (
            guard.start_fence(fence.clone().done("pay-undefined")).err(),
            "fence.done",
        ),
        (
            guard.start_fence(fence.clone().unless_done("pay:")).err(),
            "fence.unless_done",
        ),
    ] {
        assert_eq!(error.expect(field).field(), Some(field));
    }
    assert!(!job.is_done().await.expect("a stored job can have the name"));
    assert!(guard.start_fence(fence.done("account:None")).is_err());
}

#[test]
fn run_without_a_due_time_needs_a_window() {
    let schedule = client("window").schedule("report");
    let error = schedule.firing(None).expect_err("has no window");
    assert_eq!(error.field(), Some("schedule.window_ms"));
    assert!(schedule.firing(Some(std::time::SystemTime::now())).is_ok());
    assert!(schedule.manual_firing().is_ok());
    assert!(schedule.window(HOUR).firing(None).is_ok());
}
