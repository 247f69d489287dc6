//! Sets up the terminal for a full-screen view on Unix, and restores it on exit and on Ctrl+Z.

use std::io::{self, stdin};
use std::time::Duration;

use nix::libc;
use nix::sys::signal::raise;
use nix::sys::termios::{
    LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr,
};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::frame::{ENTER, LEAVE, ScreenEvent, Size};
use crate::os::signals::{Signal, Signals};
use crate::output;

/// The keys that exit the view.
pub(crate) const EXIT_KEYS: &str = "q";

/// The keyboard is polled, because a non-blocking standard input would also affect the shell that shares it.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The terminal while it shows a full-screen view. Dropping this value restores the terminal.
pub(crate) struct Screen {
    signals: Signals,
    key_polls: Interval,
    /// The previous settings of standard input, if it is a terminal.
    saved: Option<Termios>,
}

impl Screen {
    /// Installs signal handlers, and switches to the alternate screen.
    pub(crate) fn open() -> io::Result<Screen> {
        let mut signals = Signals::listen()?;
        signals.listen_for_job_control()?;
        let mut key_polls = interval(KEY_POLL_INTERVAL);
        key_polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut screen = Screen {
            signals,
            key_polls,
            saved: None,
        };
        screen.enter();
        Ok(screen)
    }

    /// Returns the current size of the window.
    pub(crate) fn size(&self) -> Size {
        let mut size = libc::winsize {
            ws_row: 0,
            ws_col: 0,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        // SAFETY: TIOCGWINSZ writes one `winsize` to the pointer, and writes nothing if it fails.
        unsafe { libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &raw mut size) };
        Size::new(size.ws_col, size.ws_row)
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next_event(&mut self) -> ScreenEvent {
        loop {
            tokio::select! {
                signal = self.signals.next() => return self.on_signal(signal),
                _ = self.key_polls.tick() => {
                    if self.was_exit_key_pressed() {
                        return ScreenEvent::Exit(None);
                    }
                }
            }
        }
    }

    fn on_signal(&mut self, signal: Signal) -> ScreenEvent {
        match signal {
            Signal::SIGWINCH => {}
            // After SIGSTOP, the shell may have replaced the terminal's settings.
            Signal::SIGCONT => self.set_input_mode(),
            Signal::SIGTSTP => {
                self.leave();
                // Raising a valid signal cannot fail. The call returns when the shell resumes the process.
                let _ = raise(Signal::SIGSTOP);
                self.enter();
            }
            _ => return ScreenEvent::Exit(Some(signal)),
        }
        ScreenEvent::Redraw
    }

    fn was_exit_key_pressed(&self) -> bool {
        // A read could block if another program, such as a shell, has turned line editing back on.
        let is_unbuffered = |mode: Termios| {
            !mode.local_flags.contains(LocalFlags::ICANON)
                && mode.control_chars[SpecialCharacterIndices::VMIN as usize] == 0
        };
        let mut keys = [0; 64];
        tcgetattr(stdin()).is_ok_and(is_unbuffered)
            && nix::unistd::read(stdin(), &mut keys)
                .is_ok_and(|count| keys[..count].contains(&b'q'))
    }

    fn enter(&mut self) {
        self.saved = tcgetattr(stdin()).ok();
        self.set_input_mode();
        let _ = output::try_write(ENTER);
    }

    /// Turns off echo and line editing, and makes reads return immediately.
    fn set_input_mode(&self) {
        let Some(mut mode) = self.saved.clone() else {
            return;
        };
        mode.local_flags
            .remove(LocalFlags::ICANON | LocalFlags::ECHO);
        mode.control_chars[SpecialCharacterIndices::VMIN as usize] = 0;
        mode.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        let _ = tcsetattr(stdin(), SetArg::TCSANOW, &mode);
    }

    /// Restores the terminal. Errors are ignored, because the terminal may be closed.
    fn leave(&mut self) {
        let _ = output::try_write(LEAVE);
        if let Some(saved) = self.saved.take() {
            let _ = tcsetattr(stdin(), SetArg::TCSANOW, &saved);
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.leave();
    }
}
