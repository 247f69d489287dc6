//! A file descriptor that wakes an event loop: an eventfd on Linux, and a socket pair on other Unix systems.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
#[cfg(not(target_os = "linux"))]
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
#[cfg(target_os = "linux")]
use nix::sys::eventfd::{EfdFlags, EventFd};

/// A wake-up signal that an event loop can poll.
pub(crate) struct Wake {
    #[cfg(target_os = "linux")]
    event: EventFd,
    #[cfg(not(target_os = "linux"))]
    pair: (UnixStream, UnixStream),
}

#[cfg(target_os = "linux")]
impl Wake {
    pub(crate) fn new() -> io::Result<Self> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        Ok(Wake {
            event: EventFd::from_flags(flags)?,
        })
    }

    /// Makes the descriptor readable. The write only fails if the counter is full, and it is then readable anyway.
    pub(crate) fn up(&self) {
        let _ = self.event.write(1);
    }

    /// Clears the signal.
    pub(crate) fn settle(&self) {
        let _ = self.event.read();
    }
}

#[cfg(not(target_os = "linux"))]
impl Wake {
    pub(crate) fn new() -> io::Result<Self> {
        let pair = UnixStream::pair()?;
        pair.0.set_nonblocking(true)?;
        pair.1.set_nonblocking(true)?;
        Ok(Wake { pair })
    }

    /// Makes the descriptor readable. The write only fails if the buffer is full, and it is then readable anyway.
    pub(crate) fn up(&self) {
        let _ = io::Write::write(&mut &self.pair.1, &[1]);
    }

    /// Clears the signal.
    pub(crate) fn settle(&self) {
        let mut bytes = [0; 64];
        while io::Read::read(&mut &self.pair.0, &mut bytes).is_ok_and(|read| read == bytes.len()) {}
    }
}

impl Wake {
    /// Returns the descriptor for an event loop to watch.
    pub(crate) fn fileno(&self) -> RawFd {
        self.read_end().as_raw_fd()
    }

    /// Blocks until the descriptor is readable, for at most `limit`.
    pub(crate) fn wait(&self, limit: Duration) {
        let timeout = PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX);
        // The caller checks the queue again, even after an interruption.
        let _ = poll(
            &mut [PollFd::new(self.read_end(), PollFlags::POLLIN)],
            timeout,
        );
    }

    #[cfg(target_os = "linux")]
    fn read_end(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }

    #[cfg(not(target_os = "linux"))]
    fn read_end(&self) -> BorrowedFd<'_> {
        self.pair.0.as_fd()
    }
}
