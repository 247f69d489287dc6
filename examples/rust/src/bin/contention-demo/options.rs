//! Command-line parsing.

use std::path::PathBuf;
use std::time::Duration;

const USAGE: &str = "usage: contention-demo [--seconds S] [--workers N]";

/// The options for a demo run.
pub(crate) struct Options {
    /// The duration of the run.
    pub(crate) span: Duration,
    /// The number of workers.
    pub(crate) workers: usize,
}

/// The configuration that the demo passes to a worker process.
pub(crate) struct Task {
    /// The worker's index.
    pub(crate) number: usize,
    /// The ledger's directory.
    pub(crate) dir: PathBuf,
    /// The servers.
    pub(crate) urls: Vec<String>,
}

/// The role of this process.
pub(crate) enum Mode {
    /// The main process, which the user started.
    Demo(Options),
    /// A worker process that competes for the lock.
    Worker(Task),
}

impl Task {
    const FLAG: &str = "--worker";

    /// Returns the command-line arguments that start a worker with this task.
    pub(crate) fn arguments(&self) -> [String; 4] {
        let dir = self.dir.display().to_string();
        [
            Self::FLAG.to_owned(),
            self.number.to_string(),
            dir,
            self.urls.join(","),
        ]
    }
}

impl Options {
    /// Parses the arguments. Returns a usage message if they are invalid.
    pub(crate) fn parse(words: impl Iterator<Item = String>) -> Result<Mode, String> {
        let words: Vec<String> = words.collect();
        if let [flag, number, dir, urls] = &words[..]
            && flag == Task::FLAG
        {
            return Ok(Mode::Worker(Task {
                number: number.parse().map_err(|_| USAGE.to_owned())?,
                dir: dir.into(),
                urls: urls.split(',').map(str::to_owned).collect(),
            }));
        }
        let mut options = Options {
            span: Duration::from_secs(12),
            workers: 6,
        };
        let mut words = words.into_iter();
        while let Some(word) = words.next() {
            let value = words.next().unwrap_or_default();
            match word.as_str() {
                "--seconds" => {
                    let seconds = value.parse().ok().filter(|s| (4..=3600).contains(s));
                    let error = || format!("--seconds {value}: must be from 4 to 3600\n{USAGE}");
                    options.span = Duration::from_secs(seconds.ok_or_else(error)?);
                }
                "--workers" => {
                    let workers = value.parse().ok().filter(|n| (2..=32).contains(n));
                    let error = || format!("--workers {value}: must be from 2 to 32\n{USAGE}");
                    options.workers = workers.ok_or_else(error)?;
                }
                _ => return Err(USAGE.to_owned()),
            }
        }
        Ok(Mode::Demo(options))
    }
}
