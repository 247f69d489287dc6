//! The command-line arguments of the benchmark program.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

/// Benchmarks the Rust engine on local servers.
#[derive(Parser)]
#[command(args_override_self = true)]
pub(crate) struct Arguments {
    /// Measurement time for each contender in each case
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "2", value_parser = parse_seconds)]
    pub(crate) span: Duration,
    /// Measure only this contender, as named in its table. Can be repeated
    #[arg(long, value_name = "NAME")]
    who: Vec<String>,
    /// Measure only the cases whose title contains this string
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) case: String,
    /// Also write the results to this file, for tests/bench/tables.py
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
}

impl Arguments {
    /// Returns whether to measure the contender `who`.
    pub(crate) fn measures(&self, who: &str) -> bool {
        self.who.is_empty() || self.who.iter().any(|wanted| wanted == who)
    }
}

fn parse_seconds(value: &str) -> Result<Duration, &'static str> {
    match value.parse() {
        Ok(seconds @ 0.1..=600.0) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("must be from 0.1 to 600"),
    }
}
