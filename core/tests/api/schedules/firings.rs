//! Tests how a schedule selects a firing (one due time of its job) and runs it once across replicas. Time is virtual,
//! and the wall clock starts on the hour.
//!
//! The window is the interval within which all calls count as the same firing.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorlock::testing::config::Settings;
use quorlock::testing::protocol::Command;
use quorlock::{AcquireOptions, Error, ErrorKind, Firing, Guard, Schedule};
use tokio::time::{Instant, advance, sleep};

use crate::quorum::slow_nodes::{Delivery, Servers, WALL_START};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const MILLISECOND: Duration = Duration::from_millis(1);

/// Returns the time that is `elapsed` after the start of the test.
fn at(elapsed: Duration) -> SystemTime {
    UNIX_EPOCH + WALL_START + elapsed
}

fn replica(servers: &Servers) -> Schedule {
    servers.healthy_client().schedule("report").window(MINUTE)
}

fn firing(schedule: &Schedule, due: Duration) -> Firing {
    schedule.firing(Some(at(due))).expect("a valid time")
}

async fn begin(firing: &Firing) -> Option<Guard> {
    firing.begin(()).await.expect("the nodes respond")
}

/// Runs the firing of the current window, and returns true if it ran here.
async fn run_now(schedule: &Schedule) -> bool {
    let ran = schedule.run(None, (), async |_, _| Ok::<(), Error>(()));
    ran.await.expect("the nodes respond").is_some()
}

#[tokio::test(start_paused = true)]
async fn default_due_time_is_the_clock_plus_a_margin_rounded_down_to_the_window() {
    let servers = Servers::start();
    let default = replica(&servers);
    let cases = [
        (default.clone(), MINUTE, SECOND),
        (default.clone().window(HOUR), HOUR, SECOND),
        (default.window(SECOND), SECOND, SECOND / 10),
    ];
    for (schedule, window, margin) in cases {
        for (now, due) in [
            (window - margin - MILLISECOND, Duration::ZERO),
            (window - margin, window),
            (window, window),
            (2 * window - margin - MILLISECOND, window),
        ] {
            servers.set_wall_clock(now);
            let firing = schedule.firing(None).expect("valid");
            assert_eq!(firing.due(), at(due), "{now:?} in a window of {window:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn due_time_is_rounded_to_the_nearest_millisecond() {
    let schedule = replica(&Servers::start());
    let error = Duration::from_micros(400);
    for due in [SECOND - error, SECOND, SECOND + error] {
        assert_eq!(firing(&schedule, due).due(), at(SECOND));
    }
}

/// A time zone, in minutes. Times count from midnight UTC on 15 January 2027, the day on which the wall clock starts.
struct Zone {
    /// The offset from UTC in January.
    offset: i64,
    /// The offset between the two clock changes.
    other_offset: i64,
    changes: [i64; 2],
}

const DAY_MINUTES: i64 = 24 * 60;
/// The wall clock starts at 08:00 UTC.
const START_MINUTES: i64 = 8 * 60;

/// Changes on 28 March and 31 October.
const LONDON: Zone = Zone {
    offset: 0,
    other_offset: 60,
    changes: [72 * DAY_MINUTES + 60, 289 * DAY_MINUTES + 60],
};
/// Changes on 14 March and 7 November.
const NEW_YORK: Zone = Zone {
    offset: -300,
    other_offset: -240,
    changes: [58 * DAY_MINUTES + 420, 296 * DAY_MINUTES + 360],
};
/// Changes by half an hour, on 4 April and 3 October.
const LORD_HOWE: Zone = Zone {
    offset: 660,
    other_offset: 630,
    changes: [78 * DAY_MINUTES + 900, 260 * DAY_MINUTES + 930],
};

impl Zone {
    /// Returns every time in one year at which the local clock shows `minute_of_day`, counted from the test's start.
    fn daily(&self, minute_of_day: i64) -> Vec<Duration> {
        let local = |utc: i64| match (self.changes[0]..self.changes[1]).contains(&utc) {
            true => utc + self.other_offset,
            false => utc + self.offset,
        };
        let year = (DAY_MINUTES..366 * DAY_MINUTES).step_by(30);
        year.filter(|utc| local(*utc) % DAY_MINUTES == minute_of_day)
            .map(|utc| MINUTE * u32::try_from(utc - START_MINUTES).expect("after the start"))
            .collect()
    }
}

/// Returns how many firings `times` produce, if replicas fire 0.9 s early, on time, and `late`.
fn count_firings(
    servers: &Servers,
    schedule: &Schedule,
    times: &[Duration],
    late: Duration,
) -> usize {
    let mut firings = BTreeSet::new();
    for &time in times {
        let [early, punctual, late] = [time - SECOND * 9 / 10, time, time + late].map(|now| {
            servers.set_wall_clock(now);
            schedule.firing(None).expect("valid").due()
        });
        assert_eq!((early, late), (punctual, punctual), "at {time:?}");
        firings.insert(punctual);
    }
    firings.len()
}

#[tokio::test(start_paused = true)]
async fn daylight_saving_changes_neither_merge_nor_split_firings() {
    let servers = Servers::start();
    let default = replica(&servers);
    let windows = [
        (default.clone(), 58 * SECOND),
        (default.clone().window(HOUR), 29 * MINUTE),
    ];
    for zone in [LONDON, NEW_YORK] {
        // 01:30 occurs twice in autumn. In spring, London skips 01:30 and New York skips 02:30.
        for minute_of_day in [30, 90, 150] {
            let times = zone.daily(minute_of_day);
            assert!((364..=366).contains(&times.len()));
            for (schedule, late) in &windows {
                let firings = count_firings(&servers, schedule, &times, *late);
                assert_eq!(firings, times.len());
            }
        }
    }
    let times = LORD_HOWE.daily(90);
    for (schedule, late) in &windows {
        let firings = count_firings(&servers, schedule, &times, *late);
        assert_eq!(firings, times.len());
    }
    // The period is not a safe window for cron: in spring, two firings at 00:30 fall on the same UTC day.
    let times = LONDON.daily(30);
    let firings = count_firings(&servers, &default.window(DAY), &times, SECOND);
    assert_eq!(firings, times.len() - 1);
}

#[tokio::test(start_paused = true)]
async fn local_time_that_occurs_twice_runs_once_each_time() {
    let times = LONDON.daily(90);
    let repeated = times.windows(2).find(|pair| pair[1] - pair[0] == HOUR);
    for window in [MINUTE, HOUR] {
        let servers = Servers::start();
        let replicas = [(); 2].map(|()| replica(&servers).window(window));
        for &time in repeated.expect("the change in autumn") {
            servers.set_wall_clock(time);
            assert!(run_now(&replicas[0]).await);
            servers.set_wall_clock(time + 30 * SECOND);
            assert!(!run_now(&replicas[1]).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_are_rejected_before_any_request() {
    let servers = Servers::start();
    let client = servers.client(|_, command| {
        assert!(!matches!(command, Command::CheckDone { .. }));
        Delivery::Normal
    });
    let valid = client.schedule("report");
    let (window, retention) = ("schedule.window_ms", "schedule.retention_ms");
    for (schedule, field) in [
        (client.schedule(""), "name"),
        (valid.clone().window(Duration::ZERO), window),
        (valid.clone().window(9 * MILLISECOND), window),
        (valid.clone().window(SECOND / 3), window),
        (valid.clone().window(32 * DAY), window),
        (valid.clone().retention(SECOND - MILLISECOND), retention),
        (valid.clone().retention(101 * DAY), retention),
    ] {
        let ran = schedule.run(None, (), async |_, _| Ok::<(), Error>(()));
        let errors = [schedule.validate().err(), ran.await.err()];
        for error in errors.map(|error| error.expect("invalid")) {
            assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
            assert_eq!(error.field(), Some(field), "{error}");
        }
    }
    // The default retention is one day. In the past, it counts from the end of the default window.
    let (oldest, newest) = (at(Duration::ZERO) - DAY - MINUTE, at(DAY));
    for due in [oldest, newest] {
        assert_eq!(valid.firing(Some(due)).expect("in range").due(), due);
    }
    for due in [oldest - MILLISECOND, newest + MILLISECOND, UNIX_EPOCH - DAY] {
        let error = valid.firing(Some(due)).expect_err("out of range");
        assert_eq!(error.field(), Some("due"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn timer_that_is_faster_than_the_window_causes_one_warning() {
    let servers = Servers::start();
    let warnings = |seconds: &[u32]| {
        let schedule = replica(&servers);
        let warning = |second: &u32| {
            servers.set_wall_clock(SECOND * *second);
            let firing = schedule.firing(None).expect("valid");
            firing.warning().map(str::to_owned)
        };
        seconds.iter().filter_map(warning).collect::<Vec<_>>()
    };
    let fast = warnings(&[0, 10, 20, 30, 70, 80]);
    assert_eq!(fast.len(), 1);
    assert!(fast[0].contains("\"report\"") && fast[0].contains("60 s"));
    assert!(warnings(&[0, 60, 120]).is_empty());
    // Jitter puts two calls into one window, or close together in two windows.
    assert!(warnings(&[0, 58, 121]).is_empty());
    assert!(warnings(&[50, 60]).is_empty());
    let planned = replica(&servers);
    for due in [SECOND, 2 * SECOND] {
        assert_eq!(firing(&planned, due).warning(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn standby_replica_ignores_the_client_wait_limit_and_runs_an_abandoned_firing() {
    let servers = Servers::start();
    let impatient = Settings {
        wait: SECOND,
        ..Settings::default()
    };
    let other = servers.client_with(impatient, |_, _| Delivery::Normal);
    let other = firing(&other.schedule("report"), Duration::ZERO);
    let first = begin(&firing(&replica(&servers), Duration::ZERO)).await;
    let error = other.begin(AcquireOptions::new().wait(SECOND)).await;
    assert_eq!(error.expect_err("running").kind(), ErrorKind::Timeout);
    let abandon = async {
        sleep(5 * SECOND).await;
        first.expect("not done").abandon();
    };
    let (second, ()) = tokio::join!(begin(&other), abandon);
    second.expect("taken over").complete().await.expect("held");
    assert!(other.is_done().await.expect("the nodes respond"));
}

#[tokio::test(start_paused = true)]
async fn next_firing_waits_for_the_previous_run() {
    let servers = Servers::start();
    let (started, schedule) = (Instant::now(), replica(&servers));
    let first = begin(&firing(&schedule, Duration::ZERO)).await;
    let first = first.expect("not done");
    let second = async {
        let guard = begin(&firing(&schedule, SECOND)).await;
        assert!(started.elapsed() >= 3 * SECOND);
        guard.expect("another firing")
    };
    let complete = async {
        sleep(3 * SECOND).await;
        first.complete().await.expect("held");
    };
    let (second, ()) = tokio::join!(second, complete);
    assert!(second.fencing_token() > first.fencing_token());
}

#[tokio::test(start_paused = true)]
async fn run_keeps_its_lock_unless_the_client_sets_hold_max() {
    for (hold_max, lasts) in [(None, 2 * DAY), (Some(2 * HOUR), 2 * HOUR)] {
        let settings = Settings {
            hold_max,
            ..Settings::default()
        };
        let client = Servers::start().client_with(settings, |_, _| Delivery::Normal);
        let firing = firing(&client.schedule("report"), Duration::ZERO);
        let guard = firing.begin(AcquireOptions::new().ttl(HOUR)).await;
        let guard = guard.expect("the nodes respond").expect("not done");
        let started = Instant::now();
        while guard.is_held() && started.elapsed() < 2 * DAY {
            advance(10 * MINUTE).await;
            sleep(SECOND / 10).await;
        }
        let held = started.elapsed();
        assert!(held >= lasts && held < lasts + 2 * HOUR, "{held:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn firing_whose_job_failed_does_not_run_again() {
    let schedule = replica(&Servers::start());
    let failed = schedule.run(None, (), async |_, due| {
        assert_eq!(due, at(Duration::ZERO));
        Err::<(), _>(Error::invalid("work", "fails"))
    });
    assert_eq!(failed.await.expect_err("fails").field(), Some("work"));
    assert!(!run_now(&schedule).await);
}

#[tokio::test(start_paused = true)]
async fn abandoned_firing_does_not_start_again_if_takeover_is_off() {
    let servers = Servers::start();
    let [ours, theirs] = [(); 2].map(|()| firing(&replica(&servers).takeover(false), SECOND));
    let guard = begin(&ours).await.expect("not done");
    assert!(begin(&theirs).await.is_none());
    guard.abandon();
    assert!(begin(&theirs).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn firing_with_takeover_off_fails_to_start_unless_a_majority_records_it() {
    let client = Servers::start().client(|node, command| match command {
        Command::MarkDone { .. } if node > 0 => Delivery::Stalled,
        _ => Delivery::Normal,
    });
    let firing = firing(&client.schedule("report").takeover(false), SECOND);
    let error = firing.begin(AcquireOptions::new().ttl(SECOND)).await;
    let error = error.expect_err("one of three nodes has the record");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

#[tokio::test(start_paused = true)]
async fn completion_record_expires_only_after_its_firing_is_too_old_to_start() {
    for retention in [MINUTE, 100 * DAY] {
        let servers = Servers::start();
        // The firing runs as early as possible, so its record must last for two retentions.
        let firing = firing(&replica(&servers).retention(retention), retention);
        let guard = begin(&firing).await.expect("not done");
        guard.complete().await.expect("held");
        let deadline = 2 * retention + MINUTE;
        // A server's clock may run 1 % fast, and a replica's clock may be an hour behind.
        advance(deadline + deadline / 100 + HOUR - SECOND).await;
        assert!(begin(&firing).await.is_none());
        advance(2 * SECOND).await;
        assert!(!firing.is_done().await.expect("the nodes respond"));
        let error = firing.begin(()).await.expect_err("too old");
        assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    }
}
