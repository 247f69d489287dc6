//! Measures cohorts, which pass a contended lock between the callers of one process.
//!
//! Reports the throughput with and without cohorts, and how long the other processes wait.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::arguments::Arguments;
use crate::contention::{Turn, Workload, contend_in};
use crate::figure::Figures;
use crate::sample::median;
use crate::setup;

const PROCESSES: usize = 8;
const WAITERS: usize = 16;
const ROUNDS: u32 = 3;
/// Long enough for all processes to start and connect.
const SPAWN_DELAY: Duration = Duration::from_millis(800);

/// Measures alternately with and without cohorts.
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
            let workload =
                Workload::new(&urls, &name, WAITERS, SPAWN_DELAY, span).with_cohorts(cohort);
            rounds.push(evaluate(contend_in(PROCESSES, &workload)));
        }
    }
    let rate = |rounds: &[(f64, f64)]| median(rounds.iter().map(|(rate, _)| *rate));
    let longest_wait =
        |rounds: &[(f64, f64)]| median(rounds.iter().map(|(_, longest_wait)| *longest_wait));
    for (title, rounds) in [("with cohorts", &with), ("without", &without)] {
        let (rate, longest_wait) = (rate(rounds), longest_wait(rounds));
        println!("    {title:<34} {rate:>12.0} {longest_wait:>18.1}ms");
        let values = [
            ("sections", rate, "1/s"),
            ("longest wait of a process", longest_wait, "ms"),
        ];
        figures.add("cohort", title, "async", &values);
    }
}

/// Returns the critical sections per second, and the longest time in milliseconds that a process waited for the lock.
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
