//! Benchmarks of Quorlock as ratios to a raw redis-crate floor of the same run.
//!
//! Absolute figures of a shared machine say little; so every contender is measured in turn with a
//! floor that acquires and releases a minimal lock with the bare client library, round after round, and
//! the medians of the rounds' ratios are what counts.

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

/// A benchmark: its name, what it is about, how it is run.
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
    if let Some(leg) = &arguments.leg {
        contention::run_leg(leg);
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
