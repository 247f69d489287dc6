//! The Rate oracle: no period contains more starts than the limit, and a pause contains none.

use std::time::Duration;

use crate::counts::Count;
use crate::judge::{Judge, Oracle};
use crate::net::micros;

impl Judge {
    /// Records a pause that was requested at `began` and confirmed at `now`.
    pub(crate) fn rate_paused(&mut self, (began, now): (u64, u64), length: Duration) {
        self.count(Count::RatePaused);
        // A server's clock may run fast.
        self.rate_pauses
            .push((now, began + micros(length) * 99 / 100));
    }

    /// Records a start that was granted between `began` and `now`, and checks the period that ends now. A start counts
    /// only if its whole call is within that period, because the grant may have occurred at any time during the call.
    pub(crate) fn rate_granted(&mut self, (began, now): (u64, u64), limit: u32, per: Duration) {
        self.count(Count::RateGranted);
        self.rate_calls.push(began);
        let contains_call = |&&(from, until): &&(u64, u64)| from < began && now < until;
        if let Some(&(_, until)) = self.rate_pauses.iter().find(contains_call) {
            let what = format!(
                "a start was granted {} µs before the end of a pause",
                until - now
            );
            self.report_violation(now, Oracle::Rate, what);
        }
        // A server's clock may run fast.
        let period = micros(per) * 99 / 100;
        let within = self
            .rate_calls
            .iter()
            .filter(|began| now - **began < period);
        let starts = within.count();
        if starts > limit as usize {
            let what =
                format!("{starts} starts were granted within {per:?}, with a limit of {limit}");
            self.report_violation(now, Oracle::Rate, what);
        }
    }
}
