//! The floor: a lock with the bare client library and nothing of what makes one safe.
//!
//! One multiplexed connection per node, all nodes at once, back at the majority. No validity, no
//! clean-up, no waiting, no renewal, no time limit per node.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, Cmd, IntoConnectionInfo, ProtocolVersion, RedisResult, Value,
};

/// The TTL of the floor's locks, which equals the engine's default.
pub(crate) const TTL_MS: u64 = 10_000;

/// The usual compare-and-delete script.
const RELEASE: &str = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";

/// Maximum wait for outstanding replies at the end of a round.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// No benchmark has more callers.
const LANES_MAX: usize = 100;

/// Connections to all nodes.
pub(crate) struct Floor {
    nodes: Vec<MultiplexedConnection>,
    release_digest: String,
    last: Cell<u64>,
}

/// Which half of a cycle an answer belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step(u64);

/// A lock that the floor has acquired.
pub(crate) struct Lock {
    key: String,
    token: String,
}

async fn put(
    mut node: MultiplexedConnection,
    command: Rc<Cmd>,
    step: Step,
) -> (Step, RedisResult<Value>) {
    (step, node.send_packed_command(&command).await)
}

impl Floor {
    /// Connects and loads the script; on the runtime that will drive the cycles.
    pub(crate) async fn connect(urls: &[String]) -> Floor {
        let mut floor = Floor {
            nodes: Vec::new(),
            release_digest: String::new(),
            last: Cell::new(0),
        };
        for url in urls {
            let info = url
                .as_str()
                .into_connection_info()
                .expect("a URL of the test support");
            let login = info
                .redis_settings()
                .clone()
                .set_protocol(ProtocolVersion::RESP3);
            let info = info
                .set_redis_settings(login)
                .set_tcp_settings(TcpSettings::default().set_nodelay(true));
            // With room for every lane: one that waits for room can be overtaken by its own release.
            let config = AsyncConnectionConfig::new()
                .set_response_timeout(None)
                .set_pipeline_buffer_size(LANES_MAX * 2);
            let client = Client::open(info).expect("a URL of the test support");
            let connected = client
                .get_multiplexed_async_connection_with_config(&config)
                .await;
            let mut node = connected.expect("the server runs");
            floor.release_digest = redis::cmd("SCRIPT")
                .arg("LOAD")
                .arg(RELEASE)
                .query_async(&mut node)
                .await
                .expect("the script compiles");
            floor.nodes.push(node);
        }
        floor
    }

    /// One caller's way through cycles.
    pub(crate) fn lane(&self) -> Lane<'_> {
        Lane {
            floor: self,
            pending: FuturesUnordered::new(),
        }
    }
}

/// A caller of the floor. Answers after the majority are left to finish while it goes on: a future
/// that is dropped would un-send its command.
pub(crate) struct Lane<'a> {
    floor: &'a Floor,
    pending: FuturesUnordered<Asking>,
}

type Asking = std::pin::Pin<Box<dyn Future<Output = (Step, RedisResult<Value>)>>>;

impl Lane<'_> {
    /// Acquires and releases.
    pub(crate) async fn cycle(&mut self, name: &str) {
        let taken = self.acquire(name).await;
        self.release(taken).await;
    }

    /// One round trip to a majority; what it took is to be given back.
    pub(crate) async fn acquire(&mut self, name: &str) -> Lock {
        // The token is as long as the engine's, but is not random.
        let token = format!("q1.{:040x}.bench-host/12345/rust/", self.floor.last.get());
        let mut command = redis::cmd("SET");
        command
            .arg(name)
            .arg(&token)
            .arg("NX")
            .arg("PX")
            .arg(TTL_MS);
        self.round(command).await;
        Lock {
            key: name.to_owned(),
            token,
        }
    }

    /// One round trip to a majority.
    pub(crate) async fn release(&mut self, lock: Lock) {
        let mut command = redis::cmd("EVALSHA");
        command.arg(&self.floor.release_digest).arg(1);
        command.arg(lock.key).arg(lock.token);
        self.round(command).await;
    }

    /// The same to all nodes; ends once a majority said yes.
    async fn round(&mut self, command: Cmd) {
        let command = Rc::new(command);
        self.floor.last.set(self.floor.last.get() + 1);
        let step = Step(self.floor.last.get());
        for node in &self.floor.nodes {
            self.pending
                .push(Box::pin(put(node.clone(), Rc::clone(&command), step)));
        }
        let quorum = self.floor.nodes.len() / 2 + 1;
        let mut yes = 0;
        while yes < quorum {
            let (of, answer) = self.pending.next().await.expect("a majority says yes");
            let answer = answer.expect("the server answers");
            if of == step && matches!(answer, Value::Okay | Value::Int(1)) {
                yes += 1;
            }
        }
    }

    /// Waits for what is still under way.
    pub(crate) async fn finish(mut self) {
        let rest = async { while self.pending.next().await.is_some() {} };
        tokio::time::timeout(FINISH_TIMEOUT, rest)
            .await
            .expect("the servers answer");
    }
}
