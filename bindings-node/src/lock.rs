//! Converts JavaScript's description of a lock into an engine lock, so that one `acquire` method serves all lock types.

use napi::Either;
use napi_derive::napi;
use quorlock::{Client, Lock, Mode, Result};

use crate::option_value::count;

/// A description of a lock. Several names select a multi-resource lock, `permits` a semaphore with that limit, and
/// `mode` a read/write lock. The default is a mutex.
#[napi(object, object_to_js = false)]
pub struct NativeLock {
    pub name: Either<String, Vec<String>>,
    pub permits: Option<f64>,
    pub mode: Option<NativeMode>,
}

impl NativeLock {
    /// Returns the described lock of `client`.
    pub(crate) fn of(self, client: &Client) -> Result<Lock> {
        let name = match self.name {
            Either::A(name) => name,
            Either::B(names) => return Ok(client.multi(names).into_any()),
        };
        if let Some(permits) = self.permits {
            let permits = count("limit", permits)?;
            return Ok(client.semaphore(name, permits).into_any());
        }
        Ok(match self.mode {
            Some(mode) => client.rwlock(name).in_mode(mode.into()).into_any(),
            None => client.mutex(name).into_any(),
        })
    }
}

/// The mode of a read/write lock.
#[napi(string_enum = "lowercase")]
pub enum NativeMode {
    Read,
    Upgradeable,
    Write,
}

impl From<NativeMode> for Mode {
    fn from(mode: NativeMode) -> Self {
        match mode {
            NativeMode::Read => Mode::Read,
            NativeMode::Upgradeable => Mode::Upgradeable,
            NativeMode::Write => Mode::Write,
        }
    }
}
