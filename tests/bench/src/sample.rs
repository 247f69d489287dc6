//! The measurements of one round, and the statistics that summarize them.

use std::time::Duration;

/// The measurements of one contender in one round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    /// How long each cycle took, in nanoseconds.
    pub(crate) cycles_ns: Vec<u64>,
    /// How long the round took.
    pub(crate) wall: Duration,
    /// The CPU time of this process during the round.
    pub(crate) cpu: Duration,
    /// The CPU time of all servers during the round, or zero if it was not measured.
    pub(crate) servers_cpu: Duration,
}

impl Sample {
    /// Returns the quantile `at` (0 to 1) of the cycle times in microseconds.
    pub(crate) fn micros_at(&self, at: f64) -> f64 {
        percentile(&self.cycles_ns, at) / 1e3
    }

    /// Cycles per second.
    pub(crate) fn per_second(&self) -> f64 {
        self.cycles_ns.len() as f64 / self.wall.as_secs_f64()
    }

    /// CPU time per cycle in microseconds.
    pub(crate) fn cpu_micros(&self) -> f64 {
        self.per_cycle(self.cpu)
    }

    /// CPU time of all servers per cycle in microseconds.
    pub(crate) fn servers_cpu_micros(&self) -> f64 {
        self.per_cycle(self.servers_cpu)
    }

    fn per_cycle(&self, cpu: Duration) -> f64 {
        cpu.as_secs_f64() * 1e6 / self.cycles_ns.len().max(1) as f64
    }
}

/// Returns the quantile `at` (0 to 1) of `values`, or 0 if `values` is empty.
pub(crate) fn percentile(values: &[u64], at: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let index = (sorted.len() as f64 * at) as usize;
    sorted
        .get(index.min(sorted.len().saturating_sub(1)))
        .map_or(0.0, |&value| value as f64)
}

/// Returns the median, or 0 if `values` is empty.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = values.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => 0.0,
        odd if odd % 2 == 1 => sorted[odd / 2],
        even => f64::midpoint(sorted[even / 2 - 1], sorted[even / 2]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_percentile_handle_odd_even_and_empty_input() {
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median([]), 0.0);
        assert_eq!(percentile(&[30, 10, 20], 0.5), 20.0);
        assert_eq!(percentile(&[30, 10, 20], 1.0), 30.0);
        assert_eq!(percentile(&[], 0.5), 0.0);
    }
}
