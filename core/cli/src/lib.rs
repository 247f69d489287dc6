//! The `quorlock` command: runs a command under a distributed lock, and inspects locks and nodes (Redis servers).
//!
//! All locking logic is in the `quorlock` crate. This crate turns arguments into calls, turns results into output and
//! exit codes, and supervises the child process. It is a library because the Python and Node.js packages embed the
//! command in their native modules.
//!
//! `settings` combines flags, environment and `--nodes-file` into the types of `arguments`. [`execute`] then calls the
//! module that is named after the subcommand. `os` has the code that differs between Unix and Windows.

mod admit;
mod arguments;
mod bench;
mod break_lock;
mod certificates;
mod delivery;
mod discard;
mod duration;
mod env_file;
mod escape;
mod exit;
mod failure;
mod frame;
mod health;
mod help;
mod hint;
mod input;
mod inspect;
mod locked_command;
mod ls;
mod nodes;
mod nodes_file;
mod output;
mod password_command;
mod progress;
mod publish;
mod repair;
mod run;
mod schedule;
mod settings;
mod summary;
mod timestamp;
mod watch;

#[cfg_attr(unix, path = "unix/mod.rs")]
#[cfg_attr(windows, path = "windows/mod.rs")]
mod os;

use std::ffi::OsString;

use crate::arguments::Command;
use crate::failure::Failure;
use crate::os::child::exit_code_for;
use crate::os::signals::Signals;
use crate::settings::Settings;

/// Runs the `quorlock` command and returns its exit code. The first argument is the program name.
///
/// Call this on the main thread. On Linux, the child process is killed when the thread that spawned it exits.
pub fn execute(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let Settings { command, origins } = match settings::load(arguments.into_iter().collect()) {
        Ok(settings) => settings,
        Err(failure) => return failure.report(),
    };
    // A single-threaded runtime ensures that the child process is spawned on the main thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime.map_err(Failure::system).and_then(|runtime| {
        runtime.block_on(async {
            match command {
                Command::Run(arguments) => run::run(arguments).await,
                Command::Publish(arguments) => run::run(arguments.into()).await,
                Command::Ticket(arguments) => run::run(arguments.into()).await,
                Command::Ls(arguments) => interruptible(ls::run(arguments)).await,
                Command::Break(arguments) => interruptible(break_lock::run(arguments)).await,
                Command::Inspect(arguments) => interruptible(inspect::run(arguments)).await,
                Command::Discard(arguments) => interruptible(discard::run(arguments)).await,
                Command::Forget(arguments) => repair::forget(arguments).await,
                Command::FreeQueued(arguments) => repair::free_queued(arguments).await,
                Command::Health(arguments) => interruptible(health::run(arguments)).await,
                Command::Admit(arguments) => interruptible(admit::run(arguments)).await,
                Command::Watch(arguments) => interruptible(watch::run(arguments)).await,
                Command::Bench(arguments) => interruptible(bench::run(arguments)).await,
                Command::Schema(arguments) => {
                    let statements = arguments.dialect.schema().join(";\n");
                    output::write(&format!("{statements};\n")).map(|()| exit::OK)
                }
            }
        })
    });
    password_command::terminate_all();
    match result {
        Ok(code) => code,
        Err(failure) => origins.locate(failure).report(),
    }
}

/// Like [`execute`], but for a Python or Node.js process, which must exit afterwards.
///
/// First undoes the interpreter's changes to signal handlers and standard streams, which would affect the child.
pub fn take_over(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    os::signals::reset_handlers();
    os::child::inherit_standard_streams();
    execute(arguments)
}

/// Runs `work`. If this process is PID 1, also returns when a terminating signal arrives.
///
/// The kernel does not apply default signal actions to PID 1, so Ctrl+C and `docker stop` would otherwise be ignored.
async fn interruptible(work: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    if std::process::id() != 1 {
        return work.await;
    }
    let mut signals = Signals::listen().map_err(Failure::system)?;
    tokio::select! {
        result = work => result,
        signal = signals.next_terminating() => Ok(exit_code_for(signal)),
    }
}
