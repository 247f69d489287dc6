//! Operator calls: listing locks and breaking them.

mod break_lock;
pub(crate) mod listing;
