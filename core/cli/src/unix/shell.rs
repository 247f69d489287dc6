//! Runs `--password-command` with `/bin/sh` in a separate process group, so that it can be terminated together with
//! its children if it hangs.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

#[cfg(target_os = "linux")]
use crate::os::child::kill_on_parent_exit;

/// Builds a shell invocation that runs `command`.
pub(crate) fn shell(command: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]);
    shell
}

/// The process group of a running shell.
pub(crate) struct Group(Pid);

impl Group {
    /// Spawns `shell` as the leader of a new process group.
    pub(crate) fn start(shell: &mut Command) -> io::Result<(Child, Group)> {
        #[cfg(target_os = "linux")]
        kill_on_parent_exit(shell);
        let child = shell.process_group(0).spawn()?;
        let pid = i32::try_from(child.id()).map_err(io::Error::other)?;
        Ok((child, Group(Pid::from_raw(pid))))
    }

    /// Sends SIGTERM to the group.
    pub(crate) fn terminate(&self) {
        // The group may already have exited.
        let _ = killpg(self.0, Signal::SIGTERM);
    }

    /// Leaves the shell's background processes running. This needs no action on Unix.
    pub(crate) fn detach(self) {}
}
