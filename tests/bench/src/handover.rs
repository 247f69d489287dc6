//! Measures how quickly and how fairly a contended lock passes from one holder to the next.
//!
//! The gap between holders is compared with the floor's round trip in a tight loop, which excludes the time to wake a
//! process. It is also compared with the floor's own handover in `floor_handover.rs`, which includes that time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorlock_test_support::Proxy;

use crate::arguments::Arguments;
use crate::contender::Variant;
use crate::contention::{Turn, Workload, contend, contend_in};
use crate::figure::Figures;
use crate::floor::Floor;
use crate::sample::{median, percentile};
use crate::setup::{self, Commands};
use crate::usage::monotonic_ns;

/// The number of rounds. Each round measures the floor's round trip again.
const ROUNDS: u32 = 5;

/// The one-way network delay in the last case. It models separate machines, where latency outweighs CPU time.
const NETWORK_DELAY: Duration = Duration::from_millis(1);

/// Long enough for a client of this process to connect.
const CONNECT_DELAY: Duration = Duration::from_millis(50);

/// Long enough for other processes to start and connect.
const SPAWN_DELAY: Duration = Duration::from_millis(400);

/// The results of one round.
struct Round {
    handovers_per_s: f64,
    gap_p50_us: f64,
    gap_p99_us: f64,
    wait_max_ms: f64,
    /// The fewest turns of any waiter, divided by the most turns of any waiter.
    fairness: f64,
    scripts_per_turn: f64,
    published_per_turn: f64,
    executed_per_turn: f64,
    round_trip_us: f64,
}

/// Measures all cases.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    let servers = setup::servers(5);
    let (near, proxies) = (
        servers.urls(),
        setup::delayed_proxies(&servers, NETWORK_DELAY),
    );
    println!(
        "  {:<26} {:>9} {:>8} {:>8} {:>6} {:>7} {:>9} {:>8} {:>7} {:>7} {:>7}",
        "5 nodes",
        "to other/s",
        "gap p50",
        "gap p99",
        "× trip",
        "× floor",
        "wait max",
        "fairness",
        "scripts",
        "publish",
        "all"
    );
    let far: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let cases = [
        (1, 2, &near),
        (1, 20, &near),
        (4, 1, &near),
        (4, 5, &near),
        (4, 1, &far),
    ];
    for (processes, waiters, urls) in cases {
        let case = match processes {
            1 => format!("1 process, {waiters} waiters"),
            many if urls == &far => format!("{many} processes far away"),
            many => format!("{many} processes, {} waiters", many * waiters),
        };
        let variants = [Variant::Floor, Variant::Async, Variant::AsyncOnCaller];
        let mut rounds = variants.map(|_| Vec::new());
        for round in 0..ROUNDS {
            // Alternate between the variants, because the machine's speed changes within minutes.
            for (variant, rounds) in variants.iter().zip(&mut rounds) {
                let trip_us = round_trip_us(urls, arguments.span / ROUNDS / 4);
                let before = Commands::of(&servers);
                let name = format!("relay:{processes}:{waiters}:{round}:{}", *variant as usize);
                let span = arguments.span.max(Duration::from_millis(500)) / ROUNDS * 2;
                let delay = if processes == 1 {
                    CONNECT_DELAY
                } else {
                    SPAWN_DELAY
                };
                let workload =
                    Workload::new(urls, &name, waiters, delay, span).with_variant(*variant);
                let turns = match processes {
                    1 => contend(&workload),
                    many => contend_in(many, &workload),
                };
                rounds.push(evaluate(
                    turns,
                    Commands::of(&servers).since(before),
                    trip_us,
                ));
            }
        }
        println!("  {case}");
        for (variant, of_variant) in variants.iter().zip(&rounds) {
            report(&case, *variant, of_variant, &rounds[0], figures);
        }
    }
}

fn round_trip_us(urls: &[String], span: Duration) -> f64 {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let trips: Vec<u64> = runtime.expect("a runtime starts").block_on(async {
        let floor = Floor::connect(urls).await;
        let mut lane = floor.lane();
        let until = std::time::Instant::now() + span.max(Duration::from_millis(50));
        let mut trips = Vec::new();
        while std::time::Instant::now() < until {
            let begun = monotonic_ns();
            let lock = lane.acquire("relay:floor").await;
            trips.push(monotonic_ns() - begun);
            lane.release(lock).await;
        }
        lane.finish().await;
        trips
    });
    percentile(&trips, 0.5) / 1e3
}

fn evaluate(mut turns: Vec<Turn>, commands: Commands, round_trip_us: f64) -> Round {
    turns.sort_by_key(|turn| turn.acquired_ns);
    let (mut gaps, mut counts) = (Vec::new(), BTreeMap::<_, u32>::new());
    for pair in turns.windows(2) {
        let [before, after] = pair else { continue };
        assert!(
            after.acquired_ns >= before.released_ns,
            "two callers held the lock concurrently"
        );
        if after.waiter != before.waiter {
            gaps.push(after.acquired_ns - before.released_ns);
        }
    }
    for turn in &turns {
        *counts.entry(turn.waiter).or_default() += 1;
    }
    let first = turns.first().map_or(0, |turn| turn.acquired_ns);
    let span_ns = turns
        .last()
        .map_or(1, |turn| (turn.released_ns - first).max(1));
    let longest = turns
        .iter()
        .map(|turn| turn.acquired_ns - turn.called_ns)
        .max()
        .unwrap_or(0);
    let per_turn = |count: u64| count as f64 / turns.len().max(1) as f64;
    let most = counts.values().max().copied().unwrap_or(1);
    Round {
        handovers_per_s: gaps.len() as f64 * 1e9 / span_ns as f64,
        gap_p50_us: percentile(&gaps, 0.5) / 1e3,
        gap_p99_us: percentile(&gaps, 0.99) / 1e3,
        wait_max_ms: longest as f64 / 1e6,
        fairness: f64::from(counts.values().min().copied().unwrap_or(0)) / f64::from(most),
        scripts_per_turn: per_turn(commands.scripts),
        published_per_turn: per_turn(commands.published),
        executed_per_turn: per_turn(commands.all),
        round_trip_us,
    }
}

fn report(case: &str, variant: Variant, rounds: &[Round], floors: &[Round], figures: &mut Figures) {
    let of = |pick: fn(&Round) -> f64| median(rounds.iter().map(pick));
    let trips = of(|round| round.gap_p50_us / round.round_trip_us);
    let pairs = rounds.iter().zip(floors);
    let to_floor = median(pairs.map(|(round, floor)| round.gap_p50_us / floor.gap_p50_us));
    let longest = rounds
        .iter()
        .map(|round| round.wait_max_ms)
        .fold(0.0, f64::max);
    let values = [
        ("hand-overs", of(|round| round.handovers_per_s), "1/s"),
        ("gap p50", of(|round| round.gap_p50_us), "µs"),
        ("gap p99", of(|round| round.gap_p99_us), "µs"),
        ("gap p50 in round trips", trips, "×"),
        ("gap p50 to floor", to_floor, "×"),
        ("longest wait", longest, "ms"),
        ("fewest turns by most", of(|round| round.fairness), ""),
        (
            "scripts called per section",
            of(|round| round.scripts_per_turn),
            "",
        ),
        (
            "published per section",
            of(|round| round.published_per_turn),
            "",
        ),
        (
            "commands executed per section",
            of(|round| round.executed_per_turn),
            "",
        ),
        ("floor round trip", of(|round| round.round_trip_us), "µs"),
    ];
    let who = variant.name();
    println!(
        "    {who:<24} {:>9.0} {:>6.0}µs {:>6.0}µs {trips:>6.1} {to_floor:>7.2} {longest:>7.0}ms {:>8.2} {:>7.1} {:>7.2} {:>7.1}",
        values[0].1, values[1].1, values[2].1, values[6].1, values[7].1, values[8].1, values[9].1
    );
    figures.add("handover", case, who, &values);
}
