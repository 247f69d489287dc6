//! Exposes the `quorlock` command-line tool, so that the npm package needs no separate binary.

use napi_derive::napi;

/// Runs the command and returns its exit code. The first argument is the program name. The command takes over the
/// process, so the caller must exit afterwards.
#[napi]
pub fn run_command(arguments: Vec<String>) -> u8 {
    quorlock_cli::take_over(arguments.into_iter().map(Into::into))
}
