//! The scenario supervisor: starts servers, proxies and drivers, runs the scenarios and checks the drivers' replies.
//!
//! See `README.md` for how scenarios are written, and `DRIVER.md` for what drivers must do.

mod arguments;
mod assignment;
mod case;
mod counting;
mod coverage;
mod defaults;
mod deployment;
mod driver;
mod driver_pool;
mod matcher;
mod run;
mod secrets;
mod semaphore_load;
mod step;
mod transcript;
mod variables;
mod variant;
mod vectors;

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use arguments::Arguments;
use assignment::Run;
use clap::Parser;
use deployment::ServerPool;
use driver_pool::DriverPool;
use quorlock_test_support::is_long_run;
use run::Outcome;

fn main() -> ExitCode {
    match supervise(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected scenarios, and returns whether all of them passed.
fn supervise(arguments: &Arguments) -> Result<bool, String> {
    let directory = variant::root().join("tests/scenarios");
    let cases = case::read_all(
        arguments
            .cases
            .as_deref()
            .unwrap_or(&directory.join("cases")),
    )?;
    coverage::check(&cases)?;
    let (variants, missing) = variant::variants(arguments.languages.as_deref());
    if !missing.is_empty() {
        return Err(format!(
            "some language drivers are unavailable. Build them, or select other languages with --languages:\n  {}",
            missing.join("\n  ")
        ));
    }
    let mut runs = assignment::runs(cases, &variants, arguments.alone, arguments.short);
    let is_wanted = |run: &Run| arguments.wants(&run.case.name);
    let total = runs.iter().filter(|run| is_wanted(run)).count();
    if !is_long_run() {
        runs.retain(|run| !run.case.long);
        if arguments.short {
            runs = assignment::one_per_language(&runs, arguments.alone);
        }
    }
    // Names are filtered last, so that a scenario has the same variants when it is selected by name.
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
    // Start long scenarios first, so that none of them runs alone at the end.
    runs.sort_by_key(|run| std::cmp::Reverse(run.case.min_duration_ms()));
    let began = Instant::now();
    let (mut passed, mut failed) = (0, Vec::new());
    let driver_pool = DriverPool::default();
    let all = execute_all(&runs, arguments.jobs, &driver_pool, |outcome| {
        let failure = outcome.failure;
        let word = if failure.is_some() { "FAIL" } else { "ok" };
        println!(
            "{word:5} {:6.2} s  {}",
            outcome.took.as_secs_f64(),
            outcome.name
        );
        // The reason precedes the transcript, so that a truncated log still contains it.
        if let Some(failure) = &failure {
            println!("  {}: {failure}", outcome.name);
        }
        if arguments.verbose || failure.is_some() {
            println!("{}", outcome.transcript.text());
        }
        match failure {
            None => passed += 1,
            Some(failure) => failed.push((outcome.name, failure)),
        }
    });
    failed.extend(
        driver_pool
            .shut_down()
            .into_iter()
            .map(|message| ("driver shutdown".to_owned(), message)),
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

/// Executes `runs`, `jobs` at a time, and passes each outcome to `each`. Returns false if any outcome is missing.
fn execute_all(
    runs: &[Run],
    jobs: usize,
    driver_pool: &DriverPool,
    mut each: impl FnMut(Outcome),
) -> bool {
    let (pool, next) = (ServerPool::default(), AtomicUsize::new(0));
    let (sender, receiver) = mpsc::channel();
    let mut count = 0;
    std::thread::scope(|scope| {
        for _ in 0..jobs.min(runs.len()) {
            let (sender, pool, next) = (sender.clone(), &pool, &next);
            scope.spawn(move || {
                while let Some(run) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    // Sending cannot fail, because the receiver outlives the threads.
                    let _ = sender.send(run::execute(run, pool, driver_pool));
                }
            });
        }
        drop(sender);
        for outcome in receiver {
            count += 1;
            each(outcome);
        }
    });
    count == runs.len()
}
