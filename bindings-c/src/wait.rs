//! Turns the engine's asynchronous calls into blocking C functions.

use std::sync::Arc;

use engine::Pending;

use crate::call_error::CallError;
use crate::callback::ensure_may_block;
use crate::canceller::{Canceller, wait_cancellable};
use crate::handle::Live;

/// Starts a call that cannot be cancelled, and blocks until it completes. Fails inside a callback.
pub(crate) fn wait<T>(begin: impl FnOnce() -> Pending<T>) -> Result<T, Box<CallError>> {
    // Check before starting, because a call that is started and then dropped may still take effect.
    ensure_may_block()?;
    Ok(begin().wait()?)
}

/// Starts a call and blocks until it completes or `canceller` cancels it. Fails inside a callback.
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
