//! Delivers a Unix signal to an async task through a socket pair (the self-pipe technique).
//!
//! This replaces Tokio's `signal` feature. Cargo unifies features across the workspace, so enabling it here would also
//! enable it in the C library. Every Tokio runtime would then use process-wide signal sockets that survive `fork`. If a
//! daemon closed those descriptors and reused their numbers, the C library would read from the daemon's files.

use std::future::poll_fn;
use std::io;
use std::os::unix::net;
use std::task::{Context, Poll, ready};

use nix::sys::signal;
use signal_hook::SigId;
use signal_hook::low_level::{pipe, unregister};
use tokio::net::UnixStream;

/// Notifications of one signal. Deliveries between two polls are coalesced into one notification.
pub(crate) struct SignalStream {
    socket: UnixStream,
    registration: SigId,
}

/// Installs a handler that replaces the default action of `signal` for the rest of the process's life.
pub(crate) fn subscribe(signal: signal::Signal) -> io::Result<SignalStream> {
    let (reader, writer) = net::UnixStream::pair()?;
    reader.set_nonblocking(true)?;
    Ok(SignalStream {
        socket: UnixStream::from_std(reader)?,
        registration: pipe::register(signal as i32, writer)?,
    })
}

impl Drop for SignalStream {
    fn drop(&mut self) {
        // Closes the write end. `--resume` subscribes once for each command, and would run out of descriptors.
        unregister(self.registration);
    }
}

impl SignalStream {
    /// Polls for a delivery since the last notification. Yields `None` if the socket has failed.
    pub(crate) fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
        loop {
            if ready!(self.socket.poll_read_ready(context)).is_err() {
                return Poll::Ready(None);
            }
            let mut received = false;
            // Read until `WouldBlock`, which clears Tokio's readiness flag.
            while let Ok(1..) = self.socket.try_read(&mut [0; 64]) {
                received = true;
            }
            if received {
                return Poll::Ready(Some(()));
            }
        }
    }

    /// Waits for the next notification. Cancel safe.
    pub(crate) async fn recv(&mut self) -> Option<()> {
        poll_fn(|context| self.poll_recv(context)).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use nix::sys::signal::{Signal::SIGWINCH, raise};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn every_listener_is_notified_once_per_signal() {
        let mut listeners =
            [SIGWINCH, SIGWINCH].map(|signal| subscribe(signal).expect("a handler"));
        for _ in 0..3 {
            raise(SIGWINCH).expect("sent");
            for listener in &mut listeners {
                assert_eq!(listener.recv().await, Some(()));
            }
        }
        let more = timeout(Duration::from_millis(20), listeners[0].recv()).await;
        assert!(more.is_err(), "only three signals were sent");
    }
}
