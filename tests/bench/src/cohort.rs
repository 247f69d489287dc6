//! One lock that many callers of many processes want: what it gains to pass it on within a process, and
//! how long the other processes wait meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::arguments::Arguments;
use crate::contention::{Leg, Turn, contend_in};
use crate::figure::Figures;
use crate::sample::median;
use crate::setup;

const PROCESSES: usize = 8;
const WAITERS: usize = 16;
const ROUNDS: u32 = 3;
/// Long enough for all processes to start and connect.
const START: Duration = Duration::from_millis(800);

/// Measures with and without cohorts, in turns.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    let servers = setup::servers(5);
    let urls = servers.urls();
    println!(
        "  {:<36} {:>12} {:>20}",
        format!("{PROCESSES} processes, {WAITERS} waiters each, 5 nodes"),
        "sections/s",
        "process waits max"
    );
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        for (cohort, rounds) in [(true, &mut with), (false, &mut without)] {
            let name = format!("cohort:{cohort}:{round}");
            let span = arguments.span.max(Duration::from_millis(500)) / 2;
            let leg = Leg::new(&urls, &name, WAITERS, START, span).with_cohorts(cohort);
            rounds.push(evaluate(contend_in(PROCESSES, &leg)));
        }
    }
    let rate = |rounds: &[(f64, f64)]| median(rounds.iter().map(|(rate, _)| *rate));
    let away = |rounds: &[(f64, f64)]| median(rounds.iter().map(|(_, away)| *away));
    for (title, rounds) in [("with cohorts", &with), ("without", &without)] {
        let (rate, away) = (rate(rounds), away(rounds));
        println!("    {title:<34} {rate:>12.0} {away:>18.1}ms");
        let values = [
            ("sections", rate, "1/s"),
            ("longest wait of a process", away, "ms"),
        ];
        figures.add("cohort", title, "async", &values);
    }
}

/// Sections per second, and the longest time in milliseconds that a process whose callers all waited was
/// without the lock.
fn evaluate(mut turns: Vec<Turn>) -> (f64, f64) {
    turns.sort_by_key(|turn| turn.acquired_ns);
    let (first, last) = (turns.first(), turns.last());
    let span_ns = first
        .zip(last)
        .map_or(1, |(first, last)| last.released_ns - first.acquired_ns);
    let (mut seen, mut longest) = (BTreeMap::new(), 0);
    for turn in &turns {
        if let Some(before) = seen.insert(turn.waiter.0, turn.released_ns) {
            longest = longest.max(turn.acquired_ns.saturating_sub(before));
        }
    }
    (
        turns.len() as f64 * 1e9 / span_ns as f64,
        longest as f64 / 1e6,
    )
}
