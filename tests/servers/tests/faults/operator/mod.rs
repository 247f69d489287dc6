//! Tests the calls with which an operator lists and breaks locks.

mod break_lock;
pub(crate) mod listing;
