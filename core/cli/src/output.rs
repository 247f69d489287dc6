//! Writes results to standard output and diagnostics to standard error, and formats tables.
//!
//! `println!` is not used, because it panics if the pipe is closed or the disk is full.

use std::io::{self, Write};

use serde::Serialize;

use crate::failure::Failure;

/// Writes `text` to standard output and flushes it. A closed pipe, as with `| head`, becomes a silent exit with code 0.
pub(crate) fn write(text: &str) -> Result<(), Failure> {
    print(text).map_err(Failure::system)
}

/// Like [`write`], but returns the I/O error, so that the caller can treat a closed pipe as a failure.
pub(crate) fn print(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

/// Writes `quorlock: MESSAGE` to standard error. Ignores write errors, which must not change the exit code.
pub(crate) fn tell(message: &str) {
    let _ = writeln!(io::stderr(), "quorlock: {message}");
}

/// Writes `value` as JSON followed by a newline. The JSON is indented unless `on_one_line` is set.
pub(crate) fn write_json(value: &impl Serialize, on_one_line: bool) -> Result<(), Failure> {
    let text = if on_one_line {
        serde_json::to_string(value)
    } else {
        serde_json::to_string_pretty(value)
    };
    let text = text.map_err(|error| Failure::system(error.into()))?;
    write(&format!("{text}\n"))
}
