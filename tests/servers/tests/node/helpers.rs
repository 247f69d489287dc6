//! A node with its driver, and short ways to say commands.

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
/// Longer than anything takes unless it hangs.
pub(crate) const LONG: Duration = Duration::from_secs(10);

/// Fresh bits; good enough for tokens that only must differ.
pub(crate) struct Dice;

impl Entropy for Dice {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let number = RandomState::new().build_hasher().finish();
            chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
        }
    }
}

/// What a test may want otherwise.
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
            stall_after: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(2),
            prefix: PREFIX,
            plain_claims: false,
            pipeline: RedisPipeline::default(),
            tls: TlsSettings::default(),
            sources: SecretSources::default(),
        }
    }
}

/// A node that is driven.
pub(crate) struct Driven {
    pub(crate) node: Arc<RedisNode>,
    pub(crate) woken: mpsc::UnboundedReceiver<u64>,
    pub(crate) driver: JoinHandle<()>,
    connect_timeout: Duration,
}

impl Driven {
    pub(crate) fn to(url: &str) -> Driven {
        Driven::with(url, NodeOptions::default())
    }

    pub(crate) fn with(url: &str, options: NodeOptions) -> Driven {
        let address = NodeAddress::parse("nodes[0]", url).expect("a valid URL");
        let (wake, woken) = mpsc::unbounded_channel();
        let settings = RedisSettings {
            connect_timeout: options.connect_timeout,
            stall_after: options.stall_after,
            tls: options.tls,
            sources: options.sources,
            wake_channel: format!("{}quorlock:wake:{CLIENT}", options.prefix),
            key_prefix: options.prefix.to_owned(),
            entropy: Arc::new(Dice),
            bugs: Default::default(),
            network: None,
            plain_claims: options.plain_claims,
            restart_guard: None,
            shard: None,
        };
        let (node, driver) = RedisNode::with_pipeline(address, settings, wake, options.pipeline);
        let connect_timeout = options.connect_timeout;
        Driven {
            node: Arc::new(node),
            woken,
            driver: tokio::spawn(driver),
            connect_timeout,
        }
    }

    /// Submits and gives where the answer will come.
    pub(crate) fn submit(&self, command: Command, void: &CancelFlag) -> Pending {
        self.submit_within(self.connect_timeout, command, void)
    }

    /// Submits what may wait so long for a connection.
    pub(crate) fn submit_within(
        &self,
        wait: Duration,
        command: Command,
        void: &CancelFlag,
    ) -> Pending {
        let answers = Mailbox::new();
        self.node.submit(Submission {
            command: command.into(),
            connect_by: Instant::now() + wait,
            cancelled: void.clone(),
            responder: Responder::new(0, answers.clone()),
        });
        Pending(answers)
    }

    pub(crate) async fn ask(&self, command: Command) -> Result<Reply, Fault> {
        self.submit(command, &CancelFlag::default()).get().await
    }

    /// Waits for a link that is as wished.
    pub(crate) async fn link(
        &self,
        mut wished: impl FnMut(&ConnectionState) -> bool,
    ) -> ConnectionState {
        let mut link = self.node.connection_state();
        let found = timeout(LONG, link.wait_for(|link| wished(link))).await;
        found
            .expect("the link comes to it")
            .expect("the driver lives")
            .clone()
    }

    /// Waits for a connection: its number and what can be done there.
    pub(crate) async fn up(&self) -> (u64, Capabilities) {
        match self
            .link(|link| matches!(link, ConnectionState::Up { .. }))
            .await
        {
            ConnectionState::Up {
                epoch,
                capabilities: abilities,
                ..
            } => (epoch, abilities),
            other => panic!("not up: {other:?}"),
        }
    }

    /// Waits until the link is down for a reason of this class.
    pub(crate) async fn down(&self, class: FaultClass) -> Fault {
        match self
            .link(|link| matches!(link, ConnectionState::Down(fault) if fault.class == class))
            .await
        {
            ConnectionState::Down(fault) => fault,
            other => panic!("not down: {other:?}"),
        }
    }
}

/// An answer that is to come.
pub(crate) struct Pending(Arc<Mailbox>);

impl Pending {
    /// The answer. That there is only one needs no look: giving it uses the way back up.
    pub(crate) async fn get(self) -> Result<Reply, Fault> {
        let answered = timeout(LONG, self.0.next()).await;
        answered.expect("every submission is answered").result
    }
}

pub(crate) fn keys(name: &str) -> Keys {
    Keys::new(PREFIX, name).expect("a valid name")
}

pub(crate) fn token() -> OwnerToken {
    OwnerToken::random(&Dice, &OwnerLabel::new("host", 1, "test", ""))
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

pub(crate) fn place(number: u64, score: Option<u64>) -> QueuePosition {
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

/// Keys on a server beside the fencing counters, which stay.
pub(crate) fn keys_left(server: &Server) -> i64 {
    let counters = [PREFIX, "quorlock:fence"].concat();
    let keys = server.command(&["DBSIZE"]).int();
    let counters = server.command(&["EXISTS", &counters]).int();
    keys.zip(counters)
        .map_or(-1, |(keys, counters)| keys - counters)
}
