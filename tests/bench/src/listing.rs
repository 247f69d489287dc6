//! Measures listing locks on a server that mostly holds the keys of another application.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorlock::{ListOptions, blocking};
use quorlock_test_support::{Reply, Server};

use crate::arguments::Arguments;
use crate::figure::Figures;
use crate::sample::{median, percentile};
use crate::setup;
use crate::usage::{cpu_of, own_peak_bytes};

/// The flag with which the benchmark starts a child process. Its values are a URL and a key prefix.
pub(crate) const FLAG: &str = "--list";

const RUNS: usize = 5;
const OTHER_KEYS_PER_LOCK: usize = 100;
/// The slow log records calls that take at least this many microseconds.
const SLOW_MICROS: u64 = 100;

/// The result of one listing.
struct Run {
    seconds: f64,
    server_seconds: f64,
    peak_megabytes: f64,
    /// The duration in microseconds and the command of each entry in the slow log.
    slow_calls: Vec<(u64, String)>,
}

/// Measures with and without a key prefix, first with a tenth of the other keys and then with all of them.
pub(crate) fn run(arguments: &Arguments, figures: &mut Figures) {
    let locks = arguments.keys / OTHER_KEYS_PER_LOCK;
    for (case, prefix) in [("key prefix", "app:"), ("no key prefix", "")] {
        let servers = setup::servers(1);
        let (server, slow) = (&servers[0], SLOW_MICROS.to_string());
        server.command(&["CONFIG", "SET", "slowlog-log-slower-than", &slow]);
        server.command(&["CONFIG", "SET", "slowlog-max-len", "1000000"]);
        let holder = connect(&server.url(), prefix);
        let acquire = |number| holder.mutex(format!("invoice:{number}")).acquire(());
        let guards: Result<Vec<_>, _> = (0..locks).map(acquire).collect();
        let _guards = guards.expect("the locks are free");

        let mut stored = 0;
        for keys in [arguments.keys / 10, arguments.keys] {
            store_other_keys(server, stored..keys);
            stored = keys;
            let measure = |_| {
                server.command(&["SLOWLOG", "RESET"]);
                let before = cpu_of(&servers);
                let (seconds, peak_megabytes) = list_in_child(server, prefix, locks);
                Run {
                    seconds,
                    server_seconds: cpu_of(&servers).saturating_sub(before).as_secs_f64(),
                    peak_megabytes,
                    slow_calls: slow_calls(server),
                }
            };
            let runs: Vec<Run> = (0..RUNS).map(measure).collect();
            let title = format!("{locks} locks among {keys} other keys");
            report(case, &title, &runs, figures);
        }
    }
}

/// Lists all locks, and prints their number, the microseconds taken and the peak memory in bytes.
pub(crate) fn run_child(url: &str, prefix: &str) {
    let begun = Instant::now();
    let listing = connect(url, prefix).locks("", ListOptions::new());
    let micros = begun.elapsed().as_micros();
    let locks = listing.expect("the server responds").locks.len();
    println!("{locks} {micros} {}", own_peak_bytes());
}

/// Connects with a TTL so long that no renewal is due during the benchmark.
fn connect(url: &str, prefix: &str) -> blocking::Client {
    let builder = quorlock::Client::builder()
        .key_prefix(prefix)
        .ttl(Duration::from_secs(3600));
    builder.connect([url]).expect("a valid URL").into()
}

fn store_other_keys(server: &Server, numbers: std::ops::Range<usize>) {
    let value = "x".repeat(100);
    for first in numbers.clone().step_by(1000) {
        let mut command = vec!["MSET".to_owned()];
        for number in first..numbers.end.min(first + 1000) {
            command.extend([format!("cache:page:{number}"), value.clone()]);
        }
        assert!(server.command(&command).is_ok());
    }
}

/// Returns the seconds taken and the peak memory in megabytes. A new process has no earlier memory peak.
fn list_in_child(server: &Server, prefix: &str, expected: usize) -> (f64, f64) {
    let output =
        Command::new(std::env::current_exe().expect("the path of this executable is known"))
            .args([FLAG, &server.url(), prefix])
            .stderr(Stdio::inherit())
            .output()
            .expect("the child process starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let numbers: Vec<usize> = text.split_whitespace().flat_map(str::parse).collect();
    let [locks, micros, bytes] = numbers[..] else {
        panic!("the child process printed {text:?}");
    };
    assert_eq!(locks, expected, "the number of listed locks");
    (micros as f64 / 1e6, bytes as f64 / 1e6)
}

fn slow_calls(server: &Server) -> Vec<(u64, String)> {
    let parse = |entry: &Reply| {
        let micros = u64::try_from(entry.items().get(2)?.int()?).ok()?;
        Some((micros, entry.items().get(3)?.items().first()?.text()?))
    };
    let log = server.command(&["SLOWLOG", "GET", "1000000"]);
    let calls = log.items().iter().filter_map(parse);
    calls.filter(|(_, name)| name != "SLOWLOG").collect()
}

/// Prints and records one case.
fn report(case: &str, title: &str, runs: &[Run], figures: &mut Figures) {
    let seconds = median(runs.iter().map(|run| run.seconds));
    let server_seconds = median(runs.iter().map(|run| run.server_seconds));
    let peak = median(runs.iter().map(|run| run.peak_megabytes));
    let calls = || runs.iter().flat_map(|run| &run.slow_calls);
    let micros: Vec<u64> = calls().map(|call| call.0).collect();
    let ms_at = |share| percentile(&micros, share) / 1e3;
    let longest = |run: &Run| match run.slow_calls.iter().max() {
        Some((micros, name)) => format!("{:.2} ms ({name})", *micros as f64 / 1e3),
        None => "none".to_owned(),
    };
    println!("  {title}, {case}");
    println!(
        "    time {seconds:.2} s, server CPU {server_seconds:.2} s, client's peak memory {peak:.1} MB"
    );
    println!(
        "    {} calls over {SLOW_MICROS} µs in {RUNS} runs: median {:.2} ms, 99th percentile {:.2} ms, {} over 2 ms",
        micros.len(),
        ms_at(0.5),
        ms_at(0.99),
        micros.iter().filter(|&&micros| micros > 2000).count(),
    );
    let longest: Vec<String> = runs.iter().map(longest).collect();
    println!("    longest call of each run: {}", longest.join(", "));
    let values = [
        ("time", seconds, "s"),
        ("server CPU", server_seconds, "s"),
        ("peak memory", peak, "MB"),
        ("slow calls, 99th percentile", ms_at(0.99), "ms"),
        ("longest call", ms_at(1.0), "ms"),
    ];
    figures.add("listing", title, case, &values);
}
