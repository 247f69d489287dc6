//! Waiting for a call, with or without a canceller.

use std::sync::Arc;

use engine::Pending;

use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::canceller::{Canceller, wait_cancellable};
use crate::handle::Live;

/// The result of a call that ends by itself soon.
pub(crate) fn wait<T>(begin: impl FnOnce() -> Pending<T>) -> Result<T, Box<CallError>> {
    // First: a call that was begun and dropped might have its effect all the same.
    ensure_may_block()?;
    Ok(begin().wait()?)
}

/// The result of a call that may wait long, and be given up.
pub(crate) fn wait_or_cancel<T: Send + 'static>(
    canceller: Option<Arc<Live<Canceller>>>,
    begin: impl FnOnce() -> Pending<T>,
) -> Result<T, Box<CallError>> {
    ensure_may_block()?;
    match canceller {
        None => Ok(begin().wait()?),
        Some(canceller) => wait_cancellable(canceller, begin),
    }
}
