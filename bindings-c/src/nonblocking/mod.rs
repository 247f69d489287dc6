//! The `_async` functions for event loops, and the queue that receives their results (completions).
//!
//! `acquire`, `client` and `guard` contain the exported functions. Each one starts an engine call
//! through `submission`. The result waits in a `queue`, which wakes the program through a `descriptor`
//! or a callback. The program then collects a `completion` with the functions in `queue_handle`.

mod acquire;
mod client;
mod completion;
#[cfg_attr(not(unix), path = "no_descriptor.rs")]
mod descriptor;
mod guard;
mod queue;
mod queue_handle;
mod submission;
