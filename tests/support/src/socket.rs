//! Closes sockets even if a child process has copies of their descriptors.
//!
//! Tests run in parallel threads, and many tests start processes. Between `fork` and `exec`, a child has a copy of
//! every descriptor of the test process. `close` has no effect on a socket until the last copy is closed, so a dropped
//! listener would still accept connections. The calls in this module act on the socket itself.

use std::io;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use nix::libc;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Shuts a connection or a listener down when it is dropped. Only Linux supports this for listeners.
#[derive(Debug)]
pub(crate) struct ShutdownOnDrop<S: AsRawFd>(pub(crate) S);

impl<S: AsRawFd> Drop for ShutdownOnDrop<S> {
    fn drop(&mut self) {
        // SAFETY: this value owns the descriptor, and the call takes no pointer. It fails harmlessly after a reset.
        unsafe { libc::shutdown(self.0.as_raw_fd(), libc::SHUT_RDWR) };
    }
}

/// Aborts a connection, so that the peer receives a TCP reset.
pub(crate) fn reset(stream: &TcpStream) {
    // On other systems than Linux, this sends the reset when the last descriptor is closed.
    let _ = stream.set_zero_linger();
    #[cfg(target_os = "linux")]
    {
        // Connecting to `AF_UNSPEC` sends the reset immediately. See connect(2).
        let address = libc::sockaddr {
            sa_family: libc::AF_UNSPEC as libc::sa_family_t,
            sa_data: [0; 14],
        };
        let length = size_of_val(&address) as libc::socklen_t;
        // SAFETY: `stream` keeps the descriptor open, and `address` is valid for `length` bytes.
        unsafe { libc::connect(stream.as_raw_fd(), &raw const address, length) };
    }
}

impl AsyncRead for ShutdownOnDrop<TcpStream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ShutdownOnDrop<TcpStream> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
