//! A shell beside the command, which sees and does what quorlock itself cannot.
//!
//! A signal to all processes of a service ends it, and so tells that the command got that signal as well.
//! And where quorlock is killed, it ends the whole group of the command, of which the kernel ends only the
//! first process: nobody renews the lock any more.

use std::io::{self, Cursor, PipeReader, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, getpid};

/// Reads the number of the group, waits until quorlock's end of the pipe is closed, and then kills that group.
const SCRIPT: &str = r#"ulimit -c 0; read -r group || exit; read -r _; kill -KILL "-$group""#;

/// The running shell; ended with this value.
pub(crate) struct Companion {
    /// Until it has ended.
    pid: Option<Pid>,
    until_we_end: PipeWriter,
    /// Kept open, so that writing to the pipe after the shell has exited raises no `SIGPIPE`.
    _reader: PipeReader,
}

impl Companion {
    /// Starts it. `None` where there is no shell, as in the smallest containers.
    ///
    /// It has a group of its own, which neither the terminal nor those who signal our group or the
    /// command's reach. It is not called quorlock, and is no copy of our program, so that `killall` and
    /// `start-stop-daemon`, which do not reach the command, do not reach it either.
    pub(crate) fn start() -> Option<Companion> {
        let (reader, writer) = io::pipe().ok()?;
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", SCRIPT])
            .process_group(0)
            // It needs no secrets, and keeps no file system busy.
            .env_clear()
            .current_dir("/")
            .stdin(reader.try_clone().ok()?)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = shell.spawn().ok()?;
        Some(Companion {
            pid: Some(Pid::from_raw(i32::try_from(child.id()).ok()?)),
            until_we_end: writer,
            _reader: reader,
        })
    }

    /// From now on `group` ends with us.
    pub(crate) fn watch_over(&mut self, group: Pid) {
        // It may have ended already, which its status will tell.
        let _ = writeln!(self.until_we_end, "{group}");
    }

    /// Makes `command` report its process group to the shell before it executes. If quorlock reported the group, a kill
    /// right after the start would leave the command's children running without the lock.
    pub(crate) fn watch_from_start(&self, command: &mut Command) -> io::Result<()> {
        let mut pipe = self.until_we_end.try_clone()?;
        let before_exec = move || {
            let mut buffer = [0; 16];
            let mut line = Cursor::new(&mut buffer[..]);
            writeln!(line, "{}", getpid())?;
            let length = usize::try_from(line.position()).unwrap_or_default();
            pipe.write_all(&buffer[..length])
        };
        // SAFETY: between fork and exec it makes two system calls and allocates nothing.
        unsafe {
            command.pre_exec(before_exec);
        }
        Ok(())
    }

    /// Whether a signal is about to end it: on a busy machine that takes its time.
    pub(crate) fn is_ending(&self) -> bool {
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

    /// Takes note that `pid` has ended and was waited for; true where that was this one.
    pub(crate) fn has_ended(&mut self, pid: Pid) -> bool {
        // Its number may be another process's from now on.
        self.pid.take_if(|own| *own == pid).is_some()
    }
}

impl Drop for Companion {
    fn drop(&mut self) {
        // Before the pipe is closed: what the command has left in the background goes on.
        if let Some(pid) = self.pid.filter(|pid| kill(*pid, Signal::SIGKILL).is_ok()) {
            let _ = waitpid(pid, None);
        }
    }
}

/// Whether whoever signals all processes of our service reaches `pid` too. A login, as by `su -`, may move
/// it to a service of its own.
pub(crate) fn is_of_our_service(pid: Pid) -> bool {
    let services = |pid: &str| std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
    let ours = services("self").unwrap_or_default();
    let theirs = services(&pid.to_string()).unwrap_or_default();
    // One that has ended was there when the signal came; while it ends, it is shown at the root.
    let mut elsewhere = theirs.lines().filter(|line| !line.ends_with(":/"));
    elsewhere.all(|line| ours.lines().any(|own| own == line))
}
