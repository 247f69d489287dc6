//! Describes the machine on which the benchmarks run.

use serde::Serialize;

use crate::figure::rounded;
use crate::setup;

/// The hardware and software that affect the figures.
#[derive(Serialize)]
pub(crate) struct Machine {
    /// The processor's model name.
    pub(crate) processor: String,
    /// The number of cores that this process may use.
    pub(crate) cores: usize,
    /// The kernel version.
    pub(crate) kernel: String,
    /// Kinds and versions of the servers.
    pub(crate) server: String,
    /// Runnable processes per core when the run began: above 1, the figures are noisy.
    #[serde(rename = "load_per_core")]
    pub(crate) load: f64,
}

impl Machine {
    /// Reads the description of this machine.
    pub(crate) fn here() -> Machine {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let load = read("/proc/loadavg")
            .split(' ')
            .next()
            .and_then(|l| l.parse::<f64>().ok());
        let servers: Vec<String> = setup::kinds().filter_map(setup::version).collect();
        Machine {
            processor: read("/proc/cpuinfo")
                .lines()
                .find_map(|line| line.strip_prefix("model name")?.split_once(": "))
                .map_or_else(|| "unknown".to_owned(), |(_, name)| name.to_owned()),
            cores,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            server: servers.join(", "),
            load: rounded(load.unwrap_or(0.0) / cores as f64),
        }
    }
}
