//! Worker processes of the current version or the previous release.

use std::time::Duration;

use quorlock_server_tests::Worker;
use quorlock_server_tests::worker::VIOLATION;

use crate::checks::{Checked, ensure};
use crate::cluster::TIMEOUT;
use crate::options::Options;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Previous,
    Current,
}

/// A process that runs the commands of [`quorlock_server_tests::worker`].
pub struct Process {
    pub version: Version,
    pub worker: Worker,
    /// How long a reply may take.
    pub timeout: Duration,
}

impl Process {
    pub fn start(
        options: &Options,
        version: Version,
        nodes: &[String],
        ttl: Duration,
        password_file: Option<String>,
    ) -> Self {
        let (program, mut arguments) = match version {
            Version::Previous => (options.previous.clone(), Vec::new()),
            Version::Current => (std::env::current_exe().ok(), vec!["--worker".to_owned()]),
        };
        arguments.extend([nodes.join(","), ttl.as_millis().to_string(), "true".into()]);
        arguments.extend(password_file);
        let mut worker = Worker::start(program.expect("the worker's path"), &arguments);
        worker.read_line("ready", Duration::from_secs(30));
        Process {
            version,
            worker,
            timeout: TIMEOUT,
        }
    }

    pub fn send(&mut self, command: &str) {
        self.worker.send_line(command);
    }

    /// Waits for a line that starts with `word`, and returns the rest of the line.
    pub fn receive(&mut self, word: &str) -> Checked<String> {
        self.worker
            .read_line_within(word, self.timeout)
            .ok_or_else(|| {
                let cause = match self.worker.exit_status() {
                    Some(status) => format!("exited ({status}) before"),
                    None => "timed out waiting for".to_owned(),
                };
                let (version, last) = (self.version, self.worker.output().last());
                format!("{version:?}: {cause} {word:?}; the last line was {last:?}")
            })
    }

    /// Returns the next reply, which may be an error. Skips notifications of lost locks.
    pub fn reply(&mut self) -> Checked<String> {
        loop {
            let line = self.receive("")?;
            if !line.starts_with("lost ") {
                return Ok(line);
            }
        }
    }

    /// Sends a command that a fault may cause to fail, and returns the reply.
    pub fn attempt(&mut self, command: &str) -> Checked<String> {
        self.send(command);
        self.reply()
    }

    /// Sends a command that must succeed, and returns the reply after `word`.
    pub fn call(&mut self, command: &str, word: &str) -> Checked<String> {
        self.send(command);
        self.receive(word)
    }

    /// Sends a command that must acquire or adopt a lock, and returns the fencing token.
    pub fn lock(&mut self, command: &str) -> Checked<u64> {
        let reply = self.attempt(command)?;
        token(&reply).ok_or_else(|| format!("{:?}: `{command}` failed: {reply}", self.version))
    }

    pub fn release(&mut self) -> Checked {
        self.call("release", "released").map(drop)
    }

    /// Checks that the worker itself has not found a violation.
    pub fn check_output(&mut self) -> Checked {
        let mut lines = self.worker.output().iter();
        let violation = lines.find(|line| line.starts_with(VIOLATION));
        violation.map_or(Ok(()), |line| Err(format!("{:?}: {line}", self.version)))
    }

    /// Closes the worker's client, which must finish its cleanup.
    pub fn close(mut self) -> Checked {
        let drained = self.call("close", "closed");
        self.check_output()?;
        ensure!(
            drained? == "true",
            "{:?}: the client did not drain",
            self.version
        );
        Ok(())
    }
}

/// Returns the fencing token if `reply` reports an acquired or adopted lock.
pub fn token(reply: &str) -> Option<u64> {
    match reply.split_once(' ')? {
        ("acquired" | "adopted", token) => token.parse().ok(),
        _ => None,
    }
}

/// Runs `command` in all processes concurrently, until each has replied with `word`.
pub fn run_in_all(processes: &mut [Process], command: &str, word: &str) -> Checked {
    processes.iter_mut().for_each(|one| one.send(command));
    for process in processes {
        let reply = process.receive(word);
        process.check_output().and(reply)?;
    }
    Ok(())
}
