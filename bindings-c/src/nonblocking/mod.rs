//! The `_async` functions, and the queue that receives their completions.

mod acquire;
mod client;
mod completion;
#[cfg_attr(not(unix), path = "no_descriptor.rs")]
mod descriptor;
mod guard;
mod queue;
mod queue_handle;
mod submission;
