//! One descriptor that becomes readable when any of the engine's sockets receives data, for event loops on Linux.
//!
//! It is a second epoll instance, because Tokio does not expose its own. Sockets leave it when they are closed.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

/// Never closed: after a fork, the program may have closed the inherited descriptor and reused its number.
static SOCKETS: ArcSwapOption<&'static Epoll> = ArcSwapOption::const_empty();

/// Creates the descriptor for a new runtime. If that fails, there is none, and the engine thread reads all replies.
pub(crate) fn open_readiness() {
    let sockets = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).ok();
    SOCKETS.store(sockets.map(|sockets| Arc::new(&*Box::leak(Box::new(sockets)))));
}

/// Adds `socket` to the descriptor, if there is one. If that fails, the engine thread reads the socket's replies after
/// a delay of at most two milliseconds.
pub(crate) fn report_readiness_of(socket: &impl AsFd) {
    if let Some(sockets) = &*SOCKETS.load() {
        // Edge-triggered, so that a socket which the engine does not read cannot keep an event loop spinning.
        let _ = sockets.add(
            socket,
            EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLET, 0),
        );
    }
}

/// Returns the descriptor, if there is one.
pub(crate) fn readiness_descriptor() -> Option<BorrowedFd<'static>> {
    let sockets: &'static Epoll = **SOCKETS.load().as_ref()?;
    Some(sockets.0.as_fd())
}

/// Makes the descriptor unreadable until more data arrives. Read the sockets afterwards.
pub(crate) fn clear_readiness() {
    if let Some(sockets) = &*SOCKETS.load() {
        let _ = sockets.wait(&mut [EpollEvent::empty(); 32], EpollTimeout::ZERO);
    }
}
