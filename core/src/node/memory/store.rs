//! A server's data and what is said to it, in the words that a real server gets. No clock and no randomness: time
//! is an argument.

use crate::error::Fault;
use crate::node::memory::commands::{Commands, Publish};
use crate::node::memory::keyspace::Keyspace;
use crate::node::memory::lua::{self, Value};
use crate::protocol::{Capabilities, Encoded, Frame, Reply, Request, RespValue, parse};
use crate::types::{InjectedBug, InjectedBugs, Keys};

#[cfg(any(test, feature = "testing"))]
use crate::node::memory::keyspace::Data;
#[cfg(any(test, feature = "testing"))]
use crate::types::is_own_format;

/// One server's data. Every line runs to its end before the next one begins, as on a server.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    keys: Keyspace,
    /// Safety rules of the scripts broken on purpose, in tests.
    planted: InjectedBugs,
}

impl MemoryStore {
    /// Runs a command in the words for a server that can do this. `now_micros` is what the server's clock shows, in
    /// microseconds of Unix time.
    ///
    /// `publish` stands for a publish on a client's channel: it passes on the number of the waiter that is called,
    /// and says whether anybody listens.
    pub fn run(
        &mut self,
        now_micros: u64,
        request: &Request,
        can: &Capabilities,
        publish: &mut dyn FnMut(&crate::protocol::ClientId, u64) -> bool,
    ) -> Result<Reply, Fault> {
        let said = request.encode(can, |speech| {
            let lines = speech.frames();
            let said = lines.map(|line| self.run_frame(now_micros, speech, line, publish));
            said.collect::<Vec<_>>()
        });
        parse(request, can, said?)
    }

    /// True where nobody has any of these keys.
    pub(super) fn is_free(&self, keys: &Keys, now_micros: u64) -> bool {
        let is_there = |part: &Keys| self.keys.get(part.lock().as_bytes(), now_micros / 1000);
        keys.parts().iter().all(|part| is_there(part).is_none())
    }

    /// Runs one line of a command, which is a command of its own for a server.
    pub fn run_frame(
        &mut self,
        now_micros: u64,
        speech: &Encoded,
        line: Frame,
        publish: Publish<'_>,
    ) -> RespValue {
        let mut commands = Commands {
            keys: &mut self.keys,
            now_micros,
            publish,
        };
        let mut words = speech.args_of(line);
        let Some(script) = line.script else {
            if self.planted.has(InjectedBug::RenewalShortens) && words.last() == Some(&&b"GT"[..]) {
                words.pop();
            }
            return commands
                .run(&words)
                .map_or_else(|error| *error, Value::into_resp);
        };
        // As the protocol has it: the number of keys, the keys, and the arguments.
        let keys = words
            .first()
            .and_then(|count| std::str::from_utf8(count).ok());
        let keys = keys.and_then(|count| count.parse().ok()).unwrap_or(0);
        let words = words
            .get(1..)
            .and_then(|words| words.split_at_checked(keys));
        let (keys, arguments) = words.unwrap_or_default();
        lua::run(script, &self.planted, [keys, arguments], &mut commands)
    }
}

/// One live lock, as an oracle of a test sees it.
#[cfg(any(test, feature = "testing"))]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveLock {
    /// The key.
    pub key: String,
    /// The owner in it.
    pub value: Vec<u8>,
    /// How long it still lives, rounded up; `None` for ever.
    pub ttl_ms: Option<u64>,
}

/// What others do to a server behind the engine's back, and what they see there.
#[cfg(any(test, feature = "testing"))]
impl MemoryStore {
    /// A server without data whose scripts break a rule.
    pub fn planted(planted: InjectedBugs) -> Self {
        MemoryStore {
            planted,
            ..MemoryStore::default()
        }
    }

    /// Writes a key as a foreign library would, or any other key; without ttl it lives for ever,
    /// with a ttl of 0 it is gone at once.
    pub fn set_foreign(&mut self, now_micros: u64, key: &str, value: &[u8], ttl_ms: Option<u64>) {
        self.write(now_micros, key, Data::Text(value.into()), ttl_ms);
    }

    /// Writes a key of another type, as another library's lock format.
    pub fn set_other_type(&mut self, now_micros: u64, key: &str, ttl_ms: Option<u64>) {
        self.write(now_micros, key, Data::Other, ttl_ms);
    }

    fn write(&mut self, now_micros: u64, key: &str, value: Data, ttl_ms: Option<u64>) {
        let now_ms = now_micros / 1000;
        let expires_ms = ttl_ms.map(|ms| now_ms + ms);
        self.keys.set(key.as_bytes(), value, expires_ms, now_ms);
    }

    /// Loses all data.
    pub fn wipe(&mut self) {
        self.keys = Keyspace::default();
    }

    /// Everything that stands here as text, by key: of a sorted set each member with its score.
    pub fn contents(&self, now_micros: u64) -> std::collections::BTreeMap<String, String> {
        let text = String::from_utf8_lossy;
        let shown = |value: &Data| match value {
            Data::Text(value) => text(value).into_owned(),
            Data::Sorted(scores) => {
                let scores = scores.iter();
                let scores = scores.map(|(member, score)| format!("{}={score}", text(member)));
                scores.collect::<Vec<_>>().join(" ")
            }
            Data::Other => "?".to_owned(),
        };
        let live = self.keys.iter(now_micros / 1000);
        live.map(|(key, value, _)| (text(key).into_owned(), shown(value)))
            .collect()
    }

    /// Whoever has a lock, and every place in a read/write lock, in the order of the keys. They are told by their
    /// owners, whose format nothing else has.
    pub fn dump(&self, now_micros: u64) -> Vec<LiveLock> {
        let now_ms = now_micros / 1000;
        let mut live = Vec::new();
        for (key, value, expires_ms) in self.keys.iter(now_ms) {
            let mut add = |owner: &[u8], ttl_ms| {
                if is_own_format(owner) {
                    live.push(LiveLock {
                        key: String::from_utf8_lossy(key).into_owned(),
                        value: owner.to_owned(),
                        ttl_ms,
                    });
                }
            };
            match value {
                Data::Text(text) => {
                    // Whoever sits in a read/write lock stands behind its mode and its operation.
                    let sitter = text.splitn(3, |byte| *byte == b':').nth(2);
                    let sitter =
                        sitter.filter(|_| text.starts_with(b"u:") || text.starts_with(b"w:"));
                    add(sitter.unwrap_or(text), expires_ms.map(|at| at - now_ms));
                }
                // Readers have their places until a time of their own; another set has their operations.
                Data::Sorted(scores) => {
                    for (owner, until_micros) in scores {
                        let left_micros = until_micros - now_micros as f64;
                        if left_micros > 0.0 {
                            add(owner, Some((left_micros / 1000.0).ceil() as u64));
                        }
                    }
                }
                Data::Other => {}
            }
        }
        live
    }
}
