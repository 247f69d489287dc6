//! Measures how long the machine kept threads from running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long a watcher thread sleeps between two readings of the clock.
const TICK: Duration = Duration::from_millis(1);

/// A shorter gap between two readings is ordinary timer inaccuracy.
const GAP_MIN: Duration = Duration::from_millis(2);

/// Limits the cost of watching a large machine.
const THREADS_MAX: usize = 8;

/// Runs one thread per CPU that sleeps for 1 ms at a time and records each late wake-up.
///
/// The threads share no lock with the code under test, so a hang in that code is not recorded as a pause.
#[derive(Debug)]
pub struct PauseWatcher {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<Gap>>>,
}

/// The start and the end of a late wake-up, measured from the start of the watcher.
type Gap = (Duration, Duration);

impl PauseWatcher {
    /// Starts watching.
    pub fn start() -> PauseWatcher {
        let (stop, started) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let spawn = |index| {
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                pin(index);
                watch(started, &stop)
            })
        };
        let threads = (0..cpus.min(THREADS_MAX)).map(spawn).collect();
        PauseWatcher { stop, threads }
    }

    /// Stops watching and returns the delays since the start.
    pub fn stop(mut self) -> Delays {
        self.stop.store(true, Ordering::Relaxed);
        let threads = self.threads.drain(..);
        Delays::new(threads.flat_map(|thread| thread.join().expect("no panic")))
    }
}

impl Drop for PauseWatcher {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn watch(started: Instant, stop: &AtomicBool) -> Vec<Gap> {
    let (mut gaps, mut last) = (Vec::new(), Duration::ZERO);
    loop {
        // The flag is read before the clock, so that a pause just before the stop is recorded.
        let is_last = stop.load(Ordering::Relaxed);
        let now = started.elapsed();
        if now - last >= GAP_MIN {
            gaps.push((last, now));
        }
        if is_last {
            return gaps;
        }
        last = now;
        thread::sleep(TICK);
    }
}

/// Pins this thread to one of the allowed CPUs, because a hypervisor can pause a single CPU.
#[cfg(target_os = "linux")]
fn pin(index: usize) {
    use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
    let this = nix::unistd::Pid::from_raw(0);
    let allowed = sched_getaffinity(this).unwrap_or_default();
    let mut cpus = (0..CpuSet::count()).filter(|&cpu| allowed.is_set(cpu) == Ok(true));
    let mut one = CpuSet::new();
    if cpus.nth(index).is_some_and(|cpu| one.set(cpu).is_ok()) {
        // If pinning is forbidden, the thread still detects a pause of the whole machine.
        let _ = sched_setaffinity(this, &one);
    }
}

#[cfg(not(target_os = "linux"))]
fn pin(_index: usize) {}

/// The late wake-ups that a [`PauseWatcher`] recorded.
#[derive(Debug, Clone)]
pub struct Delays {
    longest: Duration,
    /// Sorted. Overlapping gaps of different CPUs are merged.
    merged: Vec<Gap>,
}

impl Delays {
    pub(crate) fn new(gaps: impl IntoIterator<Item = Gap>) -> Delays {
        let mut gaps: Vec<Gap> = gaps.into_iter().collect();
        gaps.sort();
        let (mut longest, mut merged) = (Duration::ZERO, Vec::<Gap>::new());
        for (start, end) in gaps {
            longest = longest.max(end - start);
            match merged.last_mut() {
                Some(last) if start <= last.1 => last.1 = last.1.max(end),
                _ => merged.push((start, end)),
            }
        }
        Delays { longest, merged }
    }

    /// Returns the longest time for which a watcher thread did not run.
    pub fn longest(&self) -> Duration {
        self.longest
    }

    /// Returns the largest total delay in any period of length `window`.
    pub fn within(&self, window: Duration) -> Duration {
        let total_from = |first: usize| {
            let until = self.merged[first].0 + window;
            let inside = self.merged[first..].iter().take_while(|gap| gap.0 < until);
            inside.map(|&(start, end)| end.min(until) - start).sum()
        };
        let totals = (0..self.merged.len()).map(total_from);
        totals.max().unwrap_or_default()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    pub(crate) fn delays(gaps: &[(u64, u64)]) -> Delays {
        Delays::new(gaps.iter().map(|&(start, end)| (ms(start), ms(end))))
    }

    #[test]
    fn overlapping_gaps_count_once_and_do_not_form_a_longer_pause() {
        let delays = delays(&[(100, 250), (0, 150), (120, 130)]);
        assert_eq!(delays.longest(), ms(150));
        assert_eq!(delays.within(ms(1_000)), ms(250));
    }

    #[test]
    fn only_gaps_inside_one_window_are_added() {
        let delays = delays(&[(0, 10), (500, 520), (540, 580), (900, 910)]);
        assert_eq!(delays.within(ms(50)), ms(40));
        assert_eq!(delays.within(ms(70)), ms(50));
        assert_eq!(delays.within(ms(100)), ms(60));
    }
}
