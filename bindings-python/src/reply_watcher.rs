//! Lets an event loop read the replies to its calls, which saves waking the engine's thread. Linux only.
//!
//! The loop watches one epoll descriptor. It always contains the outbox's descriptor, and it also contains the engine's
//! sockets while the engine lends its runtime (see `quorlock::turns`). So the loop's own registration never changes.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use quorlock::turns;

/// The descriptor that one event loop watches. Do not use it in a forked child, which shares it with its parent.
pub(crate) struct ReplyWatcher {
    epoll: Epoll,
    /// The engine's descriptor, while it is part of `epoll`.
    sockets: Mutex<Option<BorrowedFd<'static>>>,
}

impl ReplyWatcher {
    /// Creates a watcher that is readable whenever `outbox` is.
    pub(crate) fn new(outbox: BorrowedFd<'_>) -> io::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(outbox, EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
        Ok(ReplyWatcher {
            epoll,
            sockets: Mutex::new(None),
        })
    }

    pub(crate) fn fileno(&self) -> RawFd {
        self.epoll.0.as_raw_fd()
    }

    /// Watches for the replies to the call that the loop has just started, if the engine wants that. If that fails, the
    /// engine's thread takes over after at most two milliseconds.
    pub(crate) fn watch(&self) {
        let Some(descriptor) = turns::offer() else {
            return;
        };
        let mut sockets = self.sockets();
        if sockets.is_none()
            && self
                .epoll
                .add(descriptor, EpollEvent::new(EpollFlags::EPOLLIN, 0))
                .is_ok()
        {
            *sockets = Some(descriptor);
        }
    }

    /// Reads the replies that have arrived, or stops watching for them if the engine's thread has taken over.
    pub(crate) fn read_replies(&self) {
        let mut sockets = self.sockets();
        if let Some(descriptor) = sockets.take_if(|_| !turns::run_ready_tasks()) {
            // This cannot fail, because the descriptor was added and is open.
            let _ = self.epoll.delete(descriptor);
        }
    }

    fn sockets(&self) -> MutexGuard<'_, Option<BorrowedFd<'static>>> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
