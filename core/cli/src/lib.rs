//! The `quorlock` command: run a command under a distributed lock, and look at locks and nodes.
//!
//! Only translation: arguments to calls of the `quorlock` crate, results to text and exit codes. The packages for Python
//! and Node.js have the command inside their native modules, which is why this is a library.

mod admit;
mod arguments;
mod bench;
mod certificates;
mod command;
mod ended;
mod env_file;
mod exit;
mod failure;
mod health;
mod hold;
mod inspect;
mod nodes;
mod nodes_file;
mod output;
mod password_command;
mod run;
mod settings;
mod span;
mod summary;
mod table;
mod text;
mod watch;

// Processes, signals and the terminal: each kind of system has them in its own way.
#[cfg_attr(windows, path = "windows/attend.rs")]
mod attend;
#[cfg_attr(windows, path = "windows/child.rs")]
mod child;
#[cfg(unix)]
mod companion;
#[cfg(windows)]
#[path = "windows/job.rs"]
mod job;
#[cfg(unix)]
mod relay;
#[cfg_attr(windows, path = "windows/shell.rs")]
mod shell;
#[cfg_attr(windows, path = "windows/signals.rs")]
mod signals;
#[cfg_attr(windows, path = "windows/terminal.rs")]
mod terminal;
#[cfg(unix)]
mod unix;

use std::ffi::OsString;

use crate::arguments::Command;
use crate::child::signalled;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::signals::Signals;

/// Runs the command with these arguments, of which the first is its name, and gives its exit code. To be called on the
/// main thread.
pub fn execute(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let Settings { command, origins } = match settings::load(arguments.into_iter().collect()) {
        Ok(settings) => settings,
        Err(failure) => return failure.report(),
    };
    // One thread, the main one: the child's life is tied to the thread that starts it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let done = runtime.map_err(Failure::system).and_then(|runtime| {
        runtime.block_on(async {
            match command {
                Command::Run(arguments) => run::run(arguments).await,
                Command::Ticket(arguments) => run::run(arguments.into()).await,
                Command::Inspect(arguments) => until_ended(inspect::run(arguments)).await,
                Command::Health(arguments) => until_ended(health::run(arguments)).await,
                Command::Admit(arguments) => until_ended(admit::run(arguments)).await,
                Command::Watch(arguments) => until_ended(watch::run(arguments)).await,
                Command::Bench(arguments) => until_ended(bench::run(arguments)).await,
            }
        })
    });
    password_command::end_all();
    match done {
        Ok(code) => code,
        Err(failure) => origins.locate(failure).report(),
    }
}

/// The same in the process of an interpreter, which is to do nothing else any more. What it has made of signals and
/// streams is set back.
pub fn take_over(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    signals::forget_handlers();
    child::share_streams();
    execute(arguments)
}

/// Lets signals end us also as the first process of a container, which gets none that it does not listen to.
async fn until_ended(work: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    if std::process::id() != 1 {
        return work.await;
    }
    let mut signals = Signals::listen().map_err(Failure::system)?;
    tokio::select! {
        done = work => done,
        signal = signals.next_to_end_us() => Ok(signalled(signal)),
    }
}
