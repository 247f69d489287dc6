//! The ways in which the mock server can respond to a command.

use std::io::{self, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

/// The mock server's response to one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send these bytes, which need not be valid RESP.
    Send(Vec<u8>),
    /// Send these bytes after a delay. Later commands on the connection wait.
    SendAfter(Duration, Vec<u8>),
    /// Send these bytes and close.
    SendAndClose(Vec<u8>),
    /// Send these bytes repeatedly until the client disconnects.
    SendForever(Vec<u8>),
    /// Close the connection without a reply.
    Close,
    /// Send no reply, and keep the connection open.
    Nothing,
}

impl Action {
    /// [`Action::Send`]
    pub fn send(bytes: impl Into<Vec<u8>>) -> Action {
        Action::Send(bytes.into())
    }

    /// [`Action::SendAndClose`]
    pub fn send_and_close(bytes: impl Into<Vec<u8>>) -> Action {
        Action::SendAndClose(bytes.into())
    }

    /// Performs the action, and returns whether the connection stays open.
    pub(super) fn perform(self, mut stream: &TcpStream) -> io::Result<bool> {
        match self {
            Action::Send(bytes) => stream.write_all(&bytes).map(|()| true),
            Action::SendAfter(time, bytes) => {
                thread::sleep(time);
                stream.write_all(&bytes).map(|()| true)
            }
            Action::SendAndClose(bytes) => stream.write_all(&bytes).map(|()| false),
            Action::SendForever(bytes) => {
                assert!(!bytes.is_empty(), "SendForever needs at least one byte");
                loop {
                    stream.write_all(&bytes)?;
                }
            }
            Action::Close => Ok(false),
            Action::Nothing => Ok(true),
        }
    }
}

impl From<Vec<u8>> for Action {
    fn from(bytes: Vec<u8>) -> Action {
        Action::Send(bytes)
    }
}

impl From<&str> for Action {
    fn from(text: &str) -> Action {
        Action::send(text)
    }
}
