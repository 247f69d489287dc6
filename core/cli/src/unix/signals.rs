//! Receives the Unix signals that quorlock handles, and restores their default actions when needed.
//!
//! While quorlock waits for a lock, these signals cancel the wait. While the command runs, `supervisor` forwards them.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use nix::libc;
pub(crate) use nix::sys::signal::Signal;
use nix::sys::signal::{SigHandler, SigSet, raise, signal};

use crate::os::signal_stream::{self, SignalStream};

/// The signals that users and service managers send to terminate or control a program.
const FORWARDED: [Signal; 8] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
    Signal::SIGWINCH,
];

/// A stream of the signals that quorlock receives.
pub(crate) struct Signals {
    streams: Vec<(Signal, SignalStream)>,
}

impl Signals {
    /// Installs handlers for the forwarded signals. A signal that was ignored at startup stays ignored, and the command
    /// inherits that setting. `nohup` depends on this.
    pub(crate) fn listen() -> io::Result<Signals> {
        let mut signals = Signals {
            streams: Vec::new(),
        };
        for signal in FORWARDED {
            if !is_ignored(signal)? {
                signals.add(signal)?;
            }
        }
        Ok(signals)
    }

    /// Also handles SIGTSTP (Ctrl+Z) and SIGCONT (`fg`). Until there is a command to stop, their default actions apply.
    pub(crate) fn listen_for_job_control(&mut self) -> io::Result<()> {
        // `--resume` runs several commands.
        if self
            .streams
            .iter()
            .any(|(signal, _)| *signal == Signal::SIGCONT)
        {
            return Ok(());
        }
        self.add(Signal::SIGCONT)?;
        if is_ignored(Signal::SIGTSTP)? {
            return Ok(());
        }
        self.add(Signal::SIGTSTP)
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for the next signal whose default action is termination. Discards other signals.
    pub(crate) async fn next_terminating(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if !matches!(signal, Signal::SIGWINCH | Signal::SIGCONT | Signal::SIGTSTP) {
                return signal;
            }
        }
    }

    fn add(&mut self, signal: Signal) -> io::Result<()> {
        let stream = signal_stream::subscribe(signal)?;
        self.streams.push((signal, stream));
        Ok(())
    }
}

/// Removes the signal handlers of an embedding Python or Node.js interpreter. Also resets SIGXFSZ, which the
/// interpreters ignore and the command would otherwise ignore too.
pub(crate) fn reset_handlers() {
    for signal in FORWARDED {
        if is_ignored(signal).is_ok_and(|is_ignored| !is_ignored) {
            set_default(signal);
        }
    }
    set_default(Signal::SIGXFSZ);
}

fn set_default(target: Signal) -> bool {
    // SAFETY: `SigDfl` installs no handler, so no code runs in a signal context.
    unsafe { signal(target, SigHandler::SigDfl) }.is_ok()
}

/// Returns true for the signals that conventionally request termination.
pub(crate) fn requests_termination(signal: Signal) -> bool {
    matches!(
        signal,
        Signal::SIGHUP | Signal::SIGINT | Signal::SIGQUIT | Signal::SIGTERM
    )
}

/// Terminates quorlock with the signal of a terminal key. Returns if the signal has no effect, as for PID 1.
///
/// bash aborts a script on Ctrl+C only if the foreground program died from SIGINT. Exit code 130 is not enough.
pub(crate) fn reraise(signal: Signal) {
    // For SIGQUIT, do not overwrite the command's core dump with a dump of quorlock.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_dumpable(false);
    if set_default(signal) && SigSet::from(signal).thread_unblock().is_ok() {
        let _ = raise(signal);
    }
}

fn is_ignored(signal: Signal) -> io::Result<bool> {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::uninit();
    // SAFETY: with a null new action, `sigaction` only writes the current action to `action`.
    let status =
        unsafe { libc::sigaction(signal as libc::c_int, std::ptr::null(), action.as_mut_ptr()) };
    if status != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so `action` is initialized.
    Ok(unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN)
}
