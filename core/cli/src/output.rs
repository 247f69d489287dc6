//! Writes results to standard output and diagnostics to standard error, and formats tables.
//!
//! `println!` is not used, because it panics if the pipe is closed or the disk is full.

use std::io::{self, Write};

use serde::Serialize;

use crate::failure::Failure;

/// Writes `text` to standard output and flushes it. A closed pipe, as with `| head`, becomes a silent exit with code 0.
pub(crate) fn write(text: &str) -> Result<(), Failure> {
    try_write(text).map_err(Failure::system)
}

/// Like [`write()`], but returns the I/O error, so that the caller can treat a closed pipe as a failure.
pub(crate) fn try_write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

/// Writes `quorlock: MESSAGE` to standard error. Ignores write errors, which must not change the exit code.
pub(crate) fn log(message: &str) {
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

/// Formats `rows` as left-aligned columns. Each column is as wide as its widest cell.
pub(crate) fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, &width) in row.iter().zip(&widths) {
            line.push_str(&format!("{cell:<width$}  "));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Converts string slices to a row for [`table`].
pub(crate) fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let text = table(&[row(["a", "bb", "c"]), row(["aaa", "ü", ""])]);
        assert_eq!(text, "a    bb  c\naaa  ü\n");
    }
}
