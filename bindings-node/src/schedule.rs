//! Exposes the engine's `Schedule` to JavaScript. `ts/schedule.ts` wraps it.

use std::time::UNIX_EPOCH;

use napi::{Either, Env};
use napi_derive::napi;
use quorlock::{Firing, Result, Schedule, due_from_ms};

use crate::answer::Answer;
use crate::bridge::Bridge;
use crate::failure::Failure;
use crate::options::{NativeTerms, acquire_options};

/// A job that runs once for each firing of its timers.
#[napi]
pub struct NativeSchedule {
    schedule: Schedule,
}

/// One planned run of a schedule.
#[napi(object, object_from_js = false)]
pub struct FiringReport {
    /// The firing's time in Unix milliseconds.
    pub due_ms: f64,
    pub warning: Option<String>,
}

impl NativeSchedule {
    pub(crate) fn new(schedule: Schedule) -> Self {
        NativeSchedule { schedule }
    }

    fn firing_at(&self, due_ms: Option<f64>) -> Result<Firing> {
        self.schedule.firing(due_ms.map(due_from_ms).transpose()?)
    }
}

#[napi]
impl NativeSchedule {
    /// Returns the firing for `due_ms`, or without it the firing of the current window.
    #[napi]
    pub fn firing(&self, due_ms: Option<f64>) -> Either<FiringReport, Failure> {
        match self.firing_at(due_ms) {
            Ok(firing) => {
                let since = firing.due().duration_since(UNIX_EPOCH);
                Either::A(FiringReport {
                    due_ms: since.unwrap_or_default().as_millis() as f64,
                    warning: firing.warning().map(str::to_owned),
                })
            }
            Err(error) => Either::B(Failure::from(&error)),
        }
    }

    #[napi]
    pub fn begin(
        &self,
        env: Env,
        bridge: &Bridge,
        id: i64,
        due_ms: f64,
        terms: Option<NativeTerms>,
    ) {
        let begin = || -> Result<_> {
            let options = acquire_options(terms)?;
            Ok(self.firing_at(Some(due_ms))?.start_begin(options))
        };
        bridge.link.begin_checked(&env, id, begin(), Answer::maybe);
    }

    #[napi]
    pub fn is_done(&self, env: Env, bridge: &Bridge, id: i64, due_ms: f64) {
        let firing = self.firing_at(Some(due_ms));
        let pending = firing.map(|firing| firing.start_is_done());
        bridge.link.begin_checked(&env, id, pending, Answer::Yes);
    }
}
