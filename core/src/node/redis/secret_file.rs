use std::fs::File;
use std::io;
use std::sync::Arc;

use crate::config::{SecretFile, is_padding};
use crate::error::Error;
use crate::node::redis::limited_read::{LOGIN_BYTES_MAX, PEM_BYTES_MAX, read_limited};

impl SecretFile {
    /// Reads the file for the first time. Caches the contents of a pipe, such as a shell's `<(command)`, which can be
    /// read only once.
    pub(super) fn open(&mut self) -> Result<(), Error> {
        // A daemon may change its working directory later.
        if let Ok(path) = std::path::absolute(&self.path) {
            self.path = path;
        }
        let (bytes, is_regular) = self.read_from_disk()?;
        if !is_regular {
            self.cached = Some(bytes);
        }
        Ok(())
    }

    /// Returns the file's single line, without a byte-order mark, surrounding whitespace or surrounding quotes.
    pub(super) fn line(&self) -> Result<String, Error> {
        let text = match &*self.read()? {
            wide @ ([0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => decode_text(wide),
            bytes => String::from_utf8(bytes.to_vec()).map_err(|_| self.error("is not UTF-8"))?,
        };
        let line = text.trim_matches(is_padding);
        if line.is_empty() {
            return Err(self.error("is empty"));
        }
        if line.contains(['\n', '\r']) {
            return Err(self.error("holds more than one line"));
        }
        let within = |mark: char| line.strip_prefix(mark)?.strip_suffix(mark);
        let line = within('"').or_else(|| within('\'')).unwrap_or(line);
        Ok(line.to_owned())
    }

    /// Returns the file's text. Invalid UTF-8 is replaced, because it can occur in the comments of a PEM file.
    pub(super) fn text(&self) -> Result<String, Error> {
        self.read().map(|bytes| decode_text(&bytes))
    }

    fn read(&self) -> Result<Arc<[u8]>, Error> {
        match &self.cached {
            Some(kept) => Ok(Arc::clone(kept)),
            None => {
                let read = self.read_from_disk()?;
                Ok(read.0)
            }
        }
    }

    /// Returns the current contents, and whether this is a regular file that can be read again.
    fn read_from_disk(&self) -> Result<(Arc<[u8]>, bool), Error> {
        let bytes_max = match self.option {
            "user_file" | "password_file" => LOGIN_BYTES_MAX,
            _ => PEM_BYTES_MAX,
        };
        let read = || -> io::Result<_> {
            let file = File::open(&self.path)?;
            let is_regular = file.metadata()?.is_file();
            Ok((read_limited(file, bytes_max)?.into(), is_regular))
        };
        read().map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => self.error("may not be read by this user"),
            io::ErrorKind::IsADirectory => self.error("is a folder"),
            io::ErrorKind::FileTooLarge => self.error(&format!("cannot be used: {error}")),
            kind if self.path.exists() => self.error(&format!("cannot be read: {kind}")),
            _ if self.may_be_secret() => {
                let why =
                    "is no path of a file that is there: give the path, not what is in the file";
                Error::config(self.option, why)
            }
            _ => self.error("does not exist"),
        })
    }

    /// Returns true if the user may have passed the secret itself instead of a path. Errors must not print such a path.
    fn may_be_secret(&self) -> bool {
        let is_text = self.path.to_string_lossy().contains(['\n', '\r']);
        is_text || matches!(self.option, "password_file" | "tls_key_file")
    }

    /// Returns an error that names the option and the path, but not the contents.
    pub(super) fn error(&self, why: &str) -> Error {
        Error::config(self.option, format!("{:?} {why}", self.path))
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, as PowerShell and some editors write it.
fn decode_text(bytes: &[u8]) -> String {
    let wide = |order: fn([u8; 2]) -> u16| {
        let units = bytes.chunks_exact(2).map(|pair| order([pair[0], pair[1]]));
        String::from_utf16_lossy(&units.collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}
