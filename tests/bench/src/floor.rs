//! The floor: a minimal lock that uses only the `redis` crate, as the baseline for the benchmarks.
//!
//! It has one multiplexed connection per node, sends to all nodes concurrently, and returns when a majority has
//! replied. It has no validity check, cleanup, waiting, renewal or node timeout.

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

/// The maximum number of concurrent callers in any benchmark.
const LANES_MAX: usize = 100;

/// Connections to all nodes.
pub(crate) struct Floor {
    nodes: Vec<MultiplexedConnection>,
    release_digest: String,
    last: Cell<u64>,
}

/// The number of the acquire or release that a reply belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Step(u64);

/// A lock that the floor has acquired.
pub(crate) struct Lock {
    key: String,
    token: String,
}

async fn send(
    mut node: MultiplexedConnection,
    command: Rc<Cmd>,
    step: Step,
) -> (Step, RedisResult<Value>) {
    (step, node.send_packed_command(&command).await)
}

impl Floor {
    /// Connects and loads the release script. Call it on the runtime that will run the cycles.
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
                .expect("the test server has a valid URL");
            let settings = info
                .redis_settings()
                .clone()
                .set_protocol(ProtocolVersion::RESP3);
            let info = info
                .set_redis_settings(settings)
                .set_tcp_settings(TcpSettings::default().set_nodelay(true));
            // The buffer must fit every lane. An acquire that waits for buffer space can be overtaken by its own
            // release.
            let config = AsyncConnectionConfig::new()
                .set_response_timeout(None)
                .set_pipeline_buffer_size(LANES_MAX * 2);
            let client = Client::open(info).expect("the test server has a valid URL");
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

    /// Returns the state for one caller.
    pub(crate) fn lane(&self) -> Lane<'_> {
        Lane {
            floor: self,
            pending: FuturesUnordered::new(),
        }
    }
}

/// One caller of the floor, which sends one request at a time.
///
/// It keeps polling requests after a majority has replied, because dropping a future would cancel its unsent command.
pub(crate) struct Lane<'a> {
    floor: &'a Floor,
    pending: FuturesUnordered<PendingReply>,
}

type PendingReply = std::pin::Pin<Box<dyn Future<Output = (Step, RedisResult<Value>)>>>;

impl Lane<'_> {
    /// Acquires and releases.
    pub(crate) async fn cycle(&mut self, name: &str) {
        let lock = self.acquire(name).await;
        self.release(lock).await;
    }

    /// Acquires the lock `name` in one round trip to a majority.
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

    /// Releases the lock in one round trip to a majority.
    pub(crate) async fn release(&mut self, lock: Lock) {
        let mut command = redis::cmd("EVALSHA");
        command.arg(&self.floor.release_digest).arg(1);
        command.arg(lock.key).arg(lock.token);
        self.round(command).await;
    }

    /// Sends `command` to all nodes, and returns when it has succeeded on a majority.
    async fn round(&mut self, command: Cmd) {
        let command = Rc::new(command);
        self.floor.last.set(self.floor.last.get() + 1);
        let step = Step(self.floor.last.get());
        for node in &self.floor.nodes {
            self.pending
                .push(Box::pin(send(node.clone(), Rc::clone(&command), step)));
        }
        let quorum = self.floor.nodes.len() / 2 + 1;
        let mut yes = 0;
        while yes < quorum {
            let (of, answer) = self
                .pending
                .next()
                .await
                .expect("the command succeeds on a majority");
            let answer = answer.expect("the server answers");
            if of == step && matches!(answer, Value::Okay | Value::Int(1)) {
                yes += 1;
            }
        }
    }

    /// Waits for all outstanding replies.
    pub(crate) async fn finish(mut self) {
        let rest = async { while self.pending.next().await.is_some() {} };
        tokio::time::timeout(FINISH_TIMEOUT, rest)
            .await
            .expect("the servers answer");
    }
}
