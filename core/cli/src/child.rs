//! The command under the lock: one process group, watched until it ends.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, stderr, stdin, stdout};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid};
use quorlock::Guard;
use tokio::time::{Instant, sleep};

use crate::command::{not_started, under};
use crate::companion::Companion;
use crate::exit;
use crate::failure::Failure;
use crate::terminal::{Terminal, give};
use crate::unix;

/// How often a group without its leader is looked at.
pub(crate) const GROUP_POLL: Duration = Duration::from_millis(20);

/// How long killed processes may take to be gone.
const KILLED_WITHIN: Duration = Duration::from_millis(200);

/// A running command.
pub(crate) struct Child {
    /// Of the command, and of its group.
    pid: Pid,
    changes: unix::Signal,
}

/// What happened to the command, or to another process that is ours to wait for.
pub(crate) enum Change {
    /// The command ended with this code.
    Exited(u8),
    /// The command was ended by this signal.
    Killed(Signal),
    /// The command was stopped by this signal.
    Stopped(Signal),
    /// Another process ended, by a signal or not.
    Other(Pid, Option<Signal>),
}

/// What became of a group that was asked to end.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// Nothing of it is left, or it is being killed.
    Nothing,
    /// Processes of other users, which we may not signal.
    OfOthers,
}

impl Child {
    /// Starts `command`, which can find out what it holds.
    ///
    /// To be called on the main thread: where the system can do so, it ends the command with the
    /// thread that started it, so that it does not go on when nobody renews the lock.
    pub(crate) fn start(
        command: &[OsString],
        guard: &Guard,
        terminal: &mut Terminal,
        companion: Option<&Companion>,
    ) -> Result<Child, Failure> {
        // What the command has started comes to us when its own parent has ended, so that we know when it has, too.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        // Before there is a child, so that no change is missed.
        let changes = unix::signal(Signal::SIGCHLD).map_err(Failure::system)?;
        let mut command = under(guard, command)?;
        command.process_group(0);
        if let Some(companion) = companion {
            companion
                .watch_from_start(&mut command)
                .map_err(Failure::system)?;
        }
        if let Some(device) = terminal.for_a_new_group() {
            take_terminal(&mut command, device);
        }
        #[cfg(target_os = "linux")]
        end_with_us(&mut command);
        let child = command
            .spawn()
            .map_err(|error| not_started(&command, &error))?;
        let pid =
            i32::try_from(child.id()).map_err(|error| Failure::system(io::Error::other(error)))?;
        Ok(Child {
            pid: Pid::from_raw(pid),
            changes,
        })
    }

    /// Its process group, whose number is the command's own.
    pub(crate) fn group(&self) -> Pid {
        self.pid
    }

    /// Waits until it ends or stops. Dropping the future loses nothing.
    ///
    /// Waits for every other child as well: the first process of a container gets those whose parents have
    /// ended, and nobody else can take them off the list of processes.
    pub(crate) async fn changed(&mut self) -> Result<Change, Failure> {
        loop {
            let status = waitpid(None, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED));
            match status {
                Ok(WaitStatus::Exited(pid, code)) if pid == self.pid => {
                    return Ok(Change::Exited(u8::try_from(code & 0xff).unwrap_or(1)));
                }
                Ok(WaitStatus::Signaled(pid, signal, _)) if pid == self.pid => {
                    return Ok(Change::Killed(signal));
                }
                Ok(WaitStatus::Stopped(pid, signal)) if pid == self.pid => {
                    return Ok(Change::Stopped(signal));
                }
                Ok(WaitStatus::Exited(pid, _)) => return Ok(Change::Other(pid, None)),
                Ok(WaitStatus::Signaled(pid, signal, _)) => {
                    return Ok(Change::Other(pid, Some(signal)));
                }
                Ok(WaitStatus::StillAlive) => {
                    self.changes.recv().await;
                }
                // There may be more to hear of before the next change is signalled.
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(Failure::system(error.into())),
            }
        }
    }

    /// Waits for the end of a process that the command left to us, as [`Change::Other`] tells it.
    pub(crate) async fn other_ended(&mut self) -> (Pid, Option<Signal>) {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, _)) => return (pid, None),
                Ok(WaitStatus::Signaled(pid, signal, _)) => return (pid, Some(signal)),
                // None has ended, or none is left.
                _ => {
                    self.changes.recv().await;
                }
            }
        }
    }

    /// Sends a signal to all of the group; one that has ended needs none. False where the command itself
    /// cannot be reached.
    pub(crate) fn signal(&self, signal: Signal) -> bool {
        let _ = killpg(self.pid, signal);
        self.is_within_reach()
    }

    /// Whether we may signal the command: not after it became another user, as `sudo` does.
    pub(crate) fn is_within_reach(&self) -> bool {
        kill(self.pid, None) != Err(Errno::EPERM)
    }

    /// Whether the command has a handler for this signal, as far as the system tells.
    pub(crate) fn catches(&self, signal: Signal) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid));
        let status = status.unwrap_or_default();
        let caught = status
            .lines()
            .find_map(|line| line.strip_prefix("SigCgt:"))
            .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        caught.is_some_and(|mask| mask >> (signal as i32 - 1) & 1 == 1)
    }

    /// Its state in one letter, as `ps` shows it; `None` where the system does not tell.
    pub(crate) fn state(&self) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        stat.rsplit(") ").next()?.chars().next()
    }

    /// Asks all of the group to end, also what is stopped. False where the command itself cannot be reached.
    pub(crate) fn terminate(&self) -> bool {
        let is_reached = self.signal(Signal::SIGTERM);
        self.signal(Signal::SIGCONT);
        is_reached
    }

    /// Whether something of its group is left, where the command itself has ended.
    pub(crate) fn has_group(&self) -> bool {
        killpg(self.pid, None) != Err(Errno::ESRCH)
    }

    /// Waits for what the command, which has ended, left in its group, and kills it at `limit`.
    pub(crate) async fn clear_away(&self, limit: Instant) -> Rest {
        let gone_by = limit.max(Instant::now()) + KILLED_WITHIN;
        loop {
            match killpg(self.pid, None) {
                Ok(()) if Instant::now() < gone_by => {}
                Err(Errno::EPERM) => return Rest::OfOthers,
                Ok(()) | Err(_) => return Rest::Nothing,
            }
            if Instant::now() >= limit {
                self.signal(Signal::SIGKILL);
            }
            sleep(GROUP_POLL).await;
            wait_for_orphans();
        }
    }
}

/// Takes those off the list of processes that have ended and are ours to wait for.
fn wait_for_orphans() {
    while let Ok(WaitStatus::Exited(..) | WaitStatus::Signaled(..)) =
        waitpid(None, Some(WaitPidFlag::WNOHANG))
    {}
}

/// Lets the command have our standard streams: Node.js keeps them from the programs that it starts.
pub(crate) fn share_streams() {
    let (input, output, errors) = (stdin(), stdout(), stderr());
    for stream in [input.as_fd(), output.as_fd(), errors.as_fd()] {
        // It fails where the stream is closed, and then there is nothing to share.
        let _ = fcntl(stream, FcntlArg::F_SETFD(FdFlag::empty()));
    }
}

/// What a shell says of a program that a signal ended.
pub(crate) fn signalled(signal: Signal) -> u8 {
    u8::try_from(signal as i32).map_or(u8::MAX, |number| exit::SIGNALLED + number)
}

/// Has the command begin with the terminal: a program such as `top` gives up if it has to ask for it.
fn take_terminal(command: &mut Command, device: File) {
    let before_exec = move || {
        // Where it does not get it, it is as in the background.
        give(&device, getpid());
        Ok(())
    };
    // SAFETY: between fork and exec it makes a few system calls and allocates nothing.
    unsafe {
        command.pre_exec(before_exec);
    }
}

/// Has the kernel kill the command when the thread that starts it ends, however it ends.
#[cfg(target_os = "linux")]
pub(crate) fn end_with_us(command: &mut Command) {
    let parent = getpid();
    let before_exec = move || {
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
        // It may have gone before that.
        if nix::unistd::getppid() != parent {
            return Err(Errno::ESRCH.into());
        }
        Ok(())
    };
    // SAFETY: between fork and exec it makes two system calls and allocates nothing.
    unsafe {
        command.pre_exec(before_exec);
    }
}
