//! Measures how long readers and writers wait for a read/write lock under a read-heavy load.

use std::time::{Duration, Instant};

use quorlock::{AcquireOptions, Client, Mode};
use tokio::runtime::Builder;

use crate::arguments::Arguments;
use crate::figure::Figures;
use crate::sample::percentile;
use crate::setup;

/// How long each caller holds the lock.
const HOLD: Duration = Duration::from_millis(10);
/// The number of concurrent callers. Each caller has a separate client.
const CALLERS: usize = 8;
/// One in this many turns is a write, so 95 % of the turns are reads.
const WRITES_EVERY: usize = 20;

/// One caller's turn.
struct Turn {
    mode: Mode,
    waited: Duration,
}

/// Measures the waits of readers and writers.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    let servers = setup::servers(5);
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime starts");
    let until = Instant::now() + arguments.span.max(Duration::from_secs(2));
    let turns = runtime.block_on(async {
        let tasks: Vec<_> = (0..CALLERS)
            .map(|caller| {
                let client =
                    Client::connect(servers.urls()).expect("the test servers have valid URLs");
                tokio::spawn(call(client, caller, until))
            })
            .collect();
        let mut turns = Vec::new();
        for task in tasks {
            turns.extend(task.await.expect("no panic"));
        }
        turns
    });
    println!(
        "  {:<36} {:>9} {:>9} {:>9}",
        format!("{CALLERS} callers, 95 % read, 5 nodes"),
        "turns",
        "p50 ms",
        "in holds"
    );
    for (title, mode) in [("readers wait", Mode::Read), ("writers wait", Mode::Write)] {
        let waits = turns.iter().filter(|turn| turn.mode == mode);
        let waits: Vec<u64> = waits
            .map(|turn| u64::try_from(turn.waited.as_nanos()).unwrap_or(u64::MAX))
            .collect();
        let p50_ms = percentile(&waits, 0.5) / 1e6;
        let holds = p50_ms / (HOLD.as_secs_f64() * 1e3);
        println!(
            "    {title:<34} {:>9} {p50_ms:>9.2} {holds:>9.2}",
            waits.len()
        );
        let values = [
            ("p50 wait", p50_ms, "ms"),
            ("p50 wait in holds", holds, "×"),
        ];
        figures.add("rwlock", title, "async", &values);
    }
}

async fn call(client: Client, caller: usize, until: Instant) -> Vec<Turn> {
    let lock = client.rwlock("bench");
    let mut turns = Vec::new();
    while Instant::now() < until {
        // Stagger the writes of the callers.
        let turn = turns.len() + caller * WRITES_EVERY / CALLERS;
        let writes = turn.is_multiple_of(WRITES_EVERY);
        let mode = if writes { Mode::Write } else { Mode::Read };
        let options = AcquireOptions::new().wait(Duration::from_secs(60));
        let asked = Instant::now();
        let guard = lock
            .in_mode(mode)
            .acquire(options)
            .await
            .expect("the lock is acquired before the timeout");
        let waited = asked.elapsed();
        tokio::time::sleep(HOLD).await;
        guard.release().await.expect("the lock is still held");
        turns.push(Turn { mode, waited });
    }
    turns
}
