//! Tests rare races by forcing events into a specific order. Each test controls the connections between its clients and
//! the embedded nodes.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! `detach` turns a held lock into a ticket, with which another process can become the holder.
//! A worker adopts a ticket to become the holder of the ticket's lock.
//! The queue node of a lock is the one node that stores the lock's wait queue.
//! A slot is one numbered permit of a semaphore, stored as a separate key.

use std::cell::Cell;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorlock::testing::Parts;
use quorlock::testing::config::Settings;
use quorlock::testing::node::{
    ConnectionState, Mailbox, MemoryNode, MemoryServer, Node, Responder, Submission,
};
use quorlock::testing::protocol::{Capabilities, Command};
use quorlock::testing::quorum::{Spawn, Task};
use quorlock::testing::types::{BootTime, Clock, Entropy, InjectedBugs, Keys};
use quorlock::{AcquireOptions, Client, ErrorKind, Fault, FaultClass, Guard, Mode};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Connection mode: the node runs each command and replies.
const HEALTHY: u8 = 0;
/// Connection mode: the node runs the next renewal, the reply is lost, and the node becomes unreachable.
const FAILS_AT_RENEWAL: u8 = 1;
/// Connection mode: the node is unreachable.
const UNREACHABLE: u8 = 2;
/// Connection mode: the node runs each command immediately, and replies after [`REPLY_DELAY`].
const SLOW: u8 = 3;
/// The delay of a reply in the mode [`SLOW`].
const REPLY_DELAY: Duration = Duration::from_millis(600);

struct Clocks(Instant);

impl Clock for Clocks {
    fn now(&self) -> BootTime {
        BootTime::default() + self.0.elapsed()
    }

    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        u64::try_from(since.expect("after 1970").as_micros()).expect("fits")
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// Returns a fixed sequence of distinct bytes. All clients of the same servers must share one instance.
#[derive(Default)]
pub(crate) struct CountingEntropy(AtomicU64);

impl Entropy for CountingEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let count = self.0.fetch_add(1, Ordering::SeqCst) + 1;
            let number = count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
        }
    }
}

thread_local! {
    /// The number of running tasks that this thread has spawned.
    static TASKS: Cell<i64> = const { Cell::new(0) };
}

pub(crate) struct TokioSpawner;

impl Spawn for TokioSpawner {
    fn spawn(&self, task: Task) {
        TASKS.with(|tasks| tasks.set(tasks.get() + 1));
        drop(tokio::spawn(async move {
            task.await;
            TASKS.with(|tasks| tasks.set(tasks.get() - 1));
        }));
    }
}

type Hook = Box<dyn FnOnce() + Send>;

/// The connection from one client to one server.
struct Connection {
    state: AtomicU8,
    link: watch::Sender<ConnectionState>,
    up: ConnectionState,
    /// The number of submitted commands.
    submitted: AtomicU64,
    /// Runs once, before the next renewal.
    at_renewal: Mutex<Option<Hook>>,
}

impl Connection {
    fn set(&self, state: u8) {
        self.state.store(state, Ordering::SeqCst);
        let down = || ConnectionState::Down(Fault::refused(FaultClass::Unreachable, "away"));
        let link = if state == UNREACHABLE {
            down()
        } else {
            self.up.clone()
        };
        self.link.send_replace(link);
    }
}

struct ControlledNode {
    node: MemoryNode,
    connection: Arc<Connection>,
}

impl Node for ControlledNode {
    fn address(&self) -> &str {
        self.node.address()
    }

    fn submit(&self, mut submission: Submission) {
        self.connection.submitted.fetch_add(1, Ordering::SeqCst);
        let renews = matches!(**submission.command, Command::Extend { .. });
        let hook = self
            .connection
            .at_renewal
            .lock()
            .expect("no panic")
            .take_if(|_| renews);
        if let Some(hook) = hook {
            hook();
        }
        match self.connection.state.load(Ordering::SeqCst) {
            UNREACHABLE => {
                let fault = Fault::refused(FaultClass::Unreachable, "away");
                submission.responder.respond(Err(fault));
            }
            FAILS_AT_RENEWAL if renews => {
                let lost = Responder::new(0, Mailbox::new());
                let Submission {
                    command,
                    connect_by,
                    cancelled,
                    responder: answer,
                } = submission;
                self.node.submit(Submission {
                    command,
                    connect_by,
                    cancelled,
                    responder: lost,
                });
                self.connection.set(UNREACHABLE);
                let fault = Fault::unresolved(FaultClass::Disconnected, "the answer was lost");
                answer.respond(Err(fault));
            }
            SLOW => {
                let mailbox = Mailbox::new();
                let answer = Responder::new(0, Arc::clone(&mailbox) as _);
                let late = std::mem::replace(&mut submission.responder, answer);
                self.node.submit(submission);
                drop(tokio::spawn(async move {
                    let answered = mailbox.next().await;
                    sleep(REPLY_DELAY).await;
                    late.respond(answered.result);
                }));
            }
            _ => self.node.submit(submission),
        }
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.connection.link.subscribe()
    }

    fn capabilities(&self) -> Option<Capabilities> {
        self.connection_state().borrow().capabilities()
    }

    fn close(&self) {
        self.node.close();
    }
}

fn servers(count: usize) -> Vec<Arc<MemoryServer>> {
    let clock = Arc::new(Clocks(Instant::now()));
    (0..count)
        .map(|_| MemoryServer::new(clock.clone()))
        .collect()
}

/// Returns a client of `servers`, and its connection to each server.
fn client(servers: &[Arc<MemoryServer>]) -> (Client, Vec<Arc<Connection>>) {
    static ENTROPY: LazyLock<Arc<CountingEntropy>> = LazyLock::new(Arc::default);
    let (servers, connections) = (servers.to_vec(), Arc::new(Mutex::new(Vec::new())));
    let made = Arc::clone(&connections);
    let client = Client::from_parts(Parts {
        settings: Settings::default(),
        nodes: Box::new(move |id, wake| {
            let node = |(number, server): (usize, &Arc<MemoryServer>)| -> Arc<dyn Node> {
                let node = server.connect(format!("memory://{number}"), id.clone(), wake.clone());
                let up = node.connection_state().borrow().clone();
                let connection = Arc::new(Connection {
                    state: AtomicU8::new(HEALTHY),
                    link: watch::Sender::new(up.clone()),
                    up,
                    submitted: AtomicU64::new(0),
                    at_renewal: Mutex::default(),
                });
                made.lock().expect("no panic").push(Arc::clone(&connection));
                Arc::new(ControlledNode { node, connection })
            };
            servers.iter().enumerate().map(node).collect()
        }),
        more: None,
        clock: Arc::new(Clocks(Instant::now())),
        entropy: Arc::<CountingEntropy>::clone(&ENTROPY),
        spawner: Arc::new(TokioSpawner),
        bugs: InjectedBugs::default(),
    });
    let connections = connections.lock().expect("no panic").clone();
    (client, connections)
}

/// If the change did not wait, a lock that is being acquired on the old nodes would never move to the new nodes.
#[tokio::test(start_paused = true)]
async fn change_nodes_waits_for_an_acquisition_in_progress() {
    let servers = servers(3);
    let (client, connections) = client(&servers);
    connections[1..]
        .iter()
        .for_each(|connection| connection.set(SLOW));
    let acquiring = tokio::spawn({
        let lock = client.mutex("a");
        async move { lock.acquire(()).await }
    });
    sleep(REPLY_DELAY / 6).await;
    let began = Instant::now();
    let two = ["memory://node-0", "memory://node-1"];
    client.change_nodes(two, None).await.expect("one step");
    assert!(began.elapsed() > REPLY_DELAY / 2, "{:?}", began.elapsed());
    let guard = acquiring.await.expect("no panic").expect("free");
    assert!(guard.is_held());
    // The client deletes its key on the removed node.
    for _ in 0..300 {
        if key_count(&servers[2..], "a") == 0 {
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(
        (key_count(&servers[..2], "a"), key_count(&servers[2..], "a")),
        (2, 0)
    );
}

/// Returns the number of servers that have `key`.
fn key_count(servers: &[Arc<MemoryServer>], key: &str) -> usize {
    let has = |server: &&Arc<MemoryServer>| {
        let locks = server.with_store(|store, now| store.dump(now));
        locks.iter().any(|lock| lock.key == key)
    };
    servers.iter().filter(has).count()
}

async fn is_free_soon(servers: &[Arc<MemoryServer>], key: &str) -> bool {
    for _ in 0..300 {
        if key_count(servers, key) == 0 {
            return true;
        }
        sleep(Duration::from_millis(10)).await;
    }
    false
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Makes a `detach` with a TTL of one day fail. All nodes extend the key, but only the first node's reply arrives.
async fn fail_detach(guard: &Guard, connections: &[Arc<Connection>]) {
    connections[1..]
        .iter()
        .for_each(|connection| connection.set(FAILS_AT_RENEWAL));
    let error = guard.detach_for(DAY).await;
    let error = error.expect_err("two answers are lost");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

/// The keys have the ticket's TTL, so the cleanup must continue for longer than two TTLs of the lease.
#[tokio::test]
#[ignore = "long: slow"]
async fn keys_of_a_failed_detach_are_deleted_after_an_outage_of_several_lease_ttls() {
    let servers = servers(3);
    let (client, connections) = client(&servers);
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_200));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    fail_detach(&guard, &connections).await;
    drop(guard);
    sleep(Duration::from_secs(6)).await;
    connections[1..]
        .iter()
        .for_each(|connection| connection.set(HEALTHY));
    assert!(is_free_soon(&servers, "a").await, "the key was not deleted");
}

/// The last node missed the acquisition, but the failed `detach` writes the key there. The cleanup must include it.
#[tokio::test(start_paused = true)]
async fn key_written_by_a_failed_detach_is_deleted_on_a_node_that_missed_the_acquire() {
    let servers = servers(3);
    let (client, connections) = client(&servers);
    connections[2].set(UNREACHABLE);
    let guard = client.mutex("a").acquire(()).await.expect("free");
    fail_detach(&guard, &connections).await;
    drop(guard);
    sleep(Duration::from_millis(100)).await;
    connections[1..]
        .iter()
        .for_each(|connection| connection.set(HEALTHY));
    assert!(is_free_soon(&servers, "a").await, "the key was not deleted");
}

/// Without renewal, no later request shortens the TTL. If the process died, the lock would be blocked for a day.
#[tokio::test(start_paused = true)]
async fn failed_detach_restores_the_lease_ttl_on_the_reachable_node() {
    let servers = servers(3);
    let (client, connections) = client(&servers);
    let plain = AcquireOptions::new()
        .ttl(Duration::from_millis(1_200))
        .renew(false);
    let guard = client.mutex("a").acquire(plain).await.expect("free");
    fail_detach(&guard, &connections).await;
    // Simulate a crash, which does not release the lock.
    std::mem::forget(guard);
    assert!(
        is_free_soon(&servers[..1], "a").await,
        "the reachable node still has the key"
    );
}

/// On a multi-threaded runtime, a renewal in write mode can arrive after the downgrade. The nodes reject that renewal
/// as outdated, which must not count as a lost lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn lock_stays_held_if_a_downgrade_reaches_the_nodes_before_an_earlier_renewal() {
    let servers = servers(3);
    let (client, connections) = client(&servers);
    let options = AcquireOptions::new().ttl(Duration::from_secs(5));
    let guard = client.rwlock("a").write().acquire(options).await;
    let guard = Arc::new(guard.expect("free"));
    let (here, ours) = (tokio::runtime::Handle::current(), Arc::clone(&guard));
    *connections[0].at_renewal.lock().expect("no panic") = Some(Box::new(move || {
        let (sender, receiver) = mpsc::channel();
        // Downgrade from another thread, because this runtime thread blocks until the downgrade has overtaken the
        // renewal.
        std::thread::spawn(move || {
            let _here = here.enter();
            let on_result = move |done| drop(sender.send(done));
            drop(ours.start_downgrade().deliver(on_result));
            std::thread::sleep(Duration::from_secs(1));
        });
        drop(receiver.recv_timeout(Duration::from_millis(300)));
    }));
    let downgraded = async {
        while guard.mode() != Some(Mode::Read) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(30), downgraded)
        .await
        .expect("the lock is downgraded");
    // Let the overtaken renewal finish.
    sleep(Duration::from_millis(400)).await;
    assert_eq!(guard.loss(), None);
    assert!(guard.is_held());
}

/// The queue node has lost its data, so it offers a slot that is held. The client must then try another slot.
#[tokio::test]
async fn try_acquire_finds_a_free_permit_after_the_queue_node_has_lost_its_data() {
    let servers = servers(3);
    let holder = client(&servers).0;
    let _held = holder.semaphore("s", 3).acquire(()).await.expect("free");
    let queue_node = Keys::semaphore("", "s", 3, 1).expect("valid").hash() % 3;
    servers[usize::try_from(queue_node).expect("fits")].with_store(|store, _| store.wipe());
    let mut failures = 0;
    for _ in 0..20 {
        let other = client(&servers).0;
        let slot = other
            .semaphore("s", 3)
            .try_acquire(())
            .await
            .expect("nodes respond");
        match slot {
            Some(slot) => drop(slot.release().await.expect("held")),
            None => failures += 1,
        }
    }
    assert_eq!(
        failures, 0,
        "attempts failed although two of three slots are free"
    );
}

/// The queue key of the semaphore `{user}` must differ from the queue key of the mutex `{user}:slots`.
#[tokio::test(start_paused = true)]
async fn semaphore_waiter_does_not_block_a_mutex_with_a_similar_name() {
    let servers = servers(1);
    let (one, other) = (client(&servers).0, client(&servers).0);
    let _held = one.semaphore("{user}", 1).acquire(()).await.expect("free");
    let waiting = tokio::spawn(async move { other.semaphore("{user}", 1).acquire(()).await });
    sleep(Duration::from_millis(100)).await;
    assert!(!waiting.is_finished());
    let free = one
        .mutex("{user}:slots")
        .try_acquire(())
        .await
        .expect("nodes respond");
    assert!(free.is_some(), "the mutex has no holder and no waiter");
}

/// A server that appears twice in the node list must not get two votes.
#[tokio::test]
async fn adopt_fails_with_a_config_error_if_a_server_is_listed_twice() {
    let servers = servers(3);
    let publisher = client(&servers).0;
    let guard = publisher.mutex("a").acquire(()).await.expect("free");
    let ticket = guard.detach().await.expect("held");
    let [first, second, third] = &servers[..] else {
        panic!("expected three servers")
    };
    let (twice, connections) = client(&[Arc::clone(first), Arc::clone(first), Arc::clone(second)]);
    connections[2].set(UNREACHABLE);
    let one = twice.adopt(&ticket).await;
    let right = client(&[Arc::clone(first), Arc::clone(second), Arc::clone(third)]).0;
    let other = right.adopt(&ticket).await;
    let both = [&one, &other].map(|guard| guard.as_ref().is_ok_and(|guard| guard.is_held()));
    assert_ne!(both, [true, true], "both clients hold the lock");
    assert_eq!(one.expect_err("listed twice").kind(), ErrorKind::Config);
}

/// Each name's queue node has only the key of the other name. The waiter must not switch between these nodes in a busy
/// loop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multi_lock_waiter_does_not_busy_poll_if_each_queue_node_lacks_its_own_lock_key() {
    let servers = servers(3);
    let queue_node = |name: &str| Keys::new("", name).expect("valid").hash() % 3;
    let other = ('b'..='z')
        .map(String::from)
        .find(|name| queue_node(name) != queue_node("a"));
    let names = [
        "a".to_owned(),
        other.expect("a name with another queue node"),
    ];
    let (holder, connections) = client(&servers);
    let mut held = Vec::new();
    for name in &names {
        let queue_node = &connections[usize::try_from(queue_node(name)).expect("fits")];
        queue_node.set(UNREACHABLE);
        held.push(holder.mutex(name).acquire(()).await.expect("free"));
        queue_node.set(HEALTHY);
    }
    let (waiting, connections) = client(&servers);
    let wait = AcquireOptions::new().wait(Duration::from_millis(500));
    let error = waiting.multi(names).acquire(wait).await.expect_err("held");
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    let submitted: u64 = connections
        .iter()
        .map(|connection| connection.submitted.load(Ordering::SeqCst))
        .sum();
    assert!(submitted < 500, "{submitted} commands in half a second");
}

/// If each adoption kept a task that retries the unreachable node, these tasks would accumulate for twice the ticket's
/// TTL.
#[tokio::test(start_paused = true)]
async fn cleanup_tasks_do_not_accumulate_while_a_node_is_unreachable() {
    let servers = servers(3);
    let ((publisher, one), (consumer, other)) = (client(&servers), client(&servers));
    one[2].set(UNREACHABLE);
    other[2].set(UNREACHABLE);
    let before = TASKS.with(Cell::get);
    for job in 0..100 {
        let guard = publisher.mutex(format!("job:{job}")).acquire(()).await;
        let ticket = guard.expect("free").detach_for(DAY).await.expect("held");
        let guard = consumer.adopt(&ticket).await.expect("unused");
        guard.finish().await.expect("held");
    }
    sleep(Duration::from_secs(15 * 60)).await;
    let left = TASKS.with(Cell::get) - before;
    assert!(left < 10, "{left} tasks remain after 15 minutes");
}
