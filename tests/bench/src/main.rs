//! Benchmarks of the Rust engine, relative to a minimal lock (the "floor") that uses only the `redis` crate.
//!
//! Absolute figures vary too much on a shared machine. Each round therefore measures every contender and the floor, and
//! the result is the median of the rounds' ratios.

mod arguments;
mod cohort;
mod contender;
mod contention;
mod cores;
mod figure;
mod floor;
mod floor_handover;
mod guard;
mod handover;
mod listing;
mod machine;
mod multi;
mod renewal;
mod rwlock;
mod sample;
mod semaphore;
mod setup;
mod uncontended;
mod usage;

use std::process::ExitCode;

use arguments::Arguments;
use clap::Parser;
use figure::Figures;

/// A benchmark's name, description and entry point.
type Bench = (&'static str, &'static str, fn(&Arguments, &mut Figures));

/// Every benchmark, in the order they run.
const BENCHES: [Bench; 9] = [
    (
        "uncontended",
        "acquire + release of a free lock",
        uncontended::run,
    ),
    ("handover", "one lock that everybody wants", handover::run),
    (
        "cohort",
        "the same lock passed on within a process",
        cohort::run,
    ),
    ("renewal", "many leases kept alive", renewal::run),
    ("multi", "several resources as one lock", multi::run),
    (
        "semaphore",
        "permits that more and more callers want",
        semaphore::run,
    ),
    ("rwlock", "many who read and few who write", rwlock::run),
    ("guard", "what a holder asks its guard", guard::run),
    ("listing", "list locks among many other keys", listing::run),
];

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(workload) = &arguments.workload {
        contention::run_child(workload);
        return ExitCode::SUCCESS;
    }
    if let [url, key_prefix] = &arguments.list[..] {
        listing::run_child(url, key_prefix);
        return ExitCode::SUCCESS;
    }
    if let Err(error) = setup::kind() {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    let mut figures = Figures::new(machine::Machine::here());
    for (name, about, run) in BENCHES {
        if arguments.wants(name) {
            println!("\n{name}: {about}\n");
            run(&arguments, &mut figures);
        }
    }
    if let Some(path) = &arguments.json
        && let Err(error) = std::fs::write(path, figures.to_json())
    {
        eprintln!("cannot write {}: {error}", path.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
