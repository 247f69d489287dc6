//! Exposes the engine's `Fence` to JavaScript. `ts/fence.ts` runs its statements.

use std::sync::{Mutex, MutexGuard, PoisonError};

use napi::Either;
use napi_derive::napi;
use quorlock::{Fence, FenceOptions, Result};

use crate::failure::Failure;

/// The options of `Guard.fence()`.
#[napi(object, object_to_js = false)]
pub struct NativeFenceOptions {
    pub dialect: String,
    pub done: Option<String>,
    pub unless_done: Option<String>,
    pub snapshot: Option<String>,
}

/// A fence in progress.
#[napi]
pub struct NativeFence {
    fence: Mutex<Fence>,
}

impl NativeFence {
    pub(crate) fn new(fence: Fence) -> Self {
        NativeFence {
            fence: Mutex::new(fence),
        }
    }

    fn fence(&self) -> MutexGuard<'_, Fence> {
        self.fence.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[napi]
impl NativeFence {
    /// Makes this fence also store the token of `other`, which must be another fence.
    #[napi]
    pub fn include(&self, other: &NativeFence) {
        self.fence().include(&other.fence());
    }

    /// Returns the next statement, or an empty string at the end. `failure` describes the previous statement's error.
    #[napi]
    pub fn next_statement(&self, failure: Option<String>) -> Either<String, Failure> {
        let mut fence = self.fence();
        if let Some(message) = failure {
            fence.report_failure(&message);
        }
        match fence.next_statement() {
            Ok(statement) => Either::A(statement.unwrap_or_default()),
            Err(error) => Either::B(Failure::from(&error)),
        }
    }
}

pub(crate) fn fence_options(given: NativeFenceOptions) -> Result<FenceOptions> {
    let mut options = FenceOptions::new(given.dialect.parse()?);
    if let Some(check) = given.snapshot {
        options = options.snapshot(check.parse()?);
    }
    if let Some(id) = given.done {
        options = options.done(id);
    }
    if let Some(id) = given.unless_done {
        options = options.unless_done(id);
    }
    Ok(options)
}
