//! Spawns the command of `quorlock run` in a Windows job object, and converts its exit status to an exit code.

use std::process::Command;

use tokio::task::{JoinHandle, spawn_blocking};
use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;

use crate::exit;
use crate::failure::Failure;
use crate::locked_command::spawn_failure;
use crate::os::job::Job;
use crate::os::signals::Signal;

/// A running command.
pub(crate) struct Child {
    pub(crate) job: Job,
    status: JoinHandle<std::io::Result<std::process::ExitStatus>>,
}

impl Child {
    /// Spawns `command` in a new job object.
    pub(crate) fn start(mut command: Command) -> Result<Child, Failure> {
        let (mut process, job) =
            Job::start(&mut command).map_err(|error| spawn_failure(&command, &error))?;
        Ok(Child {
            job,
            status: spawn_blocking(move || process.wait()),
        })
    }

    /// Waits for the command to exit and returns its exit code. Cancel safe.
    pub(crate) async fn wait(&mut self) -> Result<u8, Failure> {
        let status = (&mut self.status).await;
        let status = status.map_err(|error| Failure::system(error.into()))?;
        let code = status.map_err(Failure::system)?.code().unwrap_or(1);
        Ok(if code == STATUS_CONTROL_C_EXIT {
            exit_code_for(Signal::Interrupt)
        } else {
            // Do not truncate a larger code: 256 would become 0, which means success.
            u8::try_from(code).unwrap_or(1)
        })
    }
}

/// Does nothing. On Windows, `Command` passes the standard streams to the child explicitly.
pub(crate) fn inherit_standard_streams() {}

/// Returns the exit code that a Unix shell reports for `signal`: 128 plus the signal's number.
pub(crate) fn exit_code_for(signal: Signal) -> u8 {
    exit::SIGNALLED + signal as u8
}
