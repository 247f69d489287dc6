//! Tests how the engine behaves if the application uses its own async runtime, forks or exits.

mod caller_poll;
mod fork;
