//! The supervisor: starts servers, proxies and drivers, plays scenarios, and judges what the drivers say.
//!
//! See `README.md` for how scenarios are written, and `DRIVER.md` for what drivers must do.

mod arguments;
mod case;
mod cast;
mod counting;
mod coverage;
mod crowd;
mod defaults;
mod driver;
mod matcher;
mod player;
mod run;
mod secrets;
mod step;
mod transcript;
mod troupe;
mod variables;
mod vectors;
mod world;

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use arguments::Arguments;
use cast::Run;
use clap::Parser;
use quorlock_test_support::is_long_run;
use run::Outcome;
use troupe::Troupe;
use world::Pool;

fn main() -> ExitCode {
    match supervise(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(complaint) => {
            eprintln!("{complaint}");
            ExitCode::FAILURE
        }
    }
}

/// Plays what is wanted; true where all of it went well.
fn supervise(arguments: &Arguments) -> Result<bool, String> {
    let folder = player::root().join("tests/scenarios");
    let cases = case::read_all(arguments.cases.as_deref().unwrap_or(&folder.join("cases")))?;
    coverage::check(&cases)?;
    let (players, missing) = player::players(arguments.languages.as_deref());
    if !missing.is_empty() {
        return Err(format!(
            "some language drivers are unavailable. Build them, or select other languages with --languages:\n  {}",
            missing.join("\n  ")
        ));
    }
    let mut runs = cast::runs(cases, &players, arguments.alone, arguments.short);
    let is_wanted = |run: &Run| arguments.wants(&run.case.name);
    let total = runs.iter().filter(|run| is_wanted(run)).count();
    if !is_long_run() {
        runs.retain(|run| !run.case.long);
        if arguments.short {
            runs = cast::one_per_language(&runs, arguments.alone);
        }
    }
    // Names are filtered last, so that a scenario has the same players when it is selected by name.
    runs.retain(is_wanted);
    if total == 0 {
        return Err("no scenario matches these names. Use --list to see all scenarios.".to_owned());
    }
    if runs.is_empty() {
        return Err("all matching scenarios are long. Set QUORLOCK_LONG=1 to run them.".to_owned());
    }
    let omitted = match total - runs.len() {
        0 => String::new(),
        count => format!(", {count} long"),
    };
    if arguments.list {
        runs.iter()
            .for_each(|run| println!("{}: {}", run.name, run.case.about));
        return Ok(true);
    }
    if arguments.short && runs.iter().any(|run| run.case.engine_only) {
        println!(
            "engine_only scenarios run in one language. For all languages, run `make test-scenarios ALL_LANGUAGES=1`."
        );
    }
    // The long ones first, so that the end is not one of them alone.
    runs.sort_by_key(|run| std::cmp::Reverse(run.case.least_ms()));
    let began = Instant::now();
    let (mut passed, mut failed) = (0, Vec::new());
    let troupe = Troupe::default();
    let all = play_all(&runs, arguments.jobs, &troupe, |outcome| {
        let failure = outcome.failure;
        let word = if failure.is_some() { "FAIL" } else { "ok" };
        println!(
            "{word:5} {:6.2} s  {}",
            outcome.took.as_secs_f64(),
            outcome.name
        );
        if arguments.verbose || failure.is_some() {
            println!("{}", outcome.transcript.text());
        }
        match failure {
            None => passed += 1,
            Some(failure) => {
                println!("  {}: {failure}", outcome.name);
                failed.push((outcome.name, failure));
            }
        }
    });
    failed.extend(
        troupe
            .dismiss_all()
            .into_iter()
            .map(|complaint| ("driver shutdown".to_owned(), complaint)),
    );
    for (name, failure) in &failed {
        println!("FAIL  {name}: {failure}");
    }
    let seconds = began.elapsed().as_secs_f64();
    println!(
        "{passed} passed, {} failed{omitted}, in {seconds:.1} s",
        failed.len()
    );
    Ok(all && failed.is_empty())
}

/// Plays these runs, `jobs` at a time; false where one of the threads did not come back.
fn play_all(runs: &[Run], jobs: usize, troupe: &Troupe, mut each: impl FnMut(Outcome)) -> bool {
    let (pool, next) = (Pool::default(), AtomicUsize::new(0));
    let (said, heard) = mpsc::channel();
    let mut count = 0;
    std::thread::scope(|scope| {
        for _ in 0..jobs.min(runs.len()) {
            let (said, pool, next) = (said.clone(), &pool, &next);
            scope.spawn(move || {
                while let Some(run) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    // Heard until the last thread ends.
                    let _ = said.send(run::play(run, pool, troupe));
                }
            });
        }
        drop(said);
        for outcome in heard {
            count += 1;
            each(outcome);
        }
    });
    count == runs.len()
}
