//! Splits a byte stream into complete RESP commands or replies.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::Reply;

/// A socket, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One side of a connection.
pub(super) struct Frames {
    stream: Box<dyn Stream>,
    unread: Vec<u8>,
}

impl Frames {
    pub(super) fn new(stream: impl Stream + 'static) -> Frames {
        Frames {
            stream: Box::new(stream),
            unread: Vec::new(),
        }
    }

    /// Returns the next value, both raw and parsed. This method is cancellation safe.
    pub(super) async fn next(&mut self) -> io::Result<(Vec<u8>, Reply)> {
        loop {
            let mut rest = self.unread.as_slice();
            match Reply::read(&mut rest) {
                Ok(reply) => {
                    let length = self.unread.len() - rest.len();
                    return Ok((self.unread.drain(..length).collect(), reply));
                }
                // The value is incomplete, so read more bytes.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(error) => return Err(error),
            }
            self.unread.reserve(16 * 1024);
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }
}
