//! Measures the cost of renewing many leases on five nodes, compared with `rslock`, and counts the lost leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorlock::{Client, Guard};
use quorlock_test_support::{ServerKind, Servers};
use rslock::LockManager;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinSet, LocalSet};

use crate::arguments::Arguments;
use crate::figure::Figures;
use crate::setup::{self, Commands};
use crate::usage;

/// Short enough for nine renewals of each lease in a run.
const TTL: Duration = Duration::from_secs(5);
/// The number of leases that are held.
const LEASES: usize = 10_000;
/// The maximum number of concurrent acquires during setup.
const LANES: u32 = 200;

/// The resources used while the leases were held.
struct Cost {
    wall: Duration,
    client_cpu: Duration,
    servers_cpu: Duration,
    /// The number of lease renewals, averaged over the nodes.
    renewals: f64,
    resident_bytes: u64,
    lost: usize,
}

/// Measures for 15 s on each kind of server, or in proportion to `--seconds`.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    let span = arguments.span.mul_f64(7.5).max(TTL);
    println!(
        "  {:<34} {:>11} {:>11} {:>11} {:>11} {:>9} {:>6}",
        format!("{LEASES} leases, 5 nodes, ttl 5 s"),
        "client CPU",
        "servers CPU",
        "renewals/s",
        "µs/renewal",
        "RSS",
        "lost"
    );
    for kind in setup::kinds() {
        let theirs = with_servers(kind, async |servers| hold_rslock(servers, span).await);
        report(kind, "rslock", &theirs, figures);
        let cost = with_servers(kind, async |servers| hold(servers, span).await);
        report(kind, "async", &cost, figures);
    }
}

/// Prints and records a cost.
fn report(kind: ServerKind, who: &str, cost: &Cost, figures: &mut Figures) {
    let wall = cost.wall.as_secs_f64();
    let share = |cpu: Duration| cpu.as_secs_f64() / wall * 100.0;
    let per_renewal = cost.client_cpu.as_secs_f64() * 1e6 / cost.renewals.max(1.0);
    let values = [
        ("client CPU", share(cost.client_cpu), "%"),
        ("servers CPU", share(cost.servers_cpu), "%"),
        ("renewals", cost.renewals / wall, "1/s"),
        ("client CPU per renewal", per_renewal, "µs"),
        ("resident memory", cost.resident_bytes as f64 / 1e6, "MB"),
        ("lost", cost.lost as f64, ""),
    ];
    let [client, servers, rate, per_renewal, memory, lost] = values.map(|(_, value, _)| value);
    println!(
        "    {:<32} {client:>10.1}% {servers:>10.1}% {rate:>11.0} {per_renewal:>11.1} {memory:>6.0} MB {lost:>6}",
        format!("{}, {who}", setup::name(kind)),
    );
    let case = format!("{}, {LEASES} leases", setup::name(kind));
    figures.add("renewal", &case, who, &values);
}

fn with_servers(kind: ServerKind, hold: impl AsyncFnOnce(&Servers) -> Cost) -> Cost {
    let servers = setup::servers_of(kind, 5);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    LocalSet::new().block_on(&runtime.expect("a runtime starts"), hold(&servers))
}

/// Measures the resources used during the next `span`.
async fn cost(servers: &Servers, span: Duration, bytes_before: u64) -> Cost {
    let (commands, begun) = (Commands::of(servers), Instant::now());
    let (client_cpu, servers_cpu) = (usage::own_cpu(), usage::cpu_of(servers));
    tokio::time::sleep(span).await;
    let (client_cpu, servers_cpu) = (
        usage::own_cpu() - client_cpu,
        usage::cpu_of(servers) - servers_cpu,
    );
    let wall = begun.elapsed();
    let renewals = Commands::of(servers).since(commands).renewals;
    Cost {
        wall,
        client_cpu,
        servers_cpu,
        renewals: renewals as f64 / servers.len() as f64,
        resident_bytes: usage::resident_bytes(std::process::id()).saturating_sub(bytes_before),
        lost: 0,
    }
}

async fn hold(servers: &Servers, span: Duration) -> Cost {
    let bytes_before = usage::resident_bytes(std::process::id());
    let client = Client::builder()
        .ttl(TTL)
        .connect(servers.urls())
        .expect("the test servers have valid URLs");
    let guards = acquire(&client).await;
    let cost = cost(servers, span, bytes_before).await;
    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    let mut reasons = BTreeMap::<String, usize>::new();
    for loss in guards.iter().filter_map(Guard::loss) {
        *reasons.entry(loss.to_string()).or_default() += 1;
    }
    for (reason, count) in reasons {
        println!("      lost {count}: {reason}");
    }
    drop(guards);
    client
        .close(Duration::from_secs(10))
        .await
        .expect("the client belongs to this process");
    Cost { lost, ..cost }
}

/// Acquires all locks, at most `LANES` concurrently.
async fn acquire(client: &Client) -> Vec<Guard> {
    let mut guards = Vec::with_capacity(LEASES);
    let mut in_flight = FuturesUnordered::new();
    for lease in 0..LEASES {
        if in_flight.len() == LANES as usize
            && let Some(guard) = in_flight.next().await
        {
            guards.push(guard);
        }
        let mutex = client.mutex(format!("lease:{lease}"));
        in_flight.push(async move { mutex.acquire(()).await.expect("the lock is free") });
    }
    guards.extend(in_flight.collect::<Vec<Guard>>().await);
    guards
}

/// Holds the leases with `rslock`, whose `using` renews a lease half a second before it expires.
async fn hold_rslock(servers: &Servers, span: Duration) -> Cost {
    let bytes_before = usage::resident_bytes(std::process::id());
    let manager = LockManager::new(servers.urls());
    let (end, over) = watch::channel(false);
    let (permits, mut leases) = (Arc::new(Semaphore::new(LANES as usize)), JoinSet::new());
    for lease in 0..LEASES {
        let entered = Arc::clone(&permits).acquire_owned().await;
        let (manager, mut over) = (manager.clone(), over.clone());
        leases.spawn_local(async move {
            let name = format!("lease:{lease}");
            let work = async move || {
                drop(entered);
                over.wait_for(|is_over| *is_over).await.is_ok()
            };
            manager.using(name.as_bytes(), TTL, work).await.is_ok()
        });
    }
    drop(permits.acquire_many(LANES).await);
    let cost = cost(servers, span, bytes_before).await;
    let ended = leases.len();
    end.send_replace(true);
    let held = leases.join_all().await.into_iter().filter(|held| *held);
    Cost {
        lost: ended - held.count(),
        ..cost
    }
}
