//! Tests who goes next in the line of a rate, and how much of the rate is used. Time is virtual.
//!
//! Each rule in `rate_line.lua` has a test here that fails without the rule. `rate_load.rs` simulates the job queue. By
//! default, a backlog of 400 jobs waits for a rate of 10 per second.

use std::time::Duration;

use quorlock::Rate;
use tokio::time::sleep;

use crate::locks::rate_load::{Load, Outcome, POLLING, SECOND, Stalls, Visitor};
use crate::quorum::slow_nodes::Servers;

const SMALL_TENANTS: Option<(Visitor, u32)> = Some((Visitor::SmallTenant, 10));
const WEB_CALLS: Option<(Visitor, u32)> = Some((Visitor::Call, 20));

/// Runs `load` with one seed, or with six in the long tests. No plain call may fail.
async fn check(load: Load, is_good: fn(&Outcome) -> bool) {
    let is_long = std::env::var("QUORLOCK_LONG").is_ok_and(|value| !value.is_empty());
    for seed in 0..if is_long { 6 } else { 1 } {
        let outcome = load.run(seed).await;
        assert!(
            outcome.failed_calls == 0 && is_good(&outcome),
            "seed {seed}: {outcome:?}"
        );
    }
}

/// Declares one test for each row. A row has the differences from the default load, and the expected outcome.
macro_rules! rows {
    ($( $name:ident { $($field:ident: $value:expr),* } => $is_good:expr; )*) => { $(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            check(Load { $($field: $value,)* ..Load::default() }, $is_good).await;
        }
    )* };
}

rows! {
    one_tenant_uses_the_rate_with_one_requeue_per_job {} => |run| run.share > 94.0 && run.deliveries < 2.1;
    small_tenant_does_not_wait_for_the_backlog { visitors: SMALL_TENANTS }
        => |run| run.wait < 2.0 && run.share > 94.0 && run.deliveries < 3.5;
    small_tenant_does_not_wait_for_jobs_with_unique_keys {
        visitors: SMALL_TENANTS, group: |job| format!("0:order:{job}")
    } => |run| run.wait < 7.0;
    urgent_job_does_not_wait_for_the_backlog { visitors: Some((Visitor::UrgentJob, 5)) } => |run| run.wait < 2.0;
    web_calls_go_first { visitors: WEB_CALLS } => |run| run.wait < 2.0 && run.share > 94.0;
    second_call_of_a_job_succeeds { calls_again: true, periods: 20 } => |run| run.share > 90.0;
    endless_callers_and_the_backlog_take_turns { endless_callers: 4, periods: 10 }
        => |run| (20.0..40.0).contains(&run.backlog_share);
    nothing_starts_during_a_ban { has_ban: true } => |run| run.starts_in_pause == 0 && run.share > 94.0;
    capped_delays_do_not_end_together { longest_delay: Some(SECOND * 15) } => |run| run.burst < 50 && run.share > 94.0;
    slow_workers_keep_the_order { workers: 3, work_ms: 100..400, visitors: SMALL_TENANTS }
        => |run| run.wait < 5.0 && run.share > 88.0;
    stalled_workers_use_the_rate_when_they_resume { stalls: Stalls::AllWorkers, queue: POLLING, visitors: WEB_CALLS }
        => |run| run.share > 94.0;
    one_stalled_worker_does_not_stop_the_others { stalls: Stalls::OneOfFour, visitors: SMALL_TENANTS }
        => |run| run.share > 85.0 && run.wait < 5.0;
    concurrency_limit_costs_little_of_the_rate { concurrency: Some(3), work_ms: 100..400 } => |run| run.share > 88.0;
    deleted_job_does_not_block_the_turn_of_the_backlog {
        is_deleted: |job| job == 30, endless_callers: 4, periods: 10
    } => |run| (20.0..40.0).contains(&run.backlog_share);
    new_jobs_clear_a_line_with_deleted_jobs { is_deleted: |job| job % 10 == 0, visitors: SMALL_TENANTS }
        => |run| run.share > 91.0;
}

fn one_per(per: Duration) -> Rate {
    Servers::start().healthy_client().rate("api", 1, per)
}

async fn delay(rate: &Rate, job: &str, group: &str, counts: bool) -> Duration {
    let delay = rate.start_for_job(job, group, counts, None).await;
    delay.expect("nodes respond")
}

/// Requests `count` starts for jobs of `group`.
async fn add_backlog(rate: &Rate, group: &str, count: u32) {
    for job in 0..count {
        delay(rate, &format!("{group} {job}"), group, true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn duplicates_that_leave_use_no_turn_of_their_group_or_family() {
    for groups in [1, 100] {
        let rate = one_per(SECOND);
        add_backlog(&rate, "account:big", 50).await;
        for job in 0..100 {
            let (job, group) = (job.to_string(), format!("order:{}", job % groups));
            delay(&rate, &job, &group, false).await;
            rate.start_leave(&job, &group).await.expect("open");
        }
        assert!(delay(&rate, "new", "order:0", false).await < SECOND * 4);
    }
}

#[tokio::test(start_paused = true)]
async fn finished_backlog_does_not_count_against_its_tenant() {
    let rate = one_per(SECOND / 10);
    add_backlog(&rate, "account:first", 50).await;
    for job in 1..50 {
        sleep(SECOND / 9).await;
        let job = format!("account:first {job}");
        assert!(delay(&rate, &job, "account:first", true).await.is_zero());
    }
    add_backlog(&rate, "account:second", 50).await;
    assert!(delay(&rate, "new", "account:first", true).await < SECOND / 2);
}

#[tokio::test(start_paused = true)]
async fn job_returns_soon_if_a_free_start_is_reserved_for_a_possible_duplicate() {
    let rate = one_per(SECOND * 600);
    assert!(delay(&rate, "duplicate", "", false).await.is_zero());
    assert_eq!(delay(&rate, "next", "", false).await, SECOND * 2);
}
