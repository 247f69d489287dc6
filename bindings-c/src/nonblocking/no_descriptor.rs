//! Replaces `descriptor.rs` on Windows, where event loops use the queue's callback.

use std::io;

pub(super) struct Descriptor;

impl Descriptor {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Descriptor)
    }

    pub(super) fn number(&self) -> Result<i32, &'static str> {
        Err("queues have no descriptor on this platform. Pass on_ready to quorlock_queue_new")
    }

    pub(super) fn set(&self) {}

    pub(super) fn clear(&self) {}
}
