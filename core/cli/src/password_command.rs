//! Implements `--password-command`, a shell command that prints the Redis password.
//!
//! The client calls [`fetch`] on a blocking thread for each new connection, so short-lived tokens work. Running shells
//! are tracked globally, so that a command that hangs can be terminated when quorlock exits.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorlock::{Credentials, CredentialsRequest};

use crate::os::shell::{Group, shell};
use crate::output;

/// The maximum length of the line with the password.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The running shells, each with its process ID.
static GROUPS: Mutex<Vec<(u32, Group)>> = Mutex::new(Vec::new());

/// Runs `command` and returns its first line of output as the password. Returns `None` if the command fails, or if the
/// line is empty or too long.
///
/// The command gets the node's address in `QUORLOCK_NODE`, and `QUORLOCK_REFUSED=1` if the server rejected the previous
/// password. It inherits standard error.
pub(crate) fn fetch(command: &str, request: &CredentialsRequest) -> Option<Credentials> {
    let mut shell = shell(command);
    shell
        .env("QUORLOCK_NODE", request.node())
        .env_remove("QUORLOCK_REFUSED")
        .env_remove("QUORLOCK_TICKET")
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    if request.was_refused() {
        shell.env("QUORLOCK_REFUSED", "1");
    }
    let (mut child, group) = Group::start(&mut shell).ok()?;
    groups().push((child.id(), group));
    let mut line = String::new();
    let read = BufReader::new(child.stdout.take()?.take(LINE_BYTES_MAX + 1)).read_line(&mut line);
    let is_too_long = line.len() as u64 > LINE_BYTES_MAX;
    if is_too_long {
        let limit = LINE_BYTES_MAX / 1024;
        output::log(&format!(
            "--password-command: the first line of output is longer than {limit} KiB"
        ));
    }
    // On Unix, the supervisor reaps all children and may reap this shell first. An error from `wait` is then harmless.
    let failed = child.wait().is_ok_and(|status| !status.success());
    let mut groups = groups();
    if let Some(index) = groups.iter().position(|(id, _)| *id == child.id()) {
        groups.swap_remove(index).1.detach();
    }
    drop(groups);
    let password = line.trim_end_matches(['\r', '\n']);
    let is_valid = read.is_ok() && !is_too_long && !failed && !password.is_empty();
    is_valid.then(|| Credentials::new().password(password))
}

fn groups() -> MutexGuard<'static, Vec<(u32, Group)>> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Terminates the password commands that are still running.
pub(crate) fn terminate_all() {
    for (_, group) in groups().drain(..) {
        group.terminate();
    }
}

#[cfg(test)]
mod tests {
    use quorlock::{AcquireOptions, Client};
    use quorlock_test_support::{ServerKind, ServerOptions};

    use super::*;

    #[test]
    fn the_first_line_is_the_password() {
        let options = ServerOptions::new(ServerKind::Valkey).password("right-one");
        let server = options.start().expect("starts");
        let cases = [
            (r#"printf "right-one\r\nand more\n""#, true),
            ("echo wrong", false),
            ("exit 3", false),
        ];
        for (command, is_correct) in cases {
            let builder = Client::builder()
                .credentials_blocking(move |request| fetch(command, &request))
                .connect([server.url()]);
            let client = quorlock::blocking::Client::from(builder.expect("valid"));
            let wait = std::time::Duration::from_secs(if is_correct { 10 } else { 1 });
            let locked = client.mutex("a").acquire(AcquireOptions::new().wait(wait));
            assert_eq!(locked.is_ok(), is_correct, "{command}: {locked:?}");
        }
    }
}
