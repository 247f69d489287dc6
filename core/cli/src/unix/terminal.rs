//! Moves the controlling terminal between quorlock's process group and the command's, as a shell does for its jobs.
//!
//! Only the foreground process group can read from the terminal and receives keys such as Ctrl+C. The command runs in a
//! separate group, so quorlock has to hand the terminal over.
//!
//! If standard input and output are both the terminal, the command starts in the foreground. In a pipeline, another
//! program such as `less` may need the terminal. The command then gets it only after the kernel has stopped the command
//! for accessing the terminal from the background (SIGTTIN or SIGTTOU).

use std::fs::File;
use std::io::{IsTerminal, stdin, stdout};

use nix::sys::signal::{SigSet, Signal, killpg, raise};
use nix::unistd::{Pid, getpgrp, getpid, tcgetpgrp, tcsetpgrp};

/// The controlling terminal, if any. Dropping this value returns the terminal to quorlock's process group.
pub(crate) struct Terminal {
    device: Option<File>,
    /// True while the terminal is handed over to the command's group.
    is_handed_over: bool,
}

impl Terminal {
    /// Opens `/dev/tty`. It is not an error if there is no controlling terminal.
    pub(crate) fn open() -> Terminal {
        Terminal {
            device: File::open("/dev/tty").ok(),
            is_handed_over: false,
        }
    }

    /// Makes `group` the foreground group. Returns false if there is no terminal or quorlock runs in the background.
    pub(crate) fn hand_to(&mut self, group: Pid) -> bool {
        let Some(device) = &self.device else {
            return false;
        };
        let owner = tcgetpgrp(device).ok();
        let may_hand_over = owner == Some(getpgrp()) || owner == Some(group);
        self.is_handed_over = may_hand_over && set_foreground(device, group);
        self.is_handed_over
    }

    /// Returns a handle with which a new child can move itself to the foreground, and records the handover. Returns
    /// `None` if quorlock runs in the background, or if its standard input or output is redirected.
    pub(crate) fn hand_to_new_child(&mut self) -> Option<File> {
        let is_interactive =
            stdin().is_terminal() && stdout().is_terminal() && self.is_foreground(getpgrp());
        let device = self.device.as_ref().filter(|_| is_interactive)?;
        let handle = device.try_clone().ok()?;
        self.is_handed_over = true;
        Some(handle)
    }

    /// Returns true if `group` is the foreground group.
    pub(crate) fn is_foreground(&self, group: Pid) -> bool {
        let owner = self.device.as_ref().and_then(|file| tcgetpgrp(file).ok());
        owner == Some(group)
    }

    /// Moves quorlock's group back to the foreground if the terminal was handed over.
    pub(crate) fn reclaim(&mut self) {
        if let (true, Some(device)) = (self.is_handed_over, &self.device) {
            self.is_handed_over = !set_foreground(device, getpgrp());
        }
    }

    /// Stops quorlock after Ctrl+Z has stopped the command's `group`. Returns when the shell resumes quorlock.
    pub(crate) fn suspend(&mut self, group: Pid) {
        if !self.is_handed_over {
            // The rest of quorlock's group received Ctrl+Z directly. Raising a valid signal cannot fail.
            let _ = raise(Signal::SIGSTOP);
            return;
        }
        self.reclaim();
        // Only the command received Ctrl+Z. Stop quorlock's whole group, which includes a calling script.
        let _ = killpg(getpgrp(), Signal::SIGSTOP);
        // This succeeds after `fg`, and does nothing after `bg`.
        self.hand_to(group);
    }

    /// Returns `signal` if it may have come from Ctrl+C or Ctrl+\ on this terminal.
    pub(crate) fn key_signal(&self, signal: Signal) -> Option<Signal> {
        let in_foreground = || self.is_handed_over || self.is_foreground(getpgrp());
        (is_key_signal(signal) && in_foreground()).then_some(signal)
    }

    /// Sends a Ctrl+C or Ctrl+\ that only the command received to quorlock's group, so that a calling script exits too.
    pub(crate) fn propagate_key(&mut self, signal: Signal) {
        if self.is_handed_over && is_key_signal(signal) && getpgrp() != getpid() {
            let _ = killpg(getpgrp(), signal);
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.reclaim();
    }
}

fn is_key_signal(signal: Signal) -> bool {
    matches!(signal, Signal::SIGINT | Signal::SIGQUIT)
}

/// Makes `group` the foreground group, and returns true on success. Blocks SIGTTOU during the call, because that
/// signal would stop a caller in the background.
pub(crate) fn set_foreground(device: &File, group: Pid) -> bool {
    let signals: SigSet = [Signal::SIGTTOU].into_iter().collect();
    let Ok(before) = signals.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK) else {
        return false;
    };
    let succeeded = tcsetpgrp(device, group).is_ok();
    // Restoring the previous mask cannot fail.
    let _ = before.thread_set_mask();
    succeeded
}
