//! Runs the C examples on the embedded node and on real servers. Also tests that the example worker settles every order
//! once, even if a worker is killed.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use engine::AcquireOptions;
use engine::blocking::Client;
use quorlock_test_support::{Example, Reply, Server, ServerKind, Servers, is_long_run};

use crate::program::{binding, compile, compile_with, succeed};

/// The examples, each with the output that shows its success.
const EXAMPLES: [(&str, &str); 12] = [
    ("01-mutex", "balance 100 of 100"),
    (
        "02-auto-renew",
        "held the lock for 4x its TTL, result: released",
    ),
    ("03-try-lock", "scheduler 2: free again"),
    (
        "04-handoff",
        "publishing: true\ndelivery 1: acknowledge, the work ran\ndelivery 2: acknowledge, already done",
    ),
    (
        "05-fencing",
        "slow: write accepted: false\nstored: by quick",
    ),
    (
        "07-semaphore",
        "at most 3 jobs printed concurrently\nmaintenance holds 3 printers",
    ),
    ("08-multi", "total 200"),
    ("09-rwlock", "net 200, gross 238, inconsistent reads: 0"),
    (
        "10-once",
        "scheduler 2 wrote the report\nscheduler 3: already done",
    ),
    ("11-leader", "2 replicas, 6 steps"),
    ("12-event-loop", "balances: 340 330 330"),
    (
        "13-schedule",
        "replica 1 is shutting down\nreplica 2 wrote the report\nreplica 3: the firing has already run",
    ),
];

fn folder() -> PathBuf {
    binding().join("../examples/c")
}

/// Compiles each example into a directory named after `over`, and calls `run` with it.
fn run_examples(over: &str, run: impl Fn(Example<'_>)) {
    for (name, expected_output) in EXAMPLES {
        let source = folder().join(format!("{name}.c"));
        let program = &compile(&format!("{name}-{over}"), &source);
        run(Example {
            program,
            expected_output,
        });
    }
}

#[test]
fn examples_run_on_the_embedded_node() {
    run_examples("memory", |example| {
        // A pause of the machine would expire this example's 1 s lease.
        if is_long_run() || !example.program.ends_with("02-auto-renew-memory") {
            example.run_embedded();
        }
    });
}

#[test]
#[ignore = "long: slow"]
fn examples_run_on_five_servers() {
    run_examples("servers", |example| example.run_over_servers());
}

/// The queue server, the lock nodes and the worker program.
struct Shop {
    program: PathBuf,
    nodes: Servers,
    queue: Server,
}

impl Shop {
    fn open(name: &str) -> Self {
        let hiredis = binding().join("../.venv/hiredis");
        assert!(
            hiredis.is_dir(),
            "hiredis is not there: `make hiredis` fetches it"
        );
        let mut more = vec![PathBuf::from("-isystem"), hiredis.clone()];
        let parts = [
            "alloc",
            "async",
            "hiredis",
            "net",
            "read",
            "sds",
            "sockcompat",
        ];
        let object = |part: &str| {
            let object = crate::program::folder(&format!("{name}-{part}")).join("part.o");
            let mut command = crate::program::compiler(false);
            command.args(["-c", "-o"]).arg(&object);
            succeed(command.arg(hiredis.join(part).with_extension("c")));
            object
        };
        more.extend(parts.map(object));
        Shop {
            program: compile_with(name, &folder().join("worker.c"), &more),
            nodes: Servers::start(3, ServerKind::Valkey),
            queue: Server::start(ServerKind::Valkey),
        }
    }

    fn worker(&self, name: &str, work_ms: u32) -> Child {
        Command::new(&self.program)
            .arg(name)
            .env_remove("LD_LIBRARY_PATH")
            .env("QUORLOCK_NODES", self.nodes.urls().join(","))
            .env(
                "QUEUE_URL",
                format!("redis://127.0.0.1:{}", self.queue.port()),
            )
            .env("WORK_MS", work_ms.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the worker starts")
    }

    fn ask(&self, command: &[&str]) -> Reply {
        self.queue.command(command)
    }

    /// Returns a publishing client whose tickets last for `ttl` by default.
    fn publisher(&self, ttl: Duration) -> Client {
        let client = engine::Client::builder()
            .ttl(ttl)
            .node_timeout(Duration::from_secs(1))
            .connect(self.nodes.urls());
        Client::from(client.expect("valid"))
    }

    /// Locks an order and enqueues its job `times` times, to simulate duplicate deliveries.
    fn publish(&self, client: &Client, order: &str, ttl: Duration, times: usize) {
        let wait = AcquireOptions::new().wait(Duration::from_secs(10));
        let guard = client
            .mutex(format!("settlement:{order}"))
            .acquire(wait)
            .expect("free");
        let job = format!("{} {order}", guard.detach_for(ttl).expect("held").encode());
        for _ in 0..times {
            self.ask(&["LPUSH", "settlements", &job]);
        }
    }

    fn times(&self, order: &str) -> Option<String> {
        self.ask(&["HGET", &format!("settled:{order}"), "times"])
            .text()
    }

    /// Waits until every order is settled and no job is left.
    fn wait_for(&self, orders: &[String], workers: &[&str]) {
        let limit = Instant::now() + Duration::from_secs(60);
        let lists: Vec<String> = workers
            .iter()
            .map(|name| format!("settlements:{name}"))
            .collect();
        let empty = |list: &str| self.ask(&["LLEN", list]).int() == Some(0);
        loop {
            let settled = orders.iter().all(|order| self.times(order).is_some());
            if settled && empty("settlements") && lists.iter().all(|list| empty(list)) {
                return;
            }
            assert!(Instant::now() < limit, "some orders are not settled");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Asks a worker to stop, and returns its output.
fn stop(child: Child) -> String {
    succeed(Command::new("sh").args(["-c", &format!("kill -TERM {}", child.id())]));
    let output = child.wait_with_output().expect("the process exits");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    said
}

#[test]
#[ignore = "long: slow"]
fn workers_settle_every_order_once() {
    let shop = Shop::open("worker-once");
    let client = shop.publisher(Duration::from_millis(1500));
    let orders: Vec<String> = (0..30).map(|number| format!("order-{number}")).collect();
    for (index, order) in orders.iter().enumerate() {
        // Every third order is delivered twice. The ticket of every fifth order expires before its delivery.
        let ttl = Duration::from_millis(if index % 5 == 4 { 10 } else { 60_000 });
        shop.publish(&client, order, ttl, 1 + usize::from(index % 3 == 0));
    }
    std::thread::sleep(Duration::from_millis(1600));
    let workers = [shop.worker("one", 5), shop.worker("two", 5)];
    shop.wait_for(&orders, &["one", "two"]);
    let said: String = workers.map(stop).concat();
    for order in &orders {
        assert_eq!(shop.times(order).as_deref(), Some("1"), "{order}\n{said}");
    }
    assert!(
        said.contains("was already completed") || said.contains("is already settled"),
        "{said}"
    );
}

#[test]
#[ignore = "long: slow"]
fn a_restarted_worker_settles_its_order_and_survives_queue_outages() {
    let shop = Shop::open("worker-killed");
    let client = shop.publisher(Duration::from_millis(1500));
    shop.publish(&client, "killed", Duration::from_millis(1500), 1);
    let mut first = shop.worker("one", 60_000);
    let limit = Instant::now() + Duration::from_secs(30);
    while shop.ask(&["LLEN", "settlements:one"]).int() != Some(1) {
        assert!(Instant::now() < limit, "the worker takes no job");
        std::thread::sleep(Duration::from_millis(20));
    }
    first.kill().expect("the process runs");
    first.wait().expect("the process exits");
    assert_eq!(shop.times("killed"), None);
    let orders = ["killed".to_owned()];
    let again = shop.worker("one", 0);
    shop.wait_for(&orders, &["one"]);
    assert_eq!(shop.times("killed").as_deref(), Some("1"));
    for order in ["after-one-outage", "after-two-outages"] {
        shop.queue.kill();
        shop.queue.restart();
        shop.publish(&client, order, Duration::from_secs(30), 1);
        shop.wait_for(&[order.to_owned()], &["one"]);
        assert_eq!(shop.times(order).as_deref(), Some("1"));
    }
    stop(again);
}
