//! The trace of a run. It hashes every event, and also stores each event as text in verbose mode.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The events of a run, in order.
pub struct Trace {
    inner: Mutex<Inner>,
}

struct Inner {
    hash: u64,
    events: u64,
    lines: Option<Vec<String>>,
}

impl Trace {
    /// Creates an empty trace. If `verbose` is true, it stores every event as text.
    pub fn new(verbose: bool) -> Self {
        Trace {
            inner: Mutex::new(Inner {
                hash: 0xcbf2_9ce4_8422_2325,
                events: 0,
                lines: verbose.then(Vec::new),
            }),
        }
    }

    /// Records an event at `at` microseconds, with its kind, numbers and description.
    pub fn note(&self, at: u64, kind: &str, numbers: &[u64], words: impl FnOnce() -> String) {
        let mut inner = self.lock();
        inner.events += 1;
        let mut hash = inner.hash;
        let mut mix = |bytes: &[u8]| {
            for byte in bytes {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
            }
        };
        mix(&at.to_le_bytes());
        mix(kind.as_bytes());
        numbers.iter().for_each(|number| mix(&number.to_le_bytes()));
        if let Some(lines) = &mut inner.lines {
            let words = words();
            mix(words.as_bytes());
            let (ms, micros) = (at / 1000, at % 1000);
            lines.push(format!("{ms:>7}.{micros:03} {kind:<9} {numbers:?} {words}"));
        }
        inner.hash = hash;
    }

    /// Returns the current hash and the number of events.
    pub fn digest(&self) -> (u64, u64) {
        let inner = self.lock();
        (inner.hash, inner.events)
    }

    /// Takes the stored event descriptions. There are none unless the trace is verbose.
    pub fn take_lines(&self) -> Vec<String> {
        self.lock().lines.take().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
