//! Tests how the engine works with the application's threads, callbacks and async runtime.

mod binding_api;
mod callbacks;
mod custom_runtime;
mod spawned_tasks;
