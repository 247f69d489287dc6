//! Provides the node tests with a node whose driver task is running, and with constructors for commands.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::config::{NodeAddress, SecretSources, TlsSettings};
use quorlock::testing::node::{
    CancelFlag, ConnectionState, Mailbox, Node, RedisNode, RedisPipeline, RedisSettings, Responder,
    Submission,
};
use quorlock::testing::protocol::{
    Capabilities, Claim, ClientId, Command, QueuePosition, Release, Reply, WaiterId, Wake,
};
use quorlock::testing::types::{Entropy, FencingToken, Keys, OwnerLabel, OwnerToken, Ttl};
use quorlock::{Fault, FaultClass};
use quorlock_test_support::Server;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

pub(crate) const PREFIX: &str = "app:";
pub(crate) const CLIENT: &str = "c1";
/// A timeout that only a hanging operation reaches.
pub(crate) const LONG: Duration = Duration::from_secs(10);

/// A weak source of random bytes, which is enough to make tokens unique.
pub(crate) struct TestEntropy;

impl Entropy for TestEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let number = RandomState::new().build_hasher().finish();
            chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
        }
    }
}

/// The node settings that a test can override.
pub(crate) struct NodeOptions {
    pub(crate) stall_after: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) prefix: &'static str,
    pub(crate) plain_claims: bool,
    pub(crate) pipeline: RedisPipeline,
    pub(crate) tls: TlsSettings,
    pub(crate) sources: SecretSources,
}

impl Default for NodeOptions {
    fn default() -> Self {
        NodeOptions {
            stall_after: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(3),
            prefix: PREFIX,
            plain_claims: false,
            pipeline: RedisPipeline::default(),
            tls: TlsSettings::default(),
            sources: SecretSources::default(),
        }
    }
}

/// A node whose driver task is running.
pub(crate) struct TestNode {
    pub(crate) node: Arc<RedisNode>,
    pub(crate) woken: mpsc::UnboundedReceiver<u64>,
    pub(crate) driver: JoinHandle<()>,
    connect_timeout: Duration,
}

impl TestNode {
    pub(crate) fn connect(url: &str) -> TestNode {
        TestNode::connect_with(url, NodeOptions::default())
    }

    pub(crate) fn connect_with(url: &str, options: NodeOptions) -> TestNode {
        let address = NodeAddress::parse("nodes[0]", url).expect("a valid URL");
        let (wake, woken) = mpsc::unbounded_channel();
        let settings = RedisSettings {
            connect_timeout: options.connect_timeout,
            stall_after: options.stall_after,
            tls: options.tls,
            sources: options.sources,
            wake_channel: format!("{}quorlock:wake:{CLIENT}", options.prefix),
            key_prefix: options.prefix.to_owned(),
            entropy: Arc::new(TestEntropy),
            bugs: Default::default(),
            network: None,
            plain_claims: options.plain_claims,
            restart_guard: None,
            shard: None,
        };
        let (node, driver) = RedisNode::with_pipeline(address, settings, wake, options.pipeline);
        let connect_timeout = options.connect_timeout;
        TestNode {
            node: Arc::new(node),
            woken,
            driver: tokio::spawn(driver),
            connect_timeout,
        }
    }

    /// Submits a command, and returns a handle to its reply.
    pub(crate) fn submit(&self, command: Command, cancelled: &CancelFlag) -> Pending {
        self.submit_within(self.connect_timeout, command, cancelled)
    }

    /// Submits a command that waits up to `wait` for a connection.
    pub(crate) fn submit_within(
        &self,
        wait: Duration,
        command: Command,
        cancelled: &CancelFlag,
    ) -> Pending {
        let answers = Mailbox::new();
        self.node.submit(Submission {
            command: command.into(),
            connect_by: Instant::now() + wait,
            cancelled: cancelled.clone(),
            responder: Responder::new(0, answers.clone()),
        });
        Pending(answers)
    }

    pub(crate) async fn run(&self, command: Command) -> Result<Reply, Fault> {
        self.submit(command, &CancelFlag::default()).get().await
    }

    /// Waits until the connection state satisfies `predicate`, and returns that state.
    pub(crate) async fn wait_for_state(
        &self,
        mut predicate: impl FnMut(&ConnectionState) -> bool,
    ) -> ConnectionState {
        let mut state = self.node.connection_state();
        let found = timeout(LONG, state.wait_for(|state| predicate(state))).await;
        found
            .expect("the connection reaches the expected state")
            .expect("the driver is running")
            .clone()
    }

    /// Waits until the node is connected, and returns the connection's epoch and the server's capabilities.
    pub(crate) async fn up(&self) -> (u64, Capabilities) {
        match self
            .wait_for_state(|state| matches!(state, ConnectionState::Up { .. }))
            .await
        {
            ConnectionState::Up {
                epoch,
                capabilities,
                ..
            } => (epoch, capabilities),
            other => panic!("not up: {other:?}"),
        }
    }

    /// Waits until the node is disconnected with a fault of this class, and returns the fault.
    pub(crate) async fn down(&self, class: FaultClass) -> Fault {
        match self
            .wait_for_state(
                |state| matches!(state, ConnectionState::Down(fault) if fault.class == class),
            )
            .await
        {
            ConnectionState::Down(fault) => fault,
            other => panic!("not down: {other:?}"),
        }
    }
}

/// A handle to the reply of a submitted command.
pub(crate) struct Pending(Arc<Mailbox>);

impl Pending {
    /// Waits for the reply. A second reply is impossible, because replying consumes the `Responder`.
    pub(crate) async fn get(self) -> Result<Reply, Fault> {
        let answered = timeout(LONG, self.0.next()).await;
        answered.expect("every submission is answered").result
    }
}

pub(crate) fn keys(name: &str) -> Keys {
    Keys::new(PREFIX, name).expect("a valid name")
}

pub(crate) fn token() -> OwnerToken {
    OwnerToken::random(&TestEntropy, &OwnerLabel::new("host", 1, "test", ""))
}

pub(crate) fn claim(name: &str, token: &OwnerToken) -> Claim {
    let ttl = Ttl::from_millis(60_000).expect("in bounds");
    Claim {
        keys: keys(name),
        token: token.clone(),
        ttl,
        proposal: None,
        respects_queue: false,
        queued_since: None,
        checks_flag: false,
        ignores_memory_limit: false,
        is_backed: false,
    }
}

pub(crate) fn acquire(name: &str, token: &OwnerToken) -> Command {
    Command::Acquire(claim(name, token))
}

pub(crate) fn release_of(name: &str, token: &OwnerToken) -> Release {
    let (keys, token) = (keys(name), token.clone());
    Release {
        keys,
        token,
        fence: None,
        tombstone_ms: 0,
        spent: None,
        wake: Wake::IfFree,
        requeue: None,
    }
}

pub(crate) fn release(name: &str, token: &OwnerToken) -> Command {
    Command::Release(release_of(name, token))
}

pub(crate) fn waiter(number: u64) -> WaiterId {
    WaiterId {
        client: ClientId(CLIENT.into()),
        number,
    }
}

pub(crate) fn position(number: u64, score: Option<u64>) -> QueuePosition {
    QueuePosition {
        waiter: waiter(number),
        heartbeat_ms: 60_000,
        score,
        index: 0,
        followers: 0,
        omits_slots: false,
    }
}

pub(crate) fn fence(number: u64) -> FencingToken {
    FencingToken::new(number).expect("in bounds")
}

/// Returns the number of keys on a server, excluding the permanent key of the fencing counters.
pub(crate) fn keys_left(server: &Server) -> i64 {
    let counters = [PREFIX, "quorlock:fence"].concat();
    let keys = server.command(&["DBSIZE"]).int();
    let counters = server.command(&["EXISTS", &counters]).int();
    keys.zip(counters)
        .map_or(-1, |(keys, counters)| keys - counters)
}
