//! Spawns, signals and reaps the command of `quorlock run` on Unix. `supervisor` decides when to do so.
//!
//! The command leads a new process group, so that signals also reach the processes that it starts. This module calls
//! `waitpid` for any child, because it must also see stops, the watchdog's exit, and orphans that quorlock inherits as
//! a subreaper or as PID 1.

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
use tokio::time::{Instant, sleep};

use crate::exit;
use crate::failure::Failure;
use crate::locked_command::spawn_failure;
use crate::os::shell::shell;
use crate::os::signal_stream::{self, SignalStream};
use crate::os::terminal::{Terminal, set_foreground};
use crate::os::watchdog::Watchdog;

/// The interval for polling whether a process group still exists after its leader has exited.
pub(crate) const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum time to wait for processes to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_millis(200);

/// A running command.
pub(crate) struct Child {
    /// The command's process ID, which is also its process group ID.
    pid: Pid,
    sigchld: SignalStream,
}

/// A state change of a child process, as reported by `waitpid`.
pub(crate) enum Change {
    /// The command exited with this code.
    Exited(u8),
    /// The command was killed by this signal.
    Killed(Signal),
    /// The command was stopped by this signal.
    Stopped(Signal),
    /// Another child exited. The second field is the signal that killed it, if any.
    Other(Pid, Option<Signal>),
}

/// The processes that remain after the group was terminated.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Survivors {
    /// All processes have exited or have been sent SIGKILL.
    Nothing,
    /// Processes of other users remain, which quorlock has no permission to signal.
    OtherUsers,
}

impl Child {
    /// Spawns `command` in a new process group.
    ///
    /// Call this on the main thread. Linux kills the command when the spawning thread exits, so that the command cannot
    /// continue after renewal has stopped.
    pub(crate) fn start(
        mut command: Command,
        terminal: &mut Terminal,
        watchdog: Option<&Watchdog>,
    ) -> Result<Child, Failure> {
        // Inherit orphaned descendants in order to reap them. A zombie would keep the process group in existence.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        // Subscribe before spawning, so that no SIGCHLD is missed.
        let sigchld = signal_stream::subscribe(Signal::SIGCHLD).map_err(Failure::system)?;
        configure(&mut command, terminal, watchdog)?;
        let child = match command.spawn() {
            // glibc runs a script without `#!` with the shell, but musl returns this error.
            Err(error) if error.raw_os_error() == Some(Errno::ENOEXEC as i32) => {
                // The failed child may have moved itself to the foreground.
                terminal.reclaim();
                let mut shell = through_shell(&command);
                configure(&mut shell, terminal, watchdog)?;
                shell.spawn().or(Err(error))
            }
            result => result,
        };
        let child = child.map_err(|error| spawn_failure(&command, &error))?;
        let pid =
            i32::try_from(child.id()).map_err(|error| Failure::system(io::Error::other(error)))?;
        Ok(Child {
            pid: Pid::from_raw(pid),
            sigchld,
        })
    }

    /// Returns the ID of the command's process group.
    pub(crate) fn group(&self) -> Pid {
        self.pid
    }

    /// Waits until the command stops or any child exits. Cancel safe.
    ///
    /// Reaps other children too. As PID 1 of a container, quorlock is the only process that can reap orphans.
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
                    self.sigchld.recv().await;
                }
                // Call `waitpid` again, because one SIGCHLD can represent several changes.
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(Failure::system(error.into())),
            }
        }
    }

    /// Reaps the next child after the command has exited. Returns the same values as [`Change::Other`].
    pub(crate) async fn reap_next(&mut self) -> (Pid, Option<Signal>) {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, _)) => return (pid, None),
                Ok(WaitStatus::Signaled(pid, signal, _)) => return (pid, Some(signal)),
                // No child has exited yet, or there are no children.
                _ => {
                    self.sigchld.recv().await;
                }
            }
        }
    }

    /// Sends `signal` to the process group, if it still exists. Returns false if permission to signal the command is
    /// denied.
    pub(crate) fn signal(&self, signal: Signal) -> bool {
        let _ = killpg(self.pid, signal);
        self.may_signal()
    }

    /// Returns false if permission to signal the command is denied, as after `sudo` has switched users.
    pub(crate) fn may_signal(&self) -> bool {
        kill(self.pid, None) != Err(Errno::EPERM)
    }

    /// Returns true if the command has a handler for `signal`. Always returns false on systems without `/proc`.
    pub(crate) fn catches(&self, signal: Signal) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid));
        let status = status.unwrap_or_default();
        let caught = status
            .lines()
            .find_map(|line| line.strip_prefix("SigCgt:"))
            .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        caught.is_some_and(|mask| mask >> (signal as i32 - 1) & 1 == 1)
    }

    /// Returns the command's state letter as shown by `ps`, or `None` on systems without `/proc`.
    pub(crate) fn state(&self) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        stat.rsplit(") ").next()?.chars().next()
    }

    /// Sends SIGTERM to the group, and SIGCONT so that stopped processes handle it. Returns false if permission to
    /// signal the command is denied.
    pub(crate) fn terminate(&self) -> bool {
        let is_permitted = self.signal(Signal::SIGTERM);
        self.signal(Signal::SIGCONT);
        is_permitted
    }

    /// Returns true if any process remains in the group.
    pub(crate) fn group_exists(&self) -> bool {
        killpg(self.pid, None) != Err(Errno::ESRCH)
    }

    /// Waits for the rest of the group after the command has exited. Sends SIGKILL at `limit`.
    pub(crate) async fn drain_group(&self, limit: Instant) -> Survivors {
        let give_up_at = limit.max(Instant::now()) + KILL_TIMEOUT;
        loop {
            match killpg(self.pid, None) {
                Ok(()) if Instant::now() < give_up_at => {}
                Err(Errno::EPERM) => return Survivors::OtherUsers,
                Ok(()) | Err(_) => return Survivors::Nothing,
            }
            if Instant::now() >= limit {
                self.signal(Signal::SIGKILL);
            }
            sleep(GROUP_POLL_INTERVAL).await;
            reap_orphans();
        }
    }
}

/// Makes `command` lead a new process group, take over the terminal, and exit if quorlock is killed.
fn configure(
    command: &mut Command,
    terminal: &mut Terminal,
    watchdog: Option<&Watchdog>,
) -> Result<(), Failure> {
    command.process_group(0);
    if let Some(watchdog) = watchdog {
        watchdog
            .register_on_spawn(command)
            .map_err(Failure::system)?;
    }
    if let Some(device) = terminal.hand_to_new_child() {
        start_in_foreground(command, device);
    }
    #[cfg(target_os = "linux")]
    kill_on_parent_exit(command);
    Ok(())
}

/// Returns a shell invocation with the program, arguments and environment of `command`. The shell searches `PATH`, and
/// runs a file of unknown format as a script in the same process.
fn through_shell(command: &Command) -> Command {
    let mut shell = shell(r#"exec "$0" "$@""#);
    shell.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell
}

/// Reaps all children that have exited, without blocking.
fn reap_orphans() {
    while let Ok(WaitStatus::Exited(..) | WaitStatus::Signaled(..)) =
        waitpid(None, Some(WaitPidFlag::WNOHANG))
    {}
}

/// Clears close-on-exec on the standard streams, so that the command inherits them. Node.js sets that flag at startup.
pub(crate) fn inherit_standard_streams() {
    let (input, output, errors) = (stdin(), stdout(), stderr());
    for stream in [input.as_fd(), output.as_fd(), errors.as_fd()] {
        // This fails only if the stream is closed.
        let _ = fcntl(stream, FcntlArg::F_SETFD(FdFlag::empty()));
    }
}

/// Returns the exit code that a shell reports for a process killed by `signal`: 128 plus the signal's number.
pub(crate) fn exit_code_for(signal: Signal) -> u8 {
    u8::try_from(signal as i32).map_or(u8::MAX, |number| exit::SIGNALLED + number)
}

/// Makes the command the terminal's foreground group before `exec`. Programs such as `top` fail in the background.
fn start_in_foreground(command: &mut Command, device: File) {
    let before_exec = move || {
        // On failure, the command starts in the background.
        set_foreground(&device, getpid());
        Ok(())
    };
    // SAFETY: the closure only makes async-signal-safe system calls, and does not allocate.
    unsafe {
        command.pre_exec(before_exec);
    }
}

/// Makes the kernel send SIGKILL to the command when the spawning thread exits for any reason.
#[cfg(target_os = "linux")]
pub(crate) fn kill_on_parent_exit(command: &mut Command) {
    let parent = getpid();
    let before_exec = move || {
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
        // The parent may have exited before the `prctl` call.
        if nix::unistd::getppid() != parent {
            return Err(Errno::ESRCH.into());
        }
        Ok(())
    };
    // SAFETY: the closure only calls `prctl` and `getppid`, and does not allocate.
    unsafe {
        command.pre_exec(before_exec);
    }
}
