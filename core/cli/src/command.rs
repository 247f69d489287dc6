//! The command that is to run under a lock, before it runs.

use std::ffi::OsString;
use std::io;
use std::process::Command;

use quorlock::Guard;

use crate::exit;
use crate::failure::Failure;

/// Builds the command from `argv`, with the lock's name and fencing token in its environment.
pub(crate) fn under(guard: &Guard, words: &[OsString]) -> Result<Command, Failure> {
    let (program, arguments) = match words {
        [program, arguments @ ..] => (program, arguments),
        [] => return Err(Failure::new(exit::USAGE, "no command is named after --")),
    };
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("QUORLOCK_RESOURCE", guard.resource())
        // The ticket is a secret, and a nested `quorlock run` must not try to adopt it again.
        .env_remove("QUORLOCK_TICKET");
    match guard.fencing_token() {
        Some(token) => command.env("QUORLOCK_FENCING_TOKEN", token.get().to_string()),
        // An inherited token belongs to the lock of an outer `quorlock run`.
        None => command.env_remove("QUORLOCK_FENCING_TOKEN"),
    };
    Ok(command)
}

/// Converts a spawn error to the shell's exit code: 127 if the program was not found, otherwise 126.
pub(crate) fn not_started(command: &Command, error: &io::Error) -> Failure {
    let code = if error.kind() == io::ErrorKind::NotFound {
        exit::NOT_FOUND
    } else {
        exit::NOT_EXECUTABLE
    };
    let program = command.get_program().to_string_lossy();
    Failure::new(code, format!("{program}: {error}"))
}
