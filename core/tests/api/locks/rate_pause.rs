//! Tests the pause of a rate on three embedded nodes. Time is virtual.

use std::time::Duration;

use quorlock::{BreakOptions, BreakOutcome, Client, ErrorKind, Rate, pause_from_ms};
use tokio::time::{Instant, sleep};

use crate::locks::rate::{chooser, granted};
use crate::quorum::slow_nodes::{Delivery, Servers};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

fn rate(client: &Client) -> Rate {
    client.rate("api", 5, SECOND)
}

fn client_without(servers: &Servers, missing: usize) -> Client {
    servers.client(move |node, _| match node == missing {
        true => Delivery::Stalled,
        false => Delivery::Normal,
    })
}

/// Returns the whole seconds that are left of the first rate's pause.
async fn seconds_left(client: &Client) -> Option<u64> {
    let rates = client.inspect_all("api").await.expect("open").rates;
    Some(rates.first()?.pause?.as_secs())
}

#[tokio::test(start_paused = true)]
async fn pause_holds_without_the_queue_node_and_is_never_shortened() {
    let servers = Servers::start();
    let partial = rate(&client_without(&servers, chooser()));
    assert!(partial.pause(SECOND * 20).await.expect("open"));
    assert!(partial.pause(SECOND).await.expect("open"));
    let other = rate(&servers.healthy_client());
    sleep(SECOND * 19).await;
    assert_eq!(granted(&other, 9).await, 0);
    sleep(SECOND * 2).await;
    assert_eq!(granted(&other, 9).await, 5);
}

#[tokio::test(start_paused = true)]
async fn call_waits_for_a_short_pause_and_a_zero_pause_has_no_effect() {
    let (rate, started) = (rate(&Servers::start().healthy_client()), Instant::now());
    assert!(rate.pause(Duration::ZERO).await.expect("open"));
    assert_eq!(granted(&rate, 1).await, 1);
    assert!(rate.pause(SECOND * 8).await.expect("open"));
    let error = rate.acquire(Some(SECOND * 7)).await.expect_err("paused");
    assert_eq!(error.kind(), ErrorKind::Timeout);
    rate.acquire(Some(SECOND * 9)).await.expect("in time");
    assert_eq!(started.elapsed().as_secs(), 8);
}

#[tokio::test(start_paused = true)]
async fn pause_returns_false_during_an_outage() {
    let cut_off = Servers::start().client(|_, _| Delivery::Stalled);
    for length in [SECOND, HOUR] {
        let started = Instant::now();
        assert!(!rate(&cut_off).pause(length).await.expect("no error"));
        assert!(started.elapsed() < length.min(SECOND * 60) + SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn negative_length_is_zero_and_a_timestamp_is_invalid() {
    let rate = rate(&Servers::start().healthy_client());
    let error = rate.pause(HOUR * 25).await.expect_err("too long");
    assert_eq!(error.field(), Some("duration"));
    for (ms, expected) in [
        (-5.0, Some(0)),
        (0.2, Some(1)),
        (86_400_000.0, Some(86_400_000)),
        (86_400_001.0, None),
        (f64::INFINITY, None),
        (f64::NAN, None),
    ] {
        let pause = pause_from_ms("duration", ms).ok();
        assert_eq!(pause, expected.map(Duration::from_millis), "{ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn header_has_seconds_or_a_date_and_otherwise_means_one_minute() {
    for (header, expected) in [
        ("120", Some(120)),
        (" 2.5\t", Some(2)),
        ("86400", Some(86_400)),
        ("0", None),
        ("-3", None),
        ("Fri, 15 Jan 2027 08:05:00 GMT", Some(300)),
        ("Friday, 15-Jan-27 08:05:00 GMT", Some(300)),
        ("Fri Jan 15 08:05:00 2027", Some(300)),
        ("Fri, 15 Jan 2027 07:00:00 GMT", None),
        ("Sun, 17 Jan 2027 08:00:00 GMT", Some(60)),
        ("1800000000", Some(60)),
        ("", Some(60)),
        ("-inf", Some(60)),
        ("1.2.3", Some(60)),
        ("später", Some(60)),
    ] {
        let client = Servers::start().healthy_client();
        let paused = rate(&client).start_pause_for_header(header).await;
        assert!(paused.expect(header));
        assert_eq!(seconds_left(&client).await, expected, "{header:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn break_ends_the_pauses_of_all_periods_and_still_breaks_the_lock() {
    let client = Servers::start().healthy_client();
    let rates = [rate(&client), client.rate("api", 5, HOUR)];
    for rate in &rates {
        assert!(rate.pause(HOUR * 3).await.expect("open"));
    }
    sleep(HOUR * 2).await;
    let narrowed = client.break_lock("api", BreakOptions::new("test").holder("web-3"));
    assert!(!narrowed.await.expect("open").pause_ended);
    assert_eq!(seconds_left(&client).await, Some(3_600));
    let guard = client.mutex("api").acquire(()).await.expect("free");
    let _ticket = guard.detach().await.expect("held");
    let report = client.break_lock("api", "test").await.expect("open");
    assert_eq!((report.pause_ended, report.holders.len()), (true, 1));
    for rate in &rates {
        assert_eq!(granted(rate, 9).await, 5);
    }
    let report = client.break_lock("api", "test").await.expect("open");
    assert_eq!(
        (report.pause_ended, report.outcome),
        (false, BreakOutcome::NotHeld)
    );
}

#[tokio::test(start_paused = true)]
async fn break_fails_while_one_node_keeps_the_pause() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    assert!(rate(&client).pause(HOUR).await.expect("open"));
    let guard = client.mutex("api").acquire(()).await.expect("free");
    let _ticket = guard.detach().await.expect("held");
    let error = client_without(&servers, 0).break_lock("api", "test").await;
    assert_eq!(
        error.expect_err("paused").kind(),
        ErrorKind::QuorumUnavailable
    );
    assert_eq!(
        client.inspect_all("api").await.expect("open").lock.holder,
        None
    );
    let report = client.break_lock("api", "test").await.expect("open");
    assert_eq!(
        (report.pause_ended, report.outcome),
        (true, BreakOutcome::Freed)
    );
    assert_eq!(seconds_left(&client).await, None);
}

#[tokio::test(start_paused = true)]
async fn starts_that_a_pause_has_rejected_occupy_no_slot_after_a_break() {
    let servers = Servers::start();
    let partial = rate(&client_without(&servers, chooser()));
    assert!(partial.pause(HOUR).await.expect("open"));
    let client = servers.healthy_client();
    assert_eq!(granted(&rate(&client), 9).await, 0);
    client.break_lock("api", "test").await.expect("open");
    assert_eq!(granted(&rate(&client), 9).await, 5);
}
