//! Processes, signals and the terminal on Unix. The crate imports this module as `os`.
//!
//! `windows` provides the same interface. Start reading at `supervisor`, which coordinates the other modules.

pub(crate) mod child;
pub(crate) mod screen;
pub(crate) mod shell;
mod signal_forwarder;
mod signal_stream;
pub(crate) mod signals;
pub(crate) mod supervisor;
pub(crate) mod terminal;
pub(crate) mod user;
mod watchdog;
