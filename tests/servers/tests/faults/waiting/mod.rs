//! Tests how callers wait for a held lock: their order in the queue, notifications and polling.

mod fairness;
mod notification;
mod order;
mod queue;
mod stale_keys;
mod without_channels;
