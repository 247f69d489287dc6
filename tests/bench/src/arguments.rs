//! The command-line arguments of the benchmark program.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use clap::builder::{PossibleValue, RangedU64ValueParser};

use crate::BENCHES;
use crate::contention::Workload;

/// Benchmarks the Rust engine on local servers.
#[derive(Parser)]
#[command(args_override_self = true)]
pub(crate) struct Arguments {
    /// Benchmarks to run. Default: all
    #[arg(value_parser = BENCHES.map(|(name, about, _)| PossibleValue::new(name).help(about)))]
    names: Vec<String>,
    /// Measurement time for each contender in each case
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "2", value_parser = parse_seconds)]
    pub(crate) span: Duration,
    /// Measure only this contender of `uncontended`, as named in its table. Can be repeated
    #[arg(long, value_name = "NAME")]
    who: Vec<String>,
    /// Measure only the cases of `uncontended` whose title contains this string
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) case: String,
    /// Number of other keys in `listing`, with one lock per 100 keys
    #[arg(long, default_value_t = 1_000_000, value_parser = RangedU64ValueParser::<usize>::from(1_000..=10_000_000))]
    pub(crate) keys: usize,
    /// Also write the results to this file, for tests/bench/tables.py
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Run as a child process that contends for a lock
    #[arg(long = "leg", hide = true, value_parser = |json: &str| serde_json::from_str::<Workload>(json))]
    pub(crate) workload: Option<Workload>,
    /// Run as a child process that lists the locks of one server
    #[arg(long, hide = true, value_names = ["URL", "KEY_PREFIX"])]
    pub(crate) list: Vec<String>,
}

impl Arguments {
    /// Returns whether to run the benchmark `name`. All benchmarks run if none was named.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|wanted| wanted == name)
    }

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
