//! Waiting for a held lock: queue order, notifications and polling.

mod fairness;
mod notification;
mod order;
mod queue;
mod stale_keys;
mod without_channels;
