//! The things compared: one embedded store, and real servers through the protocol's own words.

use std::time::{SystemTime, UNIX_EPOCH};

use quorlock::Fault;
use quorlock::testing::node::MemoryStore;
use quorlock::testing::protocol::{
    Capabilities, ClientId, Command, CompareDelete, Encoded, Frame, Reply, Request, RespValue,
    encode, parse, waiter_number,
};
use quorlock::testing::types::wake_channel;
use quorlock_test_support::{Reply as Resp, RespConnection, Server, ServerKind};

use crate::step::LISTENING;

/// What a command was answered, and which waiters were told.
pub(crate) struct Said {
    pub(crate) result: Result<Reply, Fault>,
    pub(crate) woken: Vec<u64>,
}

/// One of the things compared.
pub(crate) trait Target {
    fn name(&self) -> String;
    fn run(&mut self, command: &Command) -> Said;
    /// Writes a string as somebody else.
    fn set(&mut self, key: &str, value: &str, ttl_ms: Option<u64>);
    /// Writes a key of another type.
    fn set_hash(&mut self, key: &str);
    /// Removes a key.
    fn remove(&mut self, key: &str);
}

/// The embedded store under the machine's clock.
pub(crate) struct Memory {
    store: MemoryStore,
    abilities: Capabilities,
}

impl Memory {
    pub(crate) fn new(abilities: Capabilities) -> Self {
        Memory {
            store: MemoryStore::default(),
            abilities,
        }
    }

    fn now(&self) -> u64 {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH);
        micros(wall.expect("after 1970"))
    }
}

impl Target for Memory {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn run(&mut self, command: &Command) -> Said {
        let (now, mut woken) = (self.now(), Vec::new());
        let mut publish = |client: &ClientId, waiter| {
            let listens = LISTENING.contains(&&*client.0);
            woken.extend(listens.then_some(waiter));
            listens
        };
        let request = Request::from(command.clone());
        let result = self.store.run(now, &request, &self.abilities, &mut publish);
        Said { result, woken }
    }

    fn set(&mut self, key: &str, value: &str, ttl_ms: Option<u64>) {
        self.store
            .set_foreign(self.now(), key, value.as_bytes(), ttl_ms);
    }

    fn set_hash(&mut self, key: &str) {
        self.store.set_other_type(self.now(), key, None);
    }

    fn remove(&mut self, key: &str) {
        self.store.set_foreign(self.now(), key, b"", Some(0));
    }
}

/// A real server, spoken to by one connection and listened to by another.
pub(crate) struct Real {
    server: Server,
    connection: RespConnection,
    ear: RespConnection,
    abilities: Capabilities,
}

impl Real {
    /// Starts a server that uses its own compare-and-delete command. Returns `None` if the server lacks a command that
    /// `abilities` needs.
    pub(crate) fn start(
        kind: ServerKind,
        mut abilities: Capabilities,
        prefix: &str,
    ) -> Option<Self> {
        let server = Server::start(kind);
        if abilities.msetex && !server.knows("MSETEX") {
            return None;
        }
        if abilities.compare_delete.is_some() {
            abilities.compare_delete = Some(match server.compare_delete()? {
                "DELEX" => CompareDelete::DelEx,
                _ => CompareDelete::DelIfEq,
            });
        }
        let connection = server.connect().expect("it has just started");
        let mut ear = server.connect().expect("it has just started");
        for client in LISTENING {
            ear.command(&["SUBSCRIBE", &wake_channel(prefix, client)])
                .expect("subscribes");
        }
        Some(Real {
            server,
            connection,
            ear,
            abilities,
        })
    }

    fn ask(&mut self, words: &[Vec<u8>]) -> Resp {
        self.connection.command(words).expect("the server answers")
    }

    fn order(&mut self, words: &[&str]) {
        let reply = self.connection.command(words).expect("the server answers");
        assert!(reply.error().is_none(), "{words:?}: {reply:?}");
    }

    /// The wake-up messages so far: what was published before the ping comes before its answer.
    fn woken(&mut self) -> Vec<u64> {
        let mut woken = Vec::new();
        let mut reply = self.ear.command(&["PING"]).expect("the server answers");
        while reply.items().first().and_then(Resp::text).as_deref() == Some("message") {
            let message = reply
                .items()
                .last()
                .and_then(Resp::text)
                .expect("a message");
            woken.push(waiter_number(message.as_bytes()).expect("a waiter"));
            reply = self.ear.read().expect("the server answers");
        }
        woken
    }
}

impl Target for Real {
    fn name(&self) -> String {
        format!("{:?} {}", self.server.kind(), self.server.version())
    }

    fn run(&mut self, command: &Command) -> Said {
        let result = encode(command, &self.abilities).and_then(|speech| {
            let lines = speech.frames().map(|line| words(&speech, line));
            let said: Vec<RespValue> = lines.map(|words| raw(self.ask(&words))).collect();
            parse(command, &self.abilities, said)
        });
        Said {
            result,
            woken: self.woken(),
        }
    }

    fn set(&mut self, key: &str, value: &str, ttl_ms: Option<u64>) {
        match ttl_ms {
            Some(ms) => self.order(&["SET", key, value, "PX", &ms.to_string()]),
            None => self.order(&["SET", key, value]),
        }
    }

    fn set_hash(&mut self, key: &str) {
        self.order(&["DEL", key]);
        self.order(&["HSET", key, "field", "1"]);
    }

    fn remove(&mut self, key: &str) {
        self.order(&["DEL", key]);
    }
}

fn words(speech: &Encoded, line: Frame) -> Vec<Vec<u8>> {
    let call = line.script.map(|script| ["EVAL", script.body()]);
    let call = call.iter().flatten().map(|word| word.as_bytes());
    call.chain(speech.args_of(line))
        .map(<[u8]>::to_vec)
        .collect()
}

fn raw(reply: Resp) -> RespValue {
    match reply {
        Resp::Simple(text) if text == "OK" => RespValue::Okay,
        Resp::Error(text) => {
            let (code, rest) = text.split_once(' ').unwrap_or((&text, ""));
            RespValue::Error(code.to_owned(), rest.to_owned())
        }
        Resp::Int(number) => RespValue::Int(number),
        Resp::Bulk(Some(bytes)) => RespValue::Bytes(bytes),
        Resp::Bulk(None) | Resp::Null => RespValue::Nil,
        Resp::Array(items) => RespValue::List(items.into_iter().map(raw).collect()),
        _ => RespValue::Other,
    }
}

pub(crate) fn micros(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_micros()).expect("fits for 500 000 years")
}
