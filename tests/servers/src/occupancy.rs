//! Counts the holders of a lock across processes, independently of Quorlock. Each holder creates a file in a shared
//! directory.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A directory that contains one file for each current holder.
#[derive(Debug, Clone)]
pub struct Occupancy {
    folder: PathBuf,
}

/// The file of one holder. Dropping this value removes the file.
#[derive(Debug)]
pub struct Inside(PathBuf);

impl Occupancy {
    /// Uses `folder` as the shared directory.
    pub fn of(folder: &Path) -> Self {
        Occupancy {
            folder: folder.to_owned(),
        }
    }

    /// Registers a holder of `permits` permits. Also returns the total permits of all current holders.
    pub fn enter(&self, permits: usize) -> io::Result<(Inside, usize)> {
        static ENTERED: AtomicU64 = AtomicU64::new(0);
        let number = ENTERED.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}-{number}-{permits}", std::process::id());
        let inside = self.alone(&name)?;
        let mut sum = 0;
        for entry in fs::read_dir(&self.folder)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let permits = name
                .rsplit('-')
                .next()
                .and_then(|permits| permits.parse::<usize>().ok());
            sum += permits.unwrap_or(0);
        }
        Ok((inside, sum))
    }

    /// Registers the only holder of `name`. Fails if `name` already has a holder.
    pub fn alone(&self, name: &str) -> io::Result<Inside> {
        let path = self.folder.join(name);
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(&path)?;
        Ok(Inside(path))
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        // The test may already have removed the directory.
        let _ = fs::remove_file(&self.0);
    }
}
