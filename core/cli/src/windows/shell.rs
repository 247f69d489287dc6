//! Runs `--password-command` with `cmd.exe` in a job object, so that it can be killed together with its children if it
//! hangs.

use std::io;
use std::os::windows::process::CommandExt;
use std::process::{Child, Command};

use crate::os::job::Job;

/// Builds a shell invocation that runs `command`.
pub(crate) fn shell(command: &str) -> Command {
    let mut shell = Command::new("cmd");
    // With `/S`, `cmd` removes only the outer quotes. `/D` skips the AutoRun commands in the registry.
    shell.raw_arg(format!("/D /S /C \"{command}\""));
    shell
}

/// The job object of a running shell.
pub(crate) struct Group(Job);

impl Group {
    /// Spawns `shell` in a new job object.
    pub(crate) fn start(shell: &mut Command) -> io::Result<(Child, Group)> {
        let (child, job) = Job::start(shell)?;
        Ok((child, Group(job)))
    }

    /// Kills the shell and its descendants.
    pub(crate) fn terminate(&self) {
        self.0.terminate();
    }

    /// Leaves the shell's background processes running.
    pub(crate) fn detach(self) {
        self.0.detach();
    }
}
