//! Receives Windows console events through the same interface as Unix signals.
//!
//! The console sends each event to all of its processes, so quorlock never forwards an event. It handles them in order
//! to release the lock before it exits.

use std::fmt::{self, Display, Formatter};
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

/// A console event. The value is the number of the corresponding signal, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The console window was closed.
    Close = 1,
    /// Ctrl+C.
    Interrupt = 2,
    /// Ctrl+Break.
    Break = 21,
}

impl Display for Signal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Signal::Close => "the console was closed",
            Signal::Interrupt => "Ctrl+C",
            Signal::Break => "Ctrl+Break",
        })
    }
}

/// A stream of the console events that quorlock receives.
pub(crate) struct Signals {
    interrupts: CtrlC,
    breaks: CtrlBreak,
    closes: CtrlClose,
}

impl Signals {
    /// Installs handlers that replace the default action, which is to exit immediately.
    pub(crate) fn listen() -> io::Result<Signals> {
        Ok(Signals {
            interrupts: ctrl_c()?,
            breaks: ctrl_break()?,
            closes: ctrl_close()?,
        })
    }

    /// Waits for the next event. Every console event requests termination. Cancel safe.
    pub(crate) async fn next_terminating(&mut self) -> Signal {
        poll_fn(|context| {
            if let Poll::Ready(Some(())) = self.interrupts.poll_recv(context) {
                return Poll::Ready(Signal::Interrupt);
            }
            if let Poll::Ready(Some(())) = self.breaks.poll_recv(context) {
                return Poll::Ready(Signal::Break);
            }
            if let Poll::Ready(Some(())) = self.closes.poll_recv(context) {
                return Poll::Ready(Signal::Close);
            }
            Poll::Pending
        })
        .await
    }
}

/// Does nothing. Windows chains console handlers, so the interpreter's handlers do not interfere.
pub(crate) fn reset_handlers() {}

/// Does nothing. On Windows, the caller sees only the exit code.
pub(crate) fn reraise(_: Signal) {}
