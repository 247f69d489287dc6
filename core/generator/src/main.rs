//! Generates the declarations of options and reports for Python, TypeScript and C from the engine's tables.
//!
//! Without arguments, it fails if a generated file is stale (`make check`). With `--write`, it updates the files
//! (`make api`). The generated files are committed, so that building a package does not need this program.

mod options;
mod reports;
mod text;

use std::path::Path;
use std::process::ExitCode;

/// The content that a file should have.
pub(crate) struct Generated {
    /// The path, relative to the root of the repository.
    pub(crate) path: &'static str,
    pub(crate) content: String,
}

fn main() -> ExitCode {
    match run(std::env::args().any(|argument| argument == "--write")) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}

/// Returns all generated files.
fn declarations(root: &Path) -> Result<Vec<Generated>, String> {
    let mut files = options::files();
    files.extend(reports::files(root)?);
    Ok(files)
}

fn run(should_write: bool) -> Result<(), String> {
    // `make` starts the program there. A path from build time would be wrong if `target` is shared or was copied.
    let root = Path::new(".");
    if !root.join("core/generator").is_dir() {
        return Err("run the generator in the root of the repository".to_owned());
    }
    let mut stale = Vec::new();
    for Generated { path, content } in declarations(root)? {
        if std::fs::read_to_string(root.join(path)).is_ok_and(|present| present == content) {
            continue;
        }
        if should_write {
            std::fs::write(root.join(path), content)
                .map_err(|error| format!("cannot write {path}: {error}"))?;
        } else {
            stale.push(path);
        }
    }
    if stale.is_empty() {
        return Ok(());
    }
    Err(format!(
        "stale generated files: {}. Run `make api`.",
        stale.join(", ")
    ))
}
