//! Command-line arguments.

use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use clap::{ArgAction, Parser};

/// Runs the cross-language tests in tests/scenarios/cases on real servers.
///
/// Each role in a scenario is tested with each variant. A variant is one API of one language, such as python-async.
/// Scenarios marked `long` run only with QUORLOCK_LONG=1.
#[derive(Parser)]
#[command(name = "scenarios", args_override_self = true)]
pub(crate) struct Arguments {
    /// Run only the scenarios whose name contains one of these strings
    names: Vec<String>,
    /// Use only these languages or variants, such as rust,python-async
    #[arg(long, value_delimiter = ',', action = ArgAction::Set)]
    pub(crate) languages: Option<Vec<String>>,
    /// Run `engine_only` scenarios in the first language only. Without QUORLOCK_LONG, also run each scenario only once per language
    #[arg(long)]
    pub(crate) short: bool,
    /// Do not mix languages: use the same variant for all roles of a run
    #[arg(long)]
    pub(crate) alone: bool,
    /// Number of concurrent runs
    #[arg(long, default_value_t = 6, value_parser = RangedU64ValueParser::<usize>::from(1..=64))]
    pub(crate) jobs: usize,
    /// Read the scenarios from this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) cases: Option<PathBuf>,
    /// List the runs without starting them
    #[arg(long)]
    pub(crate) list: bool,
    /// Print all requests, replies and log lines, even if a run passes
    #[arg(long)]
    pub(crate) verbose: bool,
}

impl Arguments {
    /// Returns whether the name filters select this scenario.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.names.is_empty()
            || self
                .names
                .iter()
                .any(|wanted| name.contains(wanted.as_str()))
    }
}
