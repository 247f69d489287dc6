//! Tests the ticket of a job's previous attempt. The broker redelivers that ticket if the worker dies before its
//! acknowledgement, or if the retry is lost. Time is virtual.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! To relock is to acquire the lock again for a ticket that has lost it, for example by expiry.
//! A ticket is spent when its job has completed. A spent ticket is rejected.

use std::time::Duration;

use quorlock::{
    AcquireOptions, Client, Guard, Lock, PublishOptions, Result, Ticket, TicketState, Verdict,
};
use tokio::time::sleep;

use crate::quorum::slow_nodes::Servers;

const SECOND: Duration = Duration::from_secs(1);
const TICKET_TTL: Duration = Duration::from_secs(600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

const EXCLUSIVE: [&str; 5] = ["mutex", "once", "multi", "permit", "write"];
const SHARED: [&str; 2] = ["permits", "read"];

fn all_kinds() -> impl Iterator<Item = &'static str> {
    EXCLUSIVE.into_iter().chain(SHARED)
}

fn options() -> PublishOptions {
    PublishOptions::new().ticket_ttl(TICKET_TTL)
}

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

/// Returns a new client, and the ticket of a job that it has published.
async fn start(kind: &str) -> (Client, Ticket) {
    let client = Servers::start().healthy_client();
    let lock: Lock = match kind {
        "mutex" | "once" => client.mutex(kind).into_any(),
        "multi" => client.multi([kind, "second"]).into_any(),
        "permit" => client.semaphore(kind, 1).into_any(),
        "permits" => client.semaphore(kind, 3).into_any(),
        "read" => client.rwlock(kind).read().into_any(),
        _ => client.rwlock(kind).write().into_any(),
    };
    let published = match kind {
        "once" => client.once(kind, WEEK).publish(options(), keep).await,
        _ => lock.publish(options(), keep).await,
    };
    (client, published.expect(kind).expect("free"))
}

/// Adopts `ticket` without `relock`, and returns the ticket of its retry.
async fn fail_once(client: &Client, ticket: &Ticket) -> Ticket {
    let guard = client.adopt(ticket).await.expect("usable");
    let retry = guard.publish(options().retry(true), keep).await;
    retry.expect("held")
}

/// Returns the verdict for `ticket`, which must be the same with and without `relock`.
async fn verdict(client: &Client, ticket: &Ticket) -> Verdict {
    let mut verdicts = Vec::new();
    for relock in [false, true] {
        let options = AcquireOptions::new().relock(relock).wait(Duration::ZERO);
        let adopted = client.adopt_with(ticket, options).await;
        verdicts.push(Verdict::of_error(&adopted.expect_err("must not run")));
    }
    assert_eq!(verdicts[0], verdicts[1]);
    verdicts[0]
}

async fn complete(adopted: Result<Guard>) {
    adopted.expect("usable").complete().await.expect("held");
}

#[tokio::test(start_paused = true)]
async fn previous_attempt_can_run_without_relock_only_after_the_retrys_ticket_expires() {
    for kind in EXCLUSIVE.into_iter().filter(|kind| *kind != "once") {
        let (client, first) = start(kind).await;
        let retry = fail_once(&client, &first).await;
        sleep(TICKET_TTL - SECOND).await;
        assert_eq!(verdict(&client, &first).await, Verdict::Held, "{kind}");
        sleep(2 * SECOND).await;
        complete(client.adopt(&first).await).await;
        assert_eq!(verdict(&client, &retry).await, Verdict::Done, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn previous_run_once_attempt_takes_over_its_retry_once_the_delay_has_passed() {
    for delay in [Duration::ZERO, 60 * SECOND] {
        for (is_adapter, relock) in [(false, false), (false, true), (true, false), (true, true)] {
            let (client, first) = start("once").await;
            let guard = client.adopt(&first).await.expect("unused");
            let retry = guard.publish(options().retry(is_adapter).delay(delay), keep);
            let retry = retry.await.expect("held");
            if !delay.is_zero() {
                sleep(delay - SECOND).await;
                assert_eq!(verdict(&client, &first).await, Verdict::Held);
                sleep(2 * SECOND).await;
            }
            let reclaimed = client.start_reclaim(&first).await;
            reclaimed.expect_err("only a worker takes over");
            let options = AcquireOptions::new().relock(relock).wait(Duration::ZERO);
            let running = client.adopt_with(&first, options).await;
            for ticket in [&first, &retry] {
                assert_eq!(verdict(&client, ticket).await, Verdict::Held);
            }
            complete(running).await;
            assert_eq!(verdict(&client, &retry).await, Verdict::Done);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retry_that_was_taken_over_runs_if_the_other_delivery_fails() {
    let (client, first) = start("once").await;
    let retry = fail_once(&client, &first).await;
    let failing = client.adopt(&first).await.expect("the retry is due");
    failing.start_abandon().await.expect("no faults");
    complete(client.adopt(&retry).await).await;
}

#[tokio::test(start_paused = true)]
async fn copy_waits_for_a_due_retry_until_the_retrys_ticket_expires() {
    for delay in [Duration::ZERO, 60 * SECOND] {
        for is_adapter in [false, true] {
            let (client, copy) = start("once").await;
            sleep(TICKET_TTL + SECOND).await;
            let once = client.once("once", WEEK);
            let first = once.publish(options(), keep).await.expect("free");
            let guard = client.adopt(&first.expect("due")).await.expect("unused");
            let retry = guard.publish(options().retry(is_adapter).delay(delay), keep);
            let retry = retry.await.expect("held");

            // A waiting copy must not take over either.
            let relock = |wait| AcquireOptions::new().relock(true).wait(wait);
            let waited = client.adopt_with(&copy, relock(delay + 10 * SECOND)).await;
            waited.expect_err("the retry can have progress that the copy lacks");
            sleep(TICKET_TTL - 11 * SECOND).await;
            let early = client.adopt_with(&copy, relock(Duration::ZERO)).await;
            assert_eq!(Verdict::of_error(&early.expect_err("held")), Verdict::Held);
            sleep(2 * SECOND).await;
            complete(client.adopt_with(&copy, relock(Duration::ZERO)).await).await;
            assert_eq!(verdict(&client, &retry).await, Verdict::Done);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retry_that_was_taken_over_stays_spent_after_the_completion_record_expires() {
    let client = Servers::start().healthy_client();
    let once = client.once("payment", 10 * SECOND);
    let first = once.publish((), keep).await.expect("free").expect("due");
    let second = fail_once(&client, &first).await;
    let retry = fail_once(&client, &second).await;
    complete(client.adopt(&second).await).await;
    sleep(60 * SECOND).await;
    for ticket in [first, second, retry] {
        assert_eq!(verdict(&client, &ticket).await, Verdict::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_attempts_are_reported_as_held_while_a_retry_runs_and_as_done_afterwards() {
    for kind in all_kinds() {
        let (client, first) = start(kind).await;
        let second = fail_once(&client, &first).await;
        let third = fail_once(&client, &second).await;
        let running = client.adopt(&third).await;
        // The worker lock is renewed with the lease.
        sleep(60 * SECOND).await;
        for earlier in [&first, &second] {
            assert_eq!(verdict(&client, earlier).await, Verdict::Held, "{kind}");
        }
        complete(running).await;
        for earlier in [&first, &second] {
            assert_eq!(verdict(&client, earlier).await, Verdict::Done, "{kind}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retry_is_reported_as_held_while_the_previous_attempt_runs() {
    for kind in all_kinds() {
        let (client, first) = start(kind).await;
        let retry = fail_once(&client, &first).await;
        sleep(TICKET_TTL + SECOND).await;
        let _running = client.adopt(&first).await.expect(kind);
        let options = AcquireOptions::new().relock(true).wait(Duration::ZERO);
        let error = client.adopt_with(&retry, options).await.expect_err(kind);
        assert_eq!(Verdict::of_error(&error), Verdict::Held, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_can_be_adopted_before_its_send_returns() {
    for kind in all_kinds() {
        let (client, first) = start(kind).await;
        let guard = client.adopt(&first).await.expect(kind);
        let adopt = async |ticket| client.adopt(&ticket).await;
        let running = guard.publish(options().retry(true), adopt).await;
        sleep(60 * SECOND).await;
        complete(running).await;
    }
}

#[tokio::test(start_paused = true)]
async fn previous_attempt_can_run_again_after_the_retry_has_failed() {
    for kind in all_kinds() {
        let (client, first) = start(kind).await;
        let retry = fail_once(&client, &first).await;
        let failing = client.adopt(&retry).await.expect(kind);
        failing.start_abandon().await.expect(kind);
        complete(client.adopt(&first).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn passing_the_lock_to_a_follow_up_job_invalidates_the_tickets_of_all_attempts() {
    let kinds = all_kinds().filter(|kind| *kind != "once");
    for (kind, detaches) in kinds.flat_map(|kind| [(kind, false), (kind, true)]) {
        let (client, first) = start(kind).await;
        let retry = fail_once(&client, &first).await;
        let guard = client.adopt(&retry).await.expect(kind);
        let following = match detaches {
            true => guard.detach_for(TICKET_TTL).await,
            false => guard.publish(options(), keep).await,
        };
        complete(client.adopt(&following.expect(kind)).await).await;
        for ticket in [first, retry] {
            assert_eq!(verdict(&client, &ticket).await, Verdict::Done, "{kind}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn run_once_ticket_stays_usable_after_its_job_has_published_a_follow_up_job() {
    let (client, first) = start("once").await;
    let guard = client.adopt(&first).await.expect("unused");
    drop(guard.publish(options(), keep).await.expect("held"));
    sleep(TICKET_TTL + SECOND).await;
    complete(client.adopt(&first).await).await;
}

#[tokio::test(start_paused = true)]
async fn previous_attempts_ticket_stays_spent_after_the_completion_record_expires() {
    let client = Servers::start().healthy_client();
    let once = client.once("payment", 10 * SECOND);
    let first = once.publish((), keep).await.expect("free").expect("due");
    let retry = fail_once(&client, &first).await;
    complete(client.adopt(&retry).await).await;
    sleep(60 * SECOND).await;
    let error = client.adopt(&first).await.expect_err("complete");
    assert_eq!(error.ticket_state(), Some(TicketState::Spent), "{error}");
    let next = once.publish((), keep).await.expect("free").expect("due");
    complete(client.adopt(&next).await).await;
}
