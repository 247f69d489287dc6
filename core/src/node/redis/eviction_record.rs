//! Shares between clients when a server that hides `maxmemory` last evicted a key.
//!
//! A new client assumes recent evictions if such a server has evicted keys and is close to its peak memory. A database
//! that grows on a larger plan looks the same. Clients therefore store `evicted_keys` in the *eviction record*, with the
//! time at which they first saw that count. If the count is still the same, no key has been evicted since that time.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Fault;
use crate::node::redis::connection::Connection;
use crate::node::redis::settings::{NodeConfig, tagged_key};
use crate::protocol::{Capabilities, Command, EVICTIONS, Encoded, Reply, RespValue, parse};

/// The shortest time between one connection's updates of the record.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// What one connection knows about the eviction record.
pub(super) struct EvictionRecord {
    key: String,
    /// The count in the record, when it was last read.
    count: Option<u64>,
    updated_at: Option<Instant>,
}

impl EvictionRecord {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let key = format!("{}quorlock:evictions", config.settings.key_prefix);
        EvictionRecord {
            key: tagged_key(&key, config.settings.tag()),
            count: None,
            updated_at: None,
        }
    }

    /// Records the evictions of a server to which no client has connected before. They cannot have taken a lock.
    pub(super) async fn start(&self, connection: &mut Connection) -> Result<(), Fault> {
        let replies = connection
            .exchange(&[Encoded::plain(&["INFO", "stats"])])
            .await?;
        if let Ok(Reply::Info(info)) = parse(&Command::Info, &Capabilities::default(), replies)
            && info.evicted_keys > Some(0)
        {
            connection
                .exchange(&[self.call(info.evicted_keys, true)])
                .await?;
        }
        Ok(())
    }

    /// Returns the call that is due, if any. `evicted` is the latest count, or `None` before the first reading.
    pub(super) fn take_due(&mut self, evicted: Option<u64>, now: Instant) -> Option<Encoded> {
        if evicted.is_some() {
            if !self.needs_update(evicted, now) {
                return None;
            }
            self.updated_at = Some(now);
        }
        Some(self.call(evicted, false))
    }

    /// Returns true if `evicted` must be recorded now.
    pub(super) fn needs_update(&self, evicted: Option<u64>, now: Instant) -> bool {
        self.count != evicted && self.updated_at.is_none_or(|at| now - at >= UPDATE_INTERVAL)
    }

    /// Applies the reply to a call. Returns for how long the count has been `evicted`, if the record shows that.
    pub(super) fn read(&mut self, reply: &RespValue, evicted: Option<u64>) -> Option<Duration> {
        let RespValue::List(fields) = reply else {
            return None;
        };
        let [RespValue::Int(count), RespValue::Int(age_ms)] = fields[..] else {
            return None;
        };
        self.count = u64::try_from(count).ok();
        let age = Duration::from_millis(u64::try_from(age_ms).ok()?);
        (self.count == evicted).then_some(age)
    }

    fn call(&self, evicted: Option<u64>, precedes_locks: bool) -> Encoded {
        let mut call = Encoded::new();
        call.call_script(&EVICTIONS, [&self.key].into_iter());
        match evicted {
            Some(count) => call.number(count),
            None => call.arg(b""),
        }
        call.flag(precedes_locks);
        call
    }
}
