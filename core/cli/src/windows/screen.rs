//! Sets up the console for a full-screen view on Windows, and restores it on exit.

use std::io::{self, stdout};
use std::os::windows::io::AsRawHandle;
use std::time::Duration;

use windows_sys::Win32::System::Console::{
    CONSOLE_MODE, CONSOLE_SCREEN_BUFFER_INFO, ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode,
    GetConsoleScreenBufferInfo, SetConsoleMode,
};

use crate::frame::{ENTER, LEAVE, ScreenEvent, Size};
use crate::os::signals::Signals;
use crate::output;

/// The keys that exit the view.
pub(crate) const EXIT_KEYS: &str = "Ctrl+C";

/// The size is polled, because Windows has no signal for a resized window.
const SIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The console while it shows a full-screen view. Dropping this value restores the console.
pub(crate) struct Screen {
    signals: Signals,
    /// The previous mode of standard output, if it is a console.
    saved: Option<CONSOLE_MODE>,
}

impl Screen {
    /// Installs handlers for console events, and switches to the alternate screen.
    pub(crate) fn open() -> io::Result<Screen> {
        let signals = Signals::listen()?;
        let mut mode = 0;
        // SAFETY: the call writes one mode to the pointer, and fails if the handle is not a console.
        let is_console = unsafe { GetConsoleMode(stdout().as_raw_handle(), &raw mut mode) } != 0;
        let saved = is_console.then_some(mode);
        if is_console {
            set_mode(mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
        }
        let _ = output::try_write(ENTER);
        Ok(Screen { signals, saved })
    }

    /// Returns the current size of the window.
    pub(crate) fn size(&self) -> Size {
        let mut info = CONSOLE_SCREEN_BUFFER_INFO::default();
        // SAFETY: the call writes one struct to the pointer, and fails if the handle is not a console.
        if unsafe { GetConsoleScreenBufferInfo(stdout().as_raw_handle(), &raw mut info) } == 0 {
            return Size::new(0, 0);
        }
        let window = info.srWindow;
        Size::new(
            window.Right.abs_diff(window.Left) + 1,
            window.Bottom.abs_diff(window.Top) + 1,
        )
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next_event(&mut self) -> ScreenEvent {
        let size = self.size();
        while self.size() == size {
            tokio::select! {
                signal = self.signals.next_terminating() => return ScreenEvent::Exit(Some(signal)),
                () = tokio::time::sleep(SIZE_POLL_INTERVAL) => {}
            }
        }
        ScreenEvent::Redraw
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = output::try_write(LEAVE);
        if let Some(mode) = self.saved {
            set_mode(mode);
        }
    }
}

fn set_mode(mode: CONSOLE_MODE) {
    // SAFETY: the call takes no pointers to memory, and fails if the handle is not a console.
    unsafe { SetConsoleMode(stdout().as_raw_handle(), mode) };
}
