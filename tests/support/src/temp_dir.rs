//! Creates a temporary directory for one test.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};

static NEXT: AtomicU64 = AtomicU64::new(0);

/// A new directory in the system's temporary directory. It is removed when this value is dropped.
///
/// The path is short, because a Unix socket path can have at most 107 bytes.
#[derive(Debug)]
pub struct TempDir {
    path: PathBuf,
}

impl TempDir {
    /// Creates an empty directory.
    pub fn new() -> io::Result<TempDir> {
        loop {
            let mut path = TempDir::prefix().into_os_string();
            path.push(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
            let path = PathBuf::from(path);
            match fs::create_dir(&path) {
                Ok(()) => return Ok(TempDir { path }),
                // Left behind by a killed process that had the same id.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the path prefix of this process's directories. No other process uses that prefix.
    pub(crate) fn prefix() -> PathBuf {
        std::env::temp_dir().join(format!("quorlock-test-{}-", process::id()))
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of an entry in the directory.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // Ignore errors, because a leftover directory does not affect later tests.
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_unique_and_is_removed_on_drop() {
        let (one, two) = (TempDir::new().expect("one"), TempDir::new().expect("two"));
        assert_ne!(one.path(), two.path());
        fs::write(one.join("file"), "content").expect("a file in it");
        let path = one.path().to_owned();
        drop(one);
        assert!(!path.exists());
        assert!(two.path().exists());
    }
}
