//! Compares a multi-resource lock on ten names with one mutex, and with ten mutexes acquired in sequence.

use std::time::{Duration, Instant};

use quorlock::blocking::Client;

use crate::arguments::Arguments;
use crate::figure::Figures;
use crate::sample::{Sample, median};
use crate::setup;

/// The number of rounds. Each round measures every variant once, and the result is the median ratio.
const ROUNDS: u32 = 9;
/// The number of resources in the multi-resource lock.
const NAMES: usize = 10;

/// A label, and the function that acquires and releases the locks.
type Variant = (&'static str, fn(&Client));

const VARIANTS: [Variant; 3] = [
    ("one lock", one),
    ("multi of 10", multi),
    ("10 locks in turn", in_turn),
];

fn one(client: &Client) {
    let guard = client.mutex("one").acquire(()).expect("the lock is free");
    guard.release().expect("the lock is still held");
}

fn multi(client: &Client) {
    let guard = client.multi(names()).acquire(()).expect("the lock is free");
    guard.release().expect("the lock is still held");
}

fn in_turn(client: &Client) {
    let guards = names().map(|name| client.mutex(name).acquire(()).expect("the lock is free"));
    for guard in guards.collect::<Vec<_>>() {
        guard.release().expect("the lock is still held");
    }
}

fn names() -> impl Iterator<Item = String> {
    (0..NAMES).map(|name| format!("bench:{name}"))
}

/// Measures over one, three and five nodes.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    for nodes in [1, 3, 5] {
        let servers = setup::servers(nodes);
        let client = Client::connect(servers.urls()).expect("the test servers have valid URLs");
        let slice = arguments.span / ROUNDS;
        for (_, variant) in VARIANTS {
            cycle(&client, variant, slice / 4);
        }
        let mut samples: [Vec<Sample>; VARIANTS.len()] = Default::default();
        for round in 0..ROUNDS as usize {
            for step in 0..VARIANTS.len() {
                let index = (step + round) % VARIANTS.len();
                samples[index].push(cycle(&client, VARIANTS[index].1, slice));
            }
        }
        show(nodes, &samples, figures);
    }
}

fn cycle(client: &Client, variant: fn(&Client), span: Duration) -> Sample {
    let begun = Instant::now();
    let mut cycles_ns = Vec::new();
    while begun.elapsed() < span {
        let cycle = Instant::now();
        variant(client);
        cycles_ns.push(u64::try_from(cycle.elapsed().as_nanos()).unwrap_or(u64::MAX));
    }
    Sample {
        cycles_ns,
        wall: begun.elapsed(),
        ..Sample::default()
    }
}

fn show(nodes: usize, samples: &[Vec<Sample>], figures: &mut Figures) {
    let title = format!("{}, one after the other", setup::node_count_label(nodes));
    println!("  {title:<36} {:>9} {:>9}", "p50 µs", "p50 ×");
    let p50 = |sample: &Sample| sample.micros_at(0.5);
    for (index, (name, _)) in VARIANTS.iter().enumerate() {
        let middle = median(samples[index].iter().map(p50));
        let pairs = samples[index].iter().zip(&samples[0]);
        let ratio = median(pairs.map(|(variant, one)| p50(variant) / p50(one)));
        println!("    {name:<34} {middle:>9.1} {ratio:>9.2}");
        let values = [("p50", middle, "µs"), ("p50 to one lock", ratio, "×")];
        figures.add("multi", &title, name, &values);
    }
    println!();
}
