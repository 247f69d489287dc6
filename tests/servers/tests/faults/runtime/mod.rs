//! The engine inside the application's process: async runtimes, forks and exits.

mod caller_poll;
mod fork;
