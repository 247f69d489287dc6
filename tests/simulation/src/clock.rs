//! Drifting clocks for each client and server. Each clock is a function of the run's virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorlock::testing::types::{BootTime, Clock};
use tokio::time::Instant;

/// Unix time at the beginning of every run, in microseconds.
pub(crate) const BEGAN_MICROS: u64 = 1_790_000_000_000_000;

/// The offset and drift of one machine's clocks.
#[derive(Debug)]
pub struct Pace {
    /// The initial value of the monotonic clock, in microseconds.
    offset_micros: u64,
    /// The drift from true time, in parts per million.
    ppm: i64,
    /// The offset of the wall clock from true time.
    wall_micros: AtomicI64,
    /// The total jump of the monotonic clock. It jumps only in runs with a broken assumption.
    jumped_micros: AtomicI64,
}

impl Pace {
    /// A clock that is `ppm` millionths fast and whose wall clock is off by `wall_micros`.
    pub fn new(offset_micros: u64, ppm: i64, wall_micros: i64) -> Arc<Self> {
        Arc::new(Pace {
            offset_micros,
            ppm,
            wall_micros: AtomicI64::new(wall_micros),
            jumped_micros: AtomicI64::new(0),
        })
    }

    /// Steps the wall clock, as an administrator or a time service does.
    pub fn step_wall(&self, by_micros: i64) {
        self.wall_micros.fetch_add(by_micros, Ordering::Relaxed);
    }

    /// Steps the monotonic clock, which a correct clock never does.
    pub fn jump(&self, by_micros: i64) {
        self.jumped_micros.fetch_add(by_micros, Ordering::Relaxed);
    }

    fn elapsed_nanos(&self, true_nanos: u64) -> u64 {
        let drift = i128::from(true_nanos) * i128::from(self.ppm) / 1_000_000;
        let start = i128::from(self.offset_micros) * 1000;
        let jumped = i128::from(self.jumped_micros.load(Ordering::Relaxed)) * 1000;
        u64::try_from(start + i128::from(true_nanos) + drift + jumped).unwrap_or(0)
    }

    /// Returns the wall clock's value at `true_micros`.
    pub fn wall_micros(&self, true_micros: u64) -> u64 {
        self.wall(true_micros)
    }

    fn wall(&self, true_micros: u64) -> u64 {
        (BEGAN_MICROS + true_micros).saturating_add_signed(self.wall_micros.load(Ordering::Relaxed))
    }

    /// Returns a server's clock at `true_micros`, in microseconds of Unix time. The server reports this clock and
    /// expires keys by it. The clock has both an offset and a drift.
    pub fn server_micros(&self, true_micros: u64) -> u64 {
        let elapsed_micros = self.elapsed_nanos(true_micros * 1000) / 1000;
        (self.wall(0) + elapsed_micros).saturating_sub(self.offset_micros)
    }
}

/// One client's clock.
pub struct ClientClock {
    began: Instant,
    pace: Arc<Pace>,
}

impl ClientClock {
    /// Creates a clock that starts with the run and advances at `pace`.
    pub fn new(began: Instant, pace: Arc<Pace>) -> Self {
        ClientClock { began, pace }
    }
}

impl Clock for ClientClock {
    fn now(&self) -> BootTime {
        let nanos = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        BootTime::from_nanos(self.pace.elapsed_nanos(nanos))
    }

    fn wall_micros(&self) -> u64 {
        let micros = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.pace.wall(micros)
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_millis(50)
    }
}
