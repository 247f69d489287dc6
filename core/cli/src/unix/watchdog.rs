//! The watchdog: a small `/bin/sh` process that runs alongside the command of `quorlock run`. It has two purposes.
//!
//! 1. If quorlock is killed, the lock is no longer renewed, so the command must not continue. Linux's parent-death
//!    signal kills only the direct child. The watchdog sees its pipe close and kills the command's whole process group.
//! 2. It detects broadcast signals, which systemd sends to every process of a service. If a signal kills the watchdog,
//!    the command received that signal too, and `signal_forwarder` does not send it again.

use std::io::{self, Cursor, PipeReader, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, getpid};

/// Reads process group IDs until end of file, and then kills the last group. Each attempt to spawn writes one ID.
const SCRIPT: &str = r#"ulimit -c 0; read -r group || exit; while read -r next; do group=$next; done; kill -KILL "-$group""#;

/// A running watchdog. Dropping it kills the watchdog and leaves the command's group running.
pub(crate) struct Watchdog {
    /// The process ID, or `None` after the process has been reaped.
    pid: Option<Pid>,
    /// The write end of the watchdog's standard input. The kernel closes it when quorlock exits.
    writer: PipeWriter,
    /// Kept open, so that writing to the pipe after the shell has exited raises no `SIGPIPE`.
    _reader: PipeReader,
}

impl Watchdog {
    /// Spawns the watchdog. Returns `None` if that fails, as in a container without `/bin/sh`.
    ///
    /// A signal that misses the command must also miss the watchdog, or it would be mistaken for a broadcast. The
    /// watchdog therefore has a separate process group. It is a shell rather than a fork, so that `killall quorlock`
    /// and `start-stop-daemon` do not match it.
    pub(crate) fn start() -> Option<Watchdog> {
        let (reader, writer) = io::pipe().ok()?;
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", SCRIPT])
            .process_group(0)
            // Do not expose secrets in the environment, or prevent a file system from being unmounted.
            .env_clear()
            .current_dir("/")
            .stdin(reader.try_clone().ok()?)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = shell.spawn().ok()?;
        Some(Watchdog {
            pid: Some(Pid::from_raw(i32::try_from(child.id()).ok()?)),
            writer,
            _reader: reader,
        })
    }

    /// Sets the process group to kill when quorlock exits.
    pub(crate) fn set_group(&mut self, group: Pid) {
        // If the watchdog has already exited, the supervisor finds out through `waitpid`.
        let _ = writeln!(self.writer, "{group}");
    }

    /// Makes `command` report its process group to the shell before it executes. If quorlock reported the group, a kill
    /// right after the start would leave the command's children running without the lock.
    pub(crate) fn register_on_spawn(&self, command: &mut Command) -> io::Result<()> {
        let mut pipe = self.writer.try_clone()?;
        let before_exec = move || {
            let mut buffer = [0; 16];
            let mut line = Cursor::new(&mut buffer[..]);
            writeln!(line, "{}", getpid())?;
            let length = usize::try_from(line.position()).unwrap_or_default();
            pipe.write_all(&buffer[..length])
        };
        // SAFETY: the closure is async-signal-safe. It only calls `getpid` and `write`, and does not allocate.
        unsafe {
            command.pre_exec(before_exec);
        }
        Ok(())
    }

    /// Returns true if the watchdog has a pending signal or is a zombie. On a busy machine, its exit is reported late.
    /// Always returns false on systems without `/proc`.
    pub(crate) fn is_dying(&self) -> bool {
        let status = self.pid.map(|pid| format!("/proc/{pid}/status"));
        let status = status.and_then(|path| std::fs::read_to_string(path).ok());
        status.is_some_and(|status| {
            status.lines().any(|line| match line.split_once(':') {
                Some(("State", state)) => state.trim_start().starts_with(['Z', 'X']),
                Some(("SigPnd" | "ShdPnd", pending)) => pending.trim().contains(|bit| bit != '0'),
                _ => false,
            })
        })
    }

    /// Records that `pid` was reaped. Returns true if it was the watchdog.
    pub(crate) fn mark_reaped(&mut self, pid: Pid) -> bool {
        // Forget the ID, because the kernel can now reuse it.
        self.pid.take_if(|own| *own == pid).is_some()
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Kill the watchdog before the pipe closes. Otherwise it would kill the command's background processes.
        if let Some(pid) = self.pid.filter(|pid| kill(*pid, Signal::SIGKILL).is_ok()) {
            let _ = waitpid(pid, None);
        }
    }
}

/// Returns true if `pid` is in quorlock's cgroups, so that a broadcast to the service reaches it too. A login such as
/// `su -` can move the command to another cgroup.
pub(crate) fn shares_our_cgroups(pid: Pid) -> bool {
    let cgroups = |pid: &str| std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
    let ours = cgroups("self").unwrap_or_default();
    let theirs = cgroups(&pid.to_string()).unwrap_or_default();
    // An exiting process is listed in the root cgroup, or not at all. Assume that it was in quorlock's cgroups.
    let mut non_root = theirs.lines().filter(|line| !line.ends_with(":/"));
    non_root.all(|line| ours.lines().any(|own| own == line))
}
