//! Counters in files, which the tests use as the resource that a lock protects.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

/// A counter that only the lock under test protects. The file also stores the fencing token of the last writer.
#[derive(Debug, Clone)]
pub struct PlainStore {
    path: PathBuf,
}

impl PlainStore {
    /// Opens the store, and creates it with the value 0 if the file does not exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        if !path.exists() {
            fs::write(path, "0 0")?;
        }
        Ok(PlainStore {
            path: path.to_owned(),
        })
    }

    /// Returns the counter and the token of the last writer.
    ///
    /// Can fail during a concurrent write, which also shows that mutual exclusion was violated.
    pub fn read(&self) -> io::Result<(u64, u64)> {
        parse(&fs::read_to_string(&self.path)?)
    }

    /// Stores the counter and the writer's fencing token.
    pub fn write(&self, count: u64, token: u64) -> io::Result<()> {
        fs::write(&self.path, format!("{count} {token}"))
    }
}

/// A counter that checks fencing tokens, as a user's database would.
///
/// It rejects every read and write whose token is smaller than the largest token seen so far.
#[derive(Debug, Clone)]
pub struct FencedStore {
    path: PathBuf,
}

impl FencedStore {
    /// Opens the store, and creates it with the value 0 if the file does not exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        if !path.exists() {
            fs::write(path, "0 0")?;
        }
        Ok(FencedStore {
            path: path.to_owned(),
        })
    }

    /// Returns the counter, or `None` if `token` is stale.
    pub fn read(&self, token: u64) -> io::Result<Option<u64>> {
        self.fenced(token, |count| (count, count))
    }

    /// Sets the counter. Returns `false` if `token` is stale.
    pub fn write(&self, token: u64, count: u64) -> io::Result<bool> {
        Ok(self.fenced(token, |_| (count, ()))?.is_some())
    }

    /// Returns the counter and the largest token seen.
    pub fn last(&self) -> io::Result<(u64, u64)> {
        let file = File::open(&self.path)?;
        let mut file = Flock::lock(file, FlockArg::LockShared).map_err(|(_, error)| error)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        parse(&text)
    }

    fn fenced<T>(&self, token: u64, change: impl FnOnce(u64) -> (u64, T)) -> io::Result<Option<T>> {
        let file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        let mut file = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| error)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        let (count, seen) = parse(&text)?;
        if token < seen {
            return Ok(None);
        }
        let (count, result) = change(count);
        file.rewind()?;
        // Both numbers only grow, so the new contents overwrite the old contents completely.
        file.write_all(format!("{count} {token}").as_bytes())?;
        Ok(Some(result))
    }
}

fn parse(text: &str) -> io::Result<(u64, u64)> {
    let torn = || io::Error::new(io::ErrorKind::InvalidData, format!("torn: {text:?}"));
    let (count, token) = text.split_once(' ').ok_or_else(torn)?;
    Ok((
        count.parse().map_err(|_| torn())?,
        token.parse().map_err(|_| torn())?,
    ))
}
