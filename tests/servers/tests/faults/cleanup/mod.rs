//! Tests that keys are removed after failed, cancelled or late calls, and when a client closes.

mod close;
mod failed_calls;
