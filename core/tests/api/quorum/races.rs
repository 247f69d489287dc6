//! Orders of events that hardly ever come by themselves, over embedded nodes whose ways the test controls.

use std::cell::Cell;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, mpsc};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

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
use tokio::time::sleep;

/// Commands run and are answered.
const OPEN: u8 = 0;
/// The next command that renews runs; its answer is lost, and the node with it.
const LAST_WORD: u8 = 1;
/// Out of reach.
const AWAY: u8 = 2;
/// Commands run at once and are answered late.
const SLOW: u8 = 3;
/// So late.
const LATE: Duration = Duration::from_millis(600);

struct Clocks(Instant);

impl Clock for Clocks {
    fn now(&self) -> BootTime {
        BootTime::default() + self.0.elapsed()
    }

    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        u64::try_from(since.expect("after 1970").as_micros()).expect("soon")
    }

    fn max_sleep(&self) -> Duration {
        Duration::from_millis(50)
    }
}

/// Returns a fixed sequence of distinct bytes. All clients of the same servers must share one instance.
#[derive(Default)]
pub(crate) struct Counting(AtomicU64);

impl Entropy for Counting {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let count = self.0.fetch_add(1, Ordering::SeqCst) + 1;
            let number = count.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
        }
    }
}

thread_local! {
    /// Tasks under way that this thread began.
    static TASKS: Cell<i64> = const { Cell::new(0) };
}

pub(crate) struct OnTokio;

impl Spawn for OnTokio {
    fn spawn(&self, task: Task) {
        TASKS.with(|tasks| tasks.set(tasks.get() + 1));
        drop(tokio::spawn(async move {
            task.await;
            TASKS.with(|tasks| tasks.set(tasks.get() - 1));
        }));
    }
}

type Hook = Box<dyn FnOnce() + Send>;

/// The way of one client to one server.
struct Road {
    state: AtomicU8,
    link: watch::Sender<ConnectionState>,
    up: ConnectionState,
    /// How many commands were handed in.
    said: AtomicU64,
    /// Called ahead of the next renewal.
    at_renewal: Mutex<Option<Hook>>,
}

impl Road {
    fn set(&self, state: u8) {
        self.state.store(state, Ordering::SeqCst);
        let away = || ConnectionState::Down(Fault::refused(FaultClass::Unreachable, "away"));
        let link = if state == AWAY {
            away()
        } else {
            self.up.clone()
        };
        self.link.send_replace(link);
    }
}

struct OnRoad {
    node: MemoryNode,
    road: Arc<Road>,
}

impl Node for OnRoad {
    fn address(&self) -> &str {
        self.node.address()
    }

    fn submit(&self, mut submission: Submission) {
        self.road.said.fetch_add(1, Ordering::SeqCst);
        let renews = matches!(**submission.command, Command::Extend { .. });
        let hook = self
            .road
            .at_renewal
            .lock()
            .expect("no panic")
            .take_if(|_| renews);
        if let Some(hook) = hook {
            hook();
        }
        match self.road.state.load(Ordering::SeqCst) {
            AWAY => {
                let fault = Fault::refused(FaultClass::Unreachable, "away");
                submission.responder.respond(Err(fault));
            }
            LAST_WORD if renews => {
                let lost = Responder::new(0, Mailbox::new());
                let Submission {
                    command,
                    connect_by,
                    cancelled: void,
                    responder: answer,
                } = submission;
                self.node.submit(Submission {
                    command,
                    connect_by,
                    cancelled: void,
                    responder: lost,
                });
                self.road.set(AWAY);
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
                    sleep(LATE).await;
                    late.respond(answered.result);
                }));
            }
            _ => self.node.submit(submission),
        }
    }

    fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.road.link.subscribe()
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

/// A client of these servers, and its ways to them.
fn client(servers: &[Arc<MemoryServer>]) -> (Client, Vec<Arc<Road>>) {
    static ENTROPY: LazyLock<Arc<Counting>> = LazyLock::new(Arc::default);
    let (servers, roads) = (servers.to_vec(), Arc::new(Mutex::new(Vec::new())));
    let made = Arc::clone(&roads);
    let client = Client::from_parts(Parts {
        settings: Settings {
            node_timeout: Some(LATE * 3),
            ..Settings::default()
        },
        nodes: Box::new(move |id, wake| {
            let node = |(number, server): (usize, &Arc<MemoryServer>)| -> Arc<dyn Node> {
                let node = server.connect(format!("memory://{number}"), id.clone(), wake.clone());
                let up = node.connection_state().borrow().clone();
                let road = Arc::new(Road {
                    state: AtomicU8::new(OPEN),
                    link: watch::Sender::new(up.clone()),
                    up,
                    said: AtomicU64::new(0),
                    at_renewal: Mutex::default(),
                });
                made.lock().expect("no panic").push(Arc::clone(&road));
                Arc::new(OnRoad { node, road })
            };
            servers.iter().enumerate().map(node).collect()
        }),
        more: None,
        clock: Arc::new(Clocks(Instant::now())),
        entropy: Arc::<Counting>::clone(&ENTROPY),
        spawner: Arc::new(OnTokio),
        bugs: InjectedBugs::default(),
    });
    let roads = roads.lock().expect("no panic").clone();
    (client, roads)
}

/// A lock that is being won on the list before would be one that no later list knows of.
#[tokio::test]
async fn a_list_is_changed_once_what_was_being_won_on_the_last_one_has_followed() {
    let servers = servers(3);
    let (client, roads) = client(&servers);
    roads[1..].iter().for_each(|road| road.set(SLOW));
    let acquiring = tokio::spawn({
        let lock = client.mutex("a");
        async move { lock.acquire(()).await }
    });
    sleep(LATE / 6).await;
    let began = Instant::now();
    let two = ["memory://node-0", "memory://node-1"];
    client.change_nodes(two, None).await.expect("one step");
    assert!(began.elapsed() > LATE / 2, "{:?}", began.elapsed());
    let guard = acquiring.await.expect("no panic").expect("free");
    assert!(guard.is_held());
    // It gave its key back on the one that was removed.
    for _ in 0..300 {
        if held(&servers[2..], "a") == 0 {
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!((held(&servers[..2], "a"), held(&servers[2..], "a")), (2, 0));
}

/// On how many servers the key is.
fn held(servers: &[Arc<MemoryServer>], key: &str) -> usize {
    let has = |server: &&Arc<MemoryServer>| {
        let locks = server.with_store(|store, now| store.dump(now));
        locks.iter().any(|lock| lock.key == key)
    };
    servers.iter().filter(has).count()
}

async fn is_free_soon(servers: &[Arc<MemoryServer>], key: &str) -> bool {
    for _ in 0..300 {
        if held(servers, key) == 0 {
            return true;
        }
        sleep(Duration::from_millis(10)).await;
    }
    false
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The ticket was to live for a day. All nodes hear of it, and only the first can say so.
async fn hand_over_in_vain(guard: &Guard, roads: &[Arc<Road>]) {
    roads[1..].iter().for_each(|road| road.set(LAST_WORD));
    let error = guard.detach_for(DAY).await;
    let error = error.expect_err("two answers are lost");
    assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
}

/// The clean-up went on for two ttl of the lease, and the keys lived for as long as the ticket was to.
#[tokio::test]
#[ignore = "long: slow"]
async fn a_hand_over_that_failed_is_cleaned_up_however_long_its_ticket_was_to_live() {
    let servers = servers(3);
    let (client, roads) = client(&servers);
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_200));
    let guard = client.mutex("a").acquire(short).await.expect("free");
    hand_over_in_vain(&guard, &roads).await;
    drop(guard);
    sleep(Duration::from_secs(6)).await;
    roads[1..].iter().for_each(|road| road.set(OPEN));
    assert!(is_free_soon(&servers, "a").await, "it stays taken");
}

/// The node counted as one that never had the key, which the hand-over had set there.
#[tokio::test]
async fn what_a_failed_hand_over_filled_in_is_cleaned_up() {
    let servers = servers(3);
    let (client, roads) = client(&servers);
    roads[2].set(AWAY);
    let guard = client.mutex("a").acquire(()).await.expect("free");
    hand_over_in_vain(&guard, &roads).await;
    drop(guard);
    sleep(Duration::from_millis(100)).await;
    roads[1..].iter().for_each(|road| road.set(OPEN));
    assert!(is_free_soon(&servers, "a").await, "it stays taken");
}

/// Nothing made the keys live shorter again, where nobody renews: should the process die, the lock is nobody's
/// for a day.
#[tokio::test]
async fn a_hand_over_that_failed_does_not_leave_long_keys() {
    let servers = servers(3);
    let (client, roads) = client(&servers);
    let plain = AcquireOptions::new()
        .ttl(Duration::from_millis(1_200))
        .renew(false);
    let guard = client.mutex("a").acquire(plain).await.expect("free");
    hand_over_in_vain(&guard, &roads).await;
    // As if the process had died, which releases nothing.
    std::mem::forget(guard);
    assert!(is_free_soon(&servers[..1], "a").await, "this one answered");
}

/// On a runtime of several threads a renewal in the old mode came behind the downgrade: every node had heard of
/// something newer, and the lease was given up as lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_downgrade_beside_a_renewal_loses_nothing() {
    let servers = servers(3);
    let (client, roads) = client(&servers);
    let options = AcquireOptions::new().ttl(Duration::from_secs(3));
    let guard = client.rwlock("a").write().acquire(options).await;
    let guard = Arc::new(guard.expect("free"));
    let (here, ours) = (tokio::runtime::Handle::current(), Arc::clone(&guard));
    *roads[0].at_renewal.lock().expect("no panic") = Some(Box::new(move || {
        let (said, heard) = mpsc::channel();
        // Not from this thread of the runtime, which waits here for the downgrade to overtake it.
        std::thread::spawn(move || {
            let _here = here.enter();
            let told = move |done| drop(said.send(done));
            drop(ours.start_downgrade().deliver(told));
            std::thread::sleep(Duration::from_secs(1));
        });
        drop(heard.recv_timeout(Duration::from_millis(300)));
    }));
    sleep(Duration::from_millis(1800)).await;
    assert_eq!(guard.mode(), Some(Mode::Read), "it was downgraded");
    assert_eq!(guard.loss(), None);
    assert!(guard.is_held());
}

/// The home, which did not know of a holder, offered its slot, and nobody asked for another.
#[tokio::test]
async fn a_slot_that_only_the_home_takes_for_free_hides_no_other() {
    let servers = servers(3);
    let holder = client(&servers).0;
    let _held = holder.semaphore("s", 3).acquire(()).await.expect("free");
    let home = Keys::semaphore("", "s", 3, 1).expect("valid").hash() % 3;
    servers[usize::try_from(home).expect("small")].with_store(|store, _| store.wipe());
    let mut refused = 0;
    for _ in 0..20 {
        let other = client(&servers).0;
        let slot = other
            .semaphore("s", 3)
            .try_acquire(())
            .await
            .expect("answered");
        match slot {
            Some(slot) => drop(slot.release().await.expect("held")),
            None => refused += 1,
        }
    }
    assert_eq!(refused, 0, "of 20, with two slots of three free");
}

/// A semaphore's queue had the name of another lock's.
#[tokio::test]
async fn a_semaphore_s_queue_is_no_other_lock_s() {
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
        .expect("answered");
    assert!(free.is_some(), "nobody has it, and nobody waits for it");
}

/// One server under two names voted twice.
#[tokio::test]
async fn a_server_listed_twice_does_not_adopt_twice() {
    let servers = servers(3);
    let publisher = client(&servers).0;
    let guard = publisher.mutex("a").acquire(()).await.expect("free");
    let ticket = guard.detach().await.expect("held");
    let [first, second, third] = &servers[..] else {
        panic!("three")
    };
    let (twice, roads) = client(&[Arc::clone(first), Arc::clone(first), Arc::clone(second)]);
    roads[2].set(AWAY);
    let one = twice.adopt(&ticket).await;
    let right = client(&[Arc::clone(first), Arc::clone(second), Arc::clone(third)]).0;
    let other = right.adopt(&ticket).await;
    let both = [&one, &other].map(|guard| guard.as_ref().is_ok_and(|guard| guard.is_held()));
    assert_ne!(both, [true, true], "two hold the lock");
    assert_eq!(one.expect_err("listed twice").kind(), ErrorKind::Config);
}

/// Each home knew the other name's holder only, and sent the waiter there, without a rest.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_for_two_names_does_not_run_between_their_homes() {
    let servers = servers(3);
    let home = |name: &str| Keys::new("", name).expect("valid").hash() % 3;
    let other = ('b'..='z')
        .map(String::from)
        .find(|name| home(name) != home("a"));
    let names = ["a".to_owned(), other.expect("there is one")];
    let (holder, roads) = client(&servers);
    let mut held = Vec::new();
    for name in &names {
        let home = &roads[usize::try_from(home(name)).expect("small")];
        home.set(AWAY);
        held.push(holder.mutex(name).acquire(()).await.expect("free"));
        home.set(OPEN);
    }
    let (waiting, roads) = client(&servers);
    let wait = AcquireOptions::new().wait(Duration::from_millis(500));
    let error = waiting.multi(names).acquire(wait).await.expect_err("held");
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    let said: u64 = roads
        .iter()
        .map(|road| road.said.load(Ordering::SeqCst))
        .sum();
    assert!(said < 500, "{said} commands in half a second");
}

/// Each job that was adopted beside a node out of reach left a task that asked for it twice a second, for twice as
/// long as its ticket was good.
#[tokio::test(start_paused = true)]
async fn jobs_done_beside_a_node_that_is_gone_do_not_pile_up() {
    let servers = servers(3);
    let ((publisher, one), (consumer, other)) = (client(&servers), client(&servers));
    one[2].set(AWAY);
    other[2].set(AWAY);
    let before = TASKS.with(Cell::get);
    for job in 0..100 {
        let guard = publisher.mutex(format!("job:{job}")).acquire(()).await;
        let ticket = guard.expect("free").detach_for(DAY).await.expect("held");
        let guard = consumer.adopt(&ticket).await.expect("the first");
        guard.release().await.expect("held");
    }
    sleep(Duration::from_secs(15 * 60)).await;
    let left = TASKS.with(Cell::get) - before;
    assert!(left < 10, "{left} tasks a quarter of an hour later");
}
