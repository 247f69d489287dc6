//! Tests the default TTL of tickets, and its growth for periodic and forwarded jobs in a long queue. Time is virtual.
//!
//! A worker forwards a job by publishing its guard. `takeover.rs` tests the growth of a run-once publisher's tickets.

use std::collections::VecDeque;
use std::time::Duration;

use quorlock::testing::config::Settings;
use quorlock::{AcquireOptions, Client, Error, Guard, PublishOptions, Result, Ticket};
use tokio::time::{Instant, sleep};

use crate::acquire::break_lock::KINDS;
use crate::jobs::publish::lock;
use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

fn options(minutes: Option<u32>) -> PublishOptions {
    minutes.map_or_else(PublishOptions::new, |ttl| {
        PublishOptions::new().ticket_ttl(MINUTE * ttl)
    })
}

async fn publish(client: &Client, kind: &str, options: PublishOptions) -> Option<Ticket> {
    let published = match kind {
        "once" => client.once(kind, 24 * HOUR).publish(options, keep).await,
        _ => lock(client, kind).publish(options, keep).await,
    };
    published.expect(kind)
}

async fn forward(client: &Client, ticket: &Ticket, options: PublishOptions) -> Ticket {
    let guard = client.adopt(ticket).await.expect("the ticket is valid");
    guard.publish(options, keep).await.expect("sent")
}

/// Returns the TTLs in minutes of four tickets from `create` that expire one after another.
async fn expiring_ttls(create: impl AsyncFn() -> Ticket) -> Vec<u64> {
    let mut minutes = Vec::new();
    for _ in 0..4 {
        let ttl = create().await.ttl();
        minutes.push(ttl.as_secs() / 60);
        sleep(ttl + SECOND).await;
    }
    minutes
}

#[tokio::test(start_paused = true)]
async fn every_ticket_keeps_its_lock_for_ten_minutes_by_default() {
    for kind in KINDS {
        for way in [
            "publish",
            "guard.publish",
            "detach",
            "forward",
            "retry",
            "bulk",
        ] {
            let client = Servers::start().healthy_client();
            let guard = async || lock(&client, kind).acquire(()).await.expect(kind);
            let first = async || publish(&client, kind, options(Some(1))).await.expect(kind);
            let ticket = match way {
                "publish" => publish(&client, kind, options(None)).await.expect(kind),
                "guard.publish" => guard().await.publish((), keep).await.expect(kind),
                "detach" => guard().await.detach().await.expect(kind),
                "forward" => forward(&client, &first().await, options(None)).await,
                "retry" => forward(&client, &first().await, options(None).retry(true)).await,
                _ => {
                    let mut sent = None;
                    let send = |ticket: Ticket, ()| keep(sent.insert(ticket).clone());
                    let call = client.publish_many([(lock(&client, kind), ())], (), send);
                    call.await.expect(kind);
                    sent.expect(kind)
                }
            };
            assert_eq!(ticket.ttl(), 10 * MINUTE, "{way} of {kind}");
            sleep(10 * MINUTE - SECOND).await;
            drop(client.adopt(&ticket).await.expect(way));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ticket_of_every_excluding_lock_doubles_until_one_is_adopted_in_time() {
    for (size, kind) in [1, 3]
        .into_iter()
        .flat_map(|size| KINDS.map(|kind| (size, kind)))
    {
        let mut servers = Servers::start();
        servers.size = size;
        let client = servers.healthy_client();
        let create = async || publish(&client, kind, options(None)).await.expect(kind);
        let expected = if kind == "read" {
            [10; 4]
        } else {
            [10, 20, 40, 80]
        };
        assert_eq!(expiring_ttls(create).await, expected, "{kind}");
        drop(client.adopt(&create().await).await.expect(kind));
        sleep(5 * HOUR).await;
        assert_eq!(create().await.ttl(), 10 * MINUTE, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_ticket_of_a_mutex_does_not_prolong_other_lock_types_of_its_name() {
    let client = Servers::start().healthy_client();
    client.mutex("a").publish((), keep).await.expect("sent");
    sleep(HOUR).await;
    for lock in [
        client.rwlock("a").write().into_any(),
        client.semaphore("a", 1).into_any(),
    ] {
        let ticket = lock.publish((), keep).await.expect("sent");
        assert_eq!(ticket.expect("free").ttl(), 10 * MINUTE);
    }
}

#[tokio::test(start_paused = true)]
async fn explicit_ttl_grows_only_with_a_maximum_or_if_a_run_once_job_is_forwarded() {
    for (kind, is_forwarded, max, expected) in [
        ("mutex", false, None, [1, 1, 1, 1]),
        ("mutex", false, Some(5), [1, 2, 4, 5]),
        ("mutex", true, None, [1, 1, 1, 1]),
        ("mutex", true, Some(5), [1, 2, 4, 5]),
        ("once", true, None, [1, 2, 4, 8]),
        ("once", true, Some(3), [1, 2, 3, 3]),
    ] {
        let settings = Settings {
            ticket_ttl_max: max.map(|max| MINUTE * max),
            ..Settings::default()
        };
        let client = Servers::start().client_with(settings, |_, _| Delivery::Normal);
        let create = async || {
            let ticket = publish(&client, kind, options(Some(1))).await.expect(kind);
            match is_forwarded {
                true => forward(&client, &ticket, options(Some(1))).await,
                false => ticket,
            }
        };
        assert_eq!(
            expiring_ttls(create).await,
            expected,
            "{kind} {is_forwarded} {max:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_ticket_grows_only_while_forwarded_tickets_expire() {
    for kind in ["once", "mutex"] {
        let client = Servers::start().healthy_client();
        let first = async || publish(&client, kind, options(Some(1))).await.expect(kind);
        expiring_ttls(first).await;
        let create = async || forward(&client, &first().await, options(None)).await;
        assert_eq!(expiring_ttls(create).await, [10, 20, 40, 80], "{kind}");
        drop(client.adopt(&create().await).await.expect(kind));
        sleep(5 * HOUR).await;
        assert_eq!(create().await.ttl(), 10 * MINUTE, "{kind}");
    }
}

/// Publishes every minute, forwards each job `hops` times, and delivers it 35 minutes later. Returns true if a job runs.
async fn runs_behind_a_backlog(kind: &str, hops: usize) -> bool {
    let (client, wait) = (Servers::start().healthy_client(), 35 * MINUTE);
    let (mut queue, end) = (VecDeque::new(), Instant::now() + 2 * HOUR);
    while Instant::now() < end {
        if let Some(mut ticket) = publish(&client, kind, options(None)).await {
            for _ in 0..hops {
                ticket = forward(&client, &ticket, options(None)).await;
            }
            queue.push_back((Instant::now() + wait, ticket));
        }
        while queue.front().is_some_and(|(due, _)| *due <= Instant::now()) {
            let (_, ticket) = queue.pop_front().expect("has a front");
            let work = async |_: &Guard| Ok::<_, Error>(());
            match client.handle(&ticket, AcquireOptions::new(), work).await {
                Ok(ran) => return ran.is_some(),
                Err(_) => queue.push_back((Instant::now() + wait, ticket)),
            }
        }
        sleep(MINUTE + SECOND).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn periodic_and_forwarded_jobs_run_behind_a_backlog() {
    for kind in KINDS.into_iter().chain(["once"]) {
        for hops in 0..3 {
            assert!(
                runs_behind_a_backlog(kind, hops).await,
                "{kind} after {hops} hops"
            );
        }
    }
}
