//! Implements `quorlock watch`, which polls locks and prints their holders and waiters.
//!
//! On a terminal, it redraws one table in place. Otherwise it prints one line of text or JSON per lock and poll. Nodes
//! do not record when a lock was acquired, so "seen for" counts from the first poll that saw the current holder.

use std::io::IsTerminal;
use std::time::Duration;

use quorlock::{Client, FullInspection};
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::arguments::Watch;
use crate::duration::format_short;
use crate::escape;
use crate::exit;
use crate::failure::Failure;
use crate::inspect::{InspectionJson, fencing_token};
use crate::output::{self, row, table};
use crate::summary::{all_waiters, summary, waiting_suffix};

const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Polls until `--count` is reached or the process is interrupted.
pub(crate) async fn run(arguments: Watch) -> Result<u8, Failure> {
    check_interval(arguments.interval)?;
    let client = arguments.nodes.connect(|builder| builder.reader())?;
    let mut locks: Vec<WatchedLock> = arguments
        .keys
        .iter()
        .map(|key| WatchedLock::new(key))
        .collect();
    let redraw = std::io::stdout().is_terminal() && !arguments.json;
    let started = Instant::now();
    let mut ticks = interval(arguments.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut polls = 0;
    while arguments.count.is_none_or(|count| polls < count) {
        ticks.tick().await;
        poll(&client, &mut locks).await?;
        if arguments.json {
            for watched in &locks {
                output::write_json(&PollJson::new(started, watched), true)?;
            }
        } else if redraw {
            let lines_to_erase = if polls == 0 { 0 } else { locks.len() + 1 };
            output::write(&render_table(&locks, lines_to_erase))?;
        } else {
            output::write(&render_lines(started, &locks))?;
        }
        polls += 1;
    }
    Ok(exit::OK)
}

/// Fails if the value of `--interval` is too short.
pub(crate) fn check_interval(interval: Duration) -> Result<(), Failure> {
    if interval < INTERVAL_MIN {
        let minimum = format_short(INTERVAL_MIN);
        let message = format!("--interval: must be at least {minimum}");
        return Err(Failure::new(exit::USAGE, message));
    }
    Ok(())
}

/// A watched lock and the result of its latest poll.
struct WatchedLock {
    key: String,
    latest: Option<FullInspection>,
    /// The current holder and the time at which it was first seen.
    acquisition: Option<(Acquisition, Instant)>,
}

/// One acquisition of a mutex. The fencing token distinguishes consecutive acquisitions by the same process.
#[derive(PartialEq)]
struct Acquisition {
    holder: String,
    fencing_token: Option<u64>,
}

impl WatchedLock {
    fn new(key: &str) -> WatchedLock {
        WatchedLock {
            key: key.to_owned(),
            latest: None,
            acquisition: None,
        }
    }

    fn update(&mut self, inspection: FullInspection, at: Instant) {
        let acquisition = inspection.lock.holder.clone().map(|holder| Acquisition {
            holder,
            fencing_token: fencing_token(&inspection.lock),
        });
        self.acquisition = acquisition.map(|acquisition| match self.acquisition.take() {
            Some((before, since)) if before == acquisition => (before, since),
            _ => (acquisition, at),
        });
        self.latest = Some(inspection);
    }

    fn state(&self) -> String {
        self.latest.as_ref().map_or_else(String::new, summary)
    }

    fn seen_for(&self) -> String {
        let held = self.acquisition.as_ref();
        held.map_or_else(
            || "-".to_owned(),
            |(_, since)| format_short(since.elapsed()),
        )
    }

    fn waiters(&self) -> u64 {
        self.latest.as_ref().map_or(0, all_waiters)
    }
}

/// Inspects all locks concurrently, so that an unresponsive node delays the poll by only one timeout.
async fn poll(client: &Client, locks: &mut [WatchedLock]) -> Result<(), Failure> {
    let tasks: Vec<_> = locks
        .iter()
        .map(|watched| {
            let (client, key) = (client.clone(), watched.key.clone());
            tokio::spawn(async move { client.inspect_all(&key).await })
        })
        .collect();
    let at = Instant::now();
    for (watched, task) in locks.iter_mut().zip(tasks) {
        let inspection = task.await.map_err(|error| Failure::system(error.into()))?;
        watched.update(inspection?, at);
    }
    Ok(())
}

/// Formats the table for a terminal, preceded by escape codes that erase the previous `lines_to_erase` lines.
fn render_table(locks: &[WatchedLock], lines_to_erase: usize) -> String {
    let mut rows = vec![row(["resource", "seen for", "waiting", "state"])];
    for watched in locks {
        rows.push(vec![
            watched.key.clone(),
            watched.seen_for(),
            watched.waiters().to_string(),
            watched.state(),
        ]);
    }
    let erase = if lines_to_erase == 0 {
        String::new()
    } else {
        format!("\x1b[{lines_to_erase}A\x1b[J")
    };
    format!("{erase}{}", table(&rows))
}

fn render_lines(started: Instant, locks: &[WatchedLock]) -> String {
    let line = |watched: &WatchedLock| {
        let seen_for = if watched.acquisition.is_some() {
            format!(", seen for {}", watched.seen_for())
        } else {
            String::new()
        };
        format!(
            "{:8.1}s  {}: {}{seen_for}{}\n",
            started.elapsed().as_secs_f64(),
            escape::name(&watched.key),
            escape::text(&watched.state()),
            watched
                .latest
                .as_ref()
                .map(waiting_suffix)
                .unwrap_or_default()
        )
    };
    locks.iter().map(line).collect()
}

/// One line of `watch --json`.
#[derive(Serialize)]
struct PollJson<'a> {
    elapsed_ms: u128,
    #[serde(flatten)]
    view: Option<InspectionJson<'a>>,
    seen_for_ms: Option<u128>,
}

impl<'a> PollJson<'a> {
    fn new(started: Instant, watched: &'a WatchedLock) -> PollJson<'a> {
        let held = watched.acquisition.as_ref();
        PollJson {
            elapsed_ms: started.elapsed().as_millis(),
            view: watched.latest.as_ref().map(InspectionJson::from),
            seen_for_ms: held.map(|(_, since)| since.elapsed().as_millis()),
        }
    }
}
