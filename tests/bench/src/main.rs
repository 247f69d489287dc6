//! Measures free locks in the Rust engine, relative to a minimal lock (the "floor") that uses only the `redis` crate.
//!
//! Absolute figures vary too much on a shared machine. Each round therefore measures every contender and the floor, and
//! the result is the median of the rounds' ratios.

mod arguments;
mod contender;
mod cores;
mod figure;
mod floor;
mod machine;
mod sample;
mod setup;
mod uncontended;
mod usage;

use std::process::ExitCode;

use arguments::Arguments;
use clap::Parser;
use figure::Figures;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Err(error) = setup::kind() {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    let mut figures = Figures::new(machine::Machine::here());
    uncontended::run(&arguments, &mut figures);
    if let Some(path) = &arguments.json
        && let Err(error) = std::fs::write(path, figures.to_json())
    {
        eprintln!("cannot write {}: {error}", path.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
