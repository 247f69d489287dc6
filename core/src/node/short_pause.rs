//! What a client with one or two nodes knows about a server that may have lost its data. `scripts/marker.lua` decides
//! from it how long that server pauses. See "One or two nodes" in `docs/internals/proofs.md`.
//!
//! A *run* is one process of a server. A *witness* is a client that was connected to another run so recently that locks
//! from that run may still be held.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tokio::time::Instant;

use crate::protocol::{Marker, MarkerState, is_same_run};
use crate::types::Ttl;

/// The marker that a node's latest connection had, and when that connection ended.
#[derive(Debug, Clone, Default)]
pub struct Witness(Option<(Arc<Marker>, Instant)>);

impl Witness {
    /// Records that a connection has ended on which `marker` applied.
    pub fn disconnected(&mut self, marker: &Arc<Marker>) {
        self.0 = Some((Arc::clone(marker), Instant::now()));
    }

    /// Returns the maximum TTL that was in use before `run`, if this client is a witness. `own` is the client's maximum.
    pub fn ttl(&self, run: Option<&str>, own: Ttl) -> Option<Ttl> {
        let (marker, ended_at) = self.0.as_ref()?;
        let ttl = Ttl::from_millis(marker.ttl_max_ms).map_or(own, |ttl| ttl.max(own));
        let runs = marker.run.as_deref().zip(run);
        let is_same = runs.is_some_and(|(old, new)| is_same_run(old, new));
        // A shard uses another marker after its slots have moved. That marker must not end the shard's pause.
        let was_paused = marker.state == MarkerState::NotVoting;
        ((!is_same || was_paused) && ended_at.elapsed() < ttl.as_duration()).then_some(ttl)
    }
}

/// Hashes of the runs that this process has seen vote. A marker that is missing on such a run was flushed, so a test
/// suite that creates a client for each test waits for no grace.
///
/// It takes no lock, so it survives a fork. It has the latest 64 runs, and an older run only waits for the grace again.
#[derive(Debug)]
pub struct VotingRuns {
    hashes: [AtomicU64; 64],
    /// The number of runs that were inserted.
    count: AtomicUsize,
}

impl VotingRuns {
    const fn new() -> Self {
        VotingRuns {
            hashes: [const { AtomicU64::new(0) }; 64],
            count: AtomicUsize::new(0),
        }
    }

    /// Returns the runs of this process.
    pub fn of_process() -> &'static VotingRuns {
        static RUNS: VotingRuns = VotingRuns::new();
        &RUNS
    }

    /// Records that `run` votes.
    pub fn insert(&self, run: &str) {
        if !self.contains(run) {
            let oldest = self.count.fetch_add(1, Ordering::Relaxed) % self.hashes.len();
            self.hashes[oldest].store(hash_of(run), Ordering::Relaxed);
        }
    }

    /// Returns true if `run` has voted.
    pub fn contains(&self, run: &str) -> bool {
        let hash = hash_of(run);
        (self.hashes.iter()).any(|known| known.load(Ordering::Relaxed) == hash)
    }
}

fn hash_of(run: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_run_is_forgotten() {
        let runs = VotingRuns::new();
        for run in (0..=64).flat_map(|run| [run, run]) {
            runs.insert(&run.to_string());
        }
        assert!(!runs.contains("0"));
        assert!((1..=64).all(|run| runs.contains(&run.to_string())));
    }
}
