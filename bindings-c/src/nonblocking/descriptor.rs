//! The file descriptor that an event loop polls to learn that a completion queue has results.

use std::fs::File;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;

/// A descriptor that is readable between `set` and `clear`.
///
/// It uses datagram sockets because writing to one never raises `SIGPIPE`.
pub(super) struct Descriptor {
    reader: Socket,
    writer: Socket,
}

impl Descriptor {
    pub(super) fn new() -> io::Result<Self> {
        let (reader, writer) = UnixDatagram::pair()?;
        Ok(Descriptor {
            reader: Socket::new(reader)?,
            writer: Socket::new(writer)?,
        })
    }

    /// Returns the descriptor to poll, or an error message if the program has closed either socket.
    pub(super) fn number(&self) -> Result<i32, &'static str> {
        match (self.reader.file(), self.writer.file()) {
            (Some(reader), Some(_)) => Ok(reader.as_raw_fd()),
            _ => Err("the program closed the queue's descriptor. Create a new queue"),
        }
    }

    pub(super) fn set(&self) {
        if let Some(mut writer) = self.writer.file() {
            // This fails only if the descriptor is already readable or was closed.
            let _ = writer.write(&[1]);
        }
    }

    pub(super) fn clear(&self) {
        if let Some(mut reader) = self.reader.file() {
            while reader.read(&mut [0]).is_ok_and(|count| count > 0) {}
        }
    }
}

/// A socket that detects whether the program has closed its descriptor, for example with
/// `closefrom(3)`. After that it never uses or closes the number, which may now refer to one of the
/// program's files.
struct Socket {
    file: ManuallyDrop<File>,
    /// The socket's device and inode numbers.
    identity: (u64, u64),
}

impl Socket {
    fn new(socket: UnixDatagram) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let mut descriptor = OwnedFd::from(socket);
        if descriptor.as_raw_fd() <= 2 {
            // Descriptors 0 to 2 are reserved for the standard streams. `try_clone` returns 3 or higher.
            descriptor = descriptor.try_clone()?;
        }
        let file = File::from(descriptor);
        Ok(Socket {
            identity: identity(&file)?,
            file: ManuallyDrop::new(file),
        })
    }

    /// Returns the socket, or `None` if its descriptor is closed or refers to another file.
    fn file(&self) -> Option<&File> {
        let is_ours = identity(&self.file).is_ok_and(|found| found == self.identity);
        is_ours.then_some(&*self.file)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.file().is_some() {
            // SAFETY: the file is not used after this.
            unsafe { ManuallyDrop::drop(&mut self.file) };
        }
    }
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}
