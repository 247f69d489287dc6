//! Exposes the engine's `Schedule` to JavaScript. `ts/schedule.ts` wraps it.

use napi::{Either, Env};
use napi_derive::napi;
use quorlock::{Firing, Result, Schedule, due_from_ms};

use crate::answer::Answer;
use crate::bridge::Bridge;
use crate::failure::Failure;
use crate::options::{NativeTerms, acquire_options};
use crate::report::unix_ms;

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

    /// Returns the schedule for a call at the time `now_ms` of JavaScript's clock.
    fn at(&self, now_ms: f64) -> Result<Schedule> {
        Ok(self.schedule.with_clock(due_from_ms(now_ms)?))
    }

    fn firing_at(&self, due_ms: Option<f64>, now_ms: f64) -> Result<Firing> {
        self.at(now_ms)?
            .firing(due_ms.map(due_from_ms).transpose()?)
    }
}

#[napi]
impl NativeSchedule {
    /// Returns the firing for `due_ms`, or without it the firing of the current window.
    #[napi]
    pub fn firing(&self, due_ms: Option<f64>, now_ms: f64) -> Either<FiringReport, Failure> {
        match self.firing_at(due_ms, now_ms) {
            Ok(firing) => Either::A(FiringReport {
                due_ms: unix_ms(firing.due()),
                warning: firing.warning().map(str::to_owned),
            }),
            Err(error) => Either::B(Failure::from(&error)),
        }
    }

    /// Begins the firing for `due_ms`, or without it a run by hand.
    #[napi]
    pub fn begin(
        &self,
        env: Env,
        bridge: &Bridge,
        id: i64,
        due_ms: Option<f64>,
        now_ms: f64,
        terms: Option<NativeTerms>,
    ) {
        let begin = || -> Result<_> {
            let options = acquire_options(terms)?;
            let firing = match due_ms {
                Some(_) => self.firing_at(due_ms, now_ms)?,
                None => self.at(now_ms)?.manual_firing()?,
            };
            Ok(firing.start_begin(options))
        };
        bridge.link.begin_checked(&env, id, begin(), Answer::maybe);
    }

    #[napi]
    pub fn is_done(&self, env: Env, bridge: &Bridge, id: i64, due_ms: f64, now_ms: f64) {
        let firing = self.firing_at(Some(due_ms), now_ms);
        let pending = firing.map(|firing| firing.start_is_done());
        bridge.link.begin_checked(&env, id, pending, Answer::Yes);
    }

    #[napi]
    pub fn unfinished(
        &self,
        env: Env,
        bridge: &Bridge,
        id: i64,
        now_ms: f64,
        terms: Option<NativeTerms>,
    ) {
        let start =
            || -> Result<_> { Ok(self.at(now_ms)?.start_unfinished(acquire_options(terms)?)) };
        bridge
            .link
            .begin_checked(&env, id, start(), Answer::Firings);
    }

    #[napi]
    pub fn last_run(&self, env: Env, bridge: &Bridge, id: i64) {
        let pending = Ok(self.schedule.start_last_run());
        bridge.link.begin_checked(&env, id, pending, Answer::Run);
    }
}
