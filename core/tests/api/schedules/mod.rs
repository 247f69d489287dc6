//! Tests schedules, which run each due time of a periodic job (a firing) on one replica.

#[cfg(feature = "testing")]
mod firings;
#[cfg(feature = "testing")]
mod history;
