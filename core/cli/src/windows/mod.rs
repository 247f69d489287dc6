//! Processes and console events on Windows. The crate imports this module as `os`.
//!
//! It provides the same interface as `unix`, with job objects in place of process groups.

pub(crate) mod child;
mod job;
pub(crate) mod screen;
pub(crate) mod shell;
pub(crate) mod signals;
pub(crate) mod supervisor;
pub(crate) mod terminal;
pub(crate) mod user;
