//! Runs [`workloads`] on real servers, injects [`faults`], and [`checks`] Quorlock's guarantees.

mod checks;
mod cluster;
mod engine_bug;
mod faults;
mod lock_type;
mod logins;
mod options;
mod process;
mod report;
mod workloads;

use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use crate::options::Options;
use crate::report::{Report, has_failed};

fn main() -> ExitCode {
    let options = &Options::from_command_line();
    if let Some(arguments) = &options.worker {
        quorlock_server_tests::worker::run(arguments);
        return ExitCode::SUCCESS;
    }
    thread::scope(|scope| {
        for &workload in &options.workloads {
            scope.spawn(move || {
                let report = Report::new(format!("{workload}, seed {}", options.seed));
                report.catch_panic(|| workload.run(options, &report));
                report.finish();
            });
        }
    });
    ExitCode::from(u8::from(has_failed()))
}

/// Locks `mutex` even if it is poisoned, so that a workload can report after a panic.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
