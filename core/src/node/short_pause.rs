//! What a client with one or two nodes knows about a server that may have lost its data. `scripts/marker.lua` decides
//! from it how long that server pauses. See "One or two nodes" in `docs/internals/proofs.md`.
//!
//! A *run* is one process of a server. A *witness* is a client that was connected to another run so recently that locks
//! from that run may still be held.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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
/// It takes no lock, so it survives a fork. A run that another one has overwritten only waits for the grace again.
#[derive(Debug)]
pub struct VotingRuns([AtomicU64; 64]);

impl VotingRuns {
    /// Returns the runs of this process.
    pub fn of_process() -> &'static VotingRuns {
        static RUNS: VotingRuns = VotingRuns([const { AtomicU64::new(0) }; 64]);
        &RUNS
    }

    /// Records that `run` votes.
    pub fn insert(&self, run: &str) {
        let (slot, hash) = self.slot(run);
        slot.store(hash, Ordering::Relaxed);
    }

    /// Returns true if `run` has voted.
    pub fn contains(&self, run: &str) -> bool {
        let (slot, hash) = self.slot(run);
        slot.load(Ordering::Relaxed) == hash
    }

    fn slot(&self, run: &str) -> (&AtomicU64, u64) {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(run);
        (&self.0[hash as usize % self.0.len()], hash)
    }
}
