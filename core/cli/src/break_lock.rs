//! Implements `quorlock break`, which takes a lock from its holders and waits until the lock is free.

use std::io::{self, IsTerminal};
use std::time::Duration;

use quorlock::{BreakOptions, BreakOutcome, BreakReport, Client, ListedHolder};
use serde::Serialize;

use crate::arguments::Break;
use crate::duration::{as_millis, format_short};
use crate::failure::{Failure, with_flags};
use crate::ls::json::HolderJson;
use crate::ls::table::describe;
use crate::{escape, exit, os, output};

/// The time after which a terminal shows why the command has not exited yet.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

/// Breaks the lock and prints the result. Exits with 75 if the lock is not free yet, and with 77 if it was not held.
pub(crate) async fn run(arguments: Break) -> Result<u8, Failure> {
    let label = arguments.label.clone().unwrap_or_else(os::user::name);
    let client = arguments.nodes.connect(|builder| builder.label(label))?;
    let report = break_with_notice(&client, &arguments).await;
    let report = report.map_err(|error| {
        let failure = Failure::from(error).replace_flag("KEY", "NAME");
        failure.replace_text("lock by force", "lock with --force")
    })?;
    if let Some(warning) = &report.warning {
        output::log(&format!("warning: {}", with_flags(warning)));
    }
    let printed = if arguments.json {
        output::write_json(&ReportJson::from(&report), false)
    } else {
        output::write(&render(&report, &arguments))
    };
    // A closed pipe must not turn the outcome into exit code 0.
    if let Err(failure) = printed
        && failure.code() != exit::OK
    {
        return Err(failure);
    }
    Ok(match report.outcome {
        BreakOutcome::Freed => exit::OK,
        BreakOutcome::NotHeld => exit::NOTHING_TO_BREAK,
        _ => exit::NOT_FREE_YET,
    })
}

async fn break_with_notice(client: &Client, arguments: &Break) -> quorlock::Result<BreakReport> {
    let mut options = BreakOptions::new(&arguments.reason).force(arguments.force);
    if let Some(wait) = arguments.wait {
        options = options.wait(wait);
    }
    if let Some(holder) = &arguments.holder {
        options = options.holder(holder);
    }
    if let Some(slot) = arguments.slot {
        options = options.slot(slot);
    }
    let mut breaking = std::pin::pin!(client.break_lock(&arguments.name, options));
    if let Ok(result) = tokio::time::timeout(NOTICE_DELAY, &mut breaking).await {
        return result;
    }
    if io::stderr().is_terminal() && !arguments.force {
        output::log("waiting until the holder releases the lock or the lock expires");
    }
    breaking.await
}

/// Formats the outcome, followed by one line for each holder that the lock was taken from.
fn render(report: &BreakReport, arguments: &Break) -> String {
    let is_narrowed = arguments.holder.is_some() || arguments.slot.is_some();
    let outcome = match (report.outcome, report.remaining) {
        (BreakOutcome::NotHeld, _) if is_narrowed => {
            "no holder matches, so nothing was changed. `quorlock ls` shows the holders".to_owned()
        }
        (BreakOutcome::NotHeld, _) => {
            "not held, so nothing was changed. Check the name and --key-prefix with `quorlock ls`"
                .to_owned()
        }
        (BreakOutcome::Freed, _) if report.holders.is_empty() => "no longer paused".to_owned(),
        (BreakOutcome::Freed, _) if arguments.force => "deleted".to_owned(),
        (BreakOutcome::Freed, _) => "broken and freed".to_owned(),
        (_, Some(remaining)) => format!(
            "broken, but not free yet. The lock expires in {}",
            format_short(remaining)
        ),
        (_, None) => "broken, but not free yet".to_owned(),
    };
    let holders: String = report.holders.iter().map(holder_line).collect();
    let pause = match report.pause_ended && !report.holders.is_empty() {
        true => ". It is no longer paused",
        false => "",
    };
    format!(
        "{}: {outcome}{pause}\n{holders}",
        escape::name(&report.resource)
    )
}

fn holder_line(holder: &ListedHolder) -> String {
    let held_for = holder.held_for.map(format_short);
    let held_for = held_for.map(|time| format!(", held for {time}"));
    format!(
        "  previous holder: {}{}\n",
        describe(holder),
        held_for.unwrap_or_default()
    )
}

/// The output of `break --json`. The field names are stable.
#[derive(Serialize)]
struct ReportJson<'a> {
    resource: &'a str,
    outcome: &'static str,
    holders: Vec<HolderJson<'a>>,
    remaining_ms: Option<u64>,
    warning: Option<String>,
    pause_ended: bool,
}

impl<'a> From<&'a BreakReport> for ReportJson<'a> {
    fn from(report: &'a BreakReport) -> ReportJson<'a> {
        ReportJson {
            resource: &report.resource,
            outcome: report.outcome.name(),
            holders: report.holders.iter().map(HolderJson::from).collect(),
            remaining_ms: report.remaining.map(as_millis),
            warning: report.warning.as_deref().map(with_flags),
            pause_ended: report.pause_ended,
        }
    }
}
