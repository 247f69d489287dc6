//! Compares the scripts that skip work with versions that do all of it, on random calls and a fixed clock.

use quorlock::testing::protocol::SCRIPTS;
use quorlock::testing::types::InjectedBug;
use quorlock_test_support::{Reply, RespConnection, Rng, Server, ServerKind};

use crate::step_count;

const NOW_MS: i64 = 1_790_000_000_000;

/// The keys of `merge.lua`. `marker.lua` uses only the first.
const KEYS: [&str; 3] = ["record", "lock", "fence"];

/// Replaces an unreadable entry of a merge record. Such an entry counts as another request that has never run.
const UNREADABLE: &str = "unreadable 0 0 0 0 0;";

#[test]
fn early_return_of_the_marker_equals_the_full_script() {
    let calls = step_count(25_000);
    for kind in ServerKind::tested() {
        let early = compare_marker_paths(&Server::start(kind), source("marker.lua"), calls);
        assert!(
            (calls / 10..calls / 2).contains(&early),
            "{early} of {calls} calls returned early"
        );
    }
}

#[test]
fn early_return_of_the_marker_hides_no_injected_bug() {
    let (server, shipped) = (Server::start(ServerKind::Valkey), source("marker.lua"));
    for bug in InjectedBug::ALL {
        let edits = bug.edits().iter();
        let edited = edits.fold(shipped.to_owned(), |text, (from, to)| {
            text.replace(from, to)
        });
        if edited != shipped {
            println!("{bug:?}");
            compare_marker_paths(&server, &edited, step_count(1_000));
        }
    }
}

#[test]
fn merge_script_equals_a_script_that_decodes_every_entry() {
    let shipped = source("merge.lua");
    let (library, _) = shipped.split_once("local ENTRIES_MAX").expect("constants");
    let reference = [library, include_str!("merge_reference.lua")].concat();
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let mut shipped = Loaded::new(&server, shipped);
        let mut reference = Loaded::new(&server, &reference);
        for seed in 0..step_count(10_000) {
            let rng = &mut Rng::new(seed as u64);
            let (record, args) = (random_record(rng), random_merge_call(rng));
            let (reply, stored) = shipped.call(&record, &args);
            let expected = reference.call(&known_fields(&record, &args[1]), &args);
            assert_eq!(
                (reply, known_fields(&stored, &args[1])),
                expected,
                "seed {seed}: {args:?} on {record:?}"
            );
        }
    }
}

/// A script on a server, whose clock shows [`NOW_MS`].
struct Loaded {
    connection: RespConnection,
    digest: String,
}

impl Loaded {
    fn new(server: &Server, source: &str) -> Self {
        let time = format!("{{'{}', '0'}}", NOW_MS / 1000);
        let source = source.replace("redis.call('TIME')", &time);
        let digest = server.command(&["SCRIPT", "LOAD", &source]).text();
        Loaded {
            connection: server.connect().expect("a connection"),
            digest: digest.expect("a digest"),
        }
    }

    /// Runs the script on the value `stored`, and returns the reply and the new value. An empty value is a missing key.
    fn call(&mut self, stored: &str, args: &[String]) -> (Reply, String) {
        let mut call = vec!["EVALSHA", &self.digest, "3"];
        call.extend(KEYS.into_iter().chain(args.iter().map(String::as_str)));
        let mut run = |command: &[&str]| self.connection.command(command).expect("a reply");
        run(&["DEL", KEYS[0], KEYS[2]]);
        if !stored.is_empty() {
            run(&["SET", KEYS[0], stored]);
        }
        let reply = run(&call);
        assert_eq!(reply.error(), None, "{args:?} on {stored:?}");
        (reply, run(&["GET", KEYS[0]]).text().unwrap_or_default())
    }
}

fn source(file: &str) -> &'static str {
    let script = SCRIPTS.iter().find(|script| script.name().ends_with(file));
    script.expect("a shipped script").body()
}

/// Compares `source` with and without its early return. Returns the number of calls that returned early.
fn compare_marker_paths(server: &Server, source: &str, calls: usize) -> usize {
    let edited = |from: &str, to: &str| {
        assert_eq!(source.matches(from).count(), 1, "{from}");
        Loaded::new(server, &source.replace(from, to))
    };
    let mut shipped = Loaded::new(server, source);
    let mut full = edited("if ARGV[1] == 'look' then", "if false then");
    let mut only_early = edited("local doubt, run_now", "do return end local doubt, run_now");
    let mut early = 0;
    for seed in 0..calls {
        let (marker, args) = random_marker_call(&mut Rng::new(seed as u64));
        assert_eq!(
            shipped.call(&marker, &args),
            full.call(&marker, &args),
            "seed {seed}: {args:?} on {marker:?}"
        );
        early += usize::from(!only_early.call(&marker, &args).0.is_nil());
    }
    early
}

/// Returns `usual`, or one of `others` in one of eight cases.
fn mostly<T: Copy>(rng: &mut Rng, usual: T, others: &[T]) -> T {
    match rng.below(8) {
        0 => *rng.choose(others),
        _ => usual,
    }
}

/// Returns a marker and the arguments of a call. Most pairs differ from a routine check in at most two details.
fn random_marker_call(rng: &mut Rng) -> (String, Vec<String>) {
    let runs = ["abcdef01", "replid:7", "start:100", "start:101", "-"];
    let (run, other_run) = (*rng.choose(&runs), *rng.choose(&runs));
    let state = mostly(rng, "o", &["n", "b", "l", "g", "x"]);
    let seen = mostly(rng, 9_999_999_999_999, &[NOW_MS - 5, NOW_MS - 99_000]);
    let ttl = mostly(rng, 10_000, &[9_999, 30_000]);
    let told = mostly(rng, 10_000, &[0, 9_999, 30_000]);
    let ages = [-1, 0, 10_999, 11_000, 11_199, 11_200, 16_200, 99_000];
    let since = NOW_MS - mostly(rng, 500, &ages);
    let (keeps, with) = (*rng.choose(&["0", "1"]), *rng.choose(&["-", "id,other"]));
    let replaced = format!(" was:old,{other_run}");
    let was = *rng.choose(&["", &replaced]);
    let was = mostly(rng, was, &[" was:", " ", " new:1", " was:a was:b"]);
    let period = format!(" told:{since},{told}");
    let period = mostly(rng, &*period, &["", period.trim_start(), &period.repeat(2)]).to_owned();
    let early = format!(" early:{}", NOW_MS - 5);
    let rest = mostly(rng, "", &[&early, " needs:2", " grace:3000", " new:1", " "]);
    let marker = format!("{state} id {run} {ttl} {seen} {keeps} {with}{was}{period}{rest}");

    let (doubted, other_doubted) = (format!("?{run}"), format!("?{other_run}"));
    let args = [
        mostly(rng, "look", &["open", "guard", "admit"]),
        mostly(rng, run, &["", other_run, &doubted, &other_doubted]),
        mostly(rng, "", &["0", "1"]),
        *rng.choose(&["10000", "60000"]),
        "fresh",
        "id",
        "1",
        mostly(rng, "10000", &["5000", "10001"]),
        "1",
        *rng.choose(&["", "promotion"]),
        *rng.choose(&["", "250", "?3000"]),
        "0",
        "id",
    ];
    let count = mostly(rng, 12, &[13]);
    let args = args[..count].iter().copied().map(str::to_owned);
    (marker, args.collect())
}

/// Returns up to 32 entries. Some are unreadable, or have further fields with characters that are special in patterns.
fn random_record(rng: &mut Rng) -> String {
    let (count, first) = (*rng.choose(&[0, 1, 2, 5, 30, 31, 32]), rng.below(36));
    let mut record = String::new();
    for index in 0..count {
        // Some requests are a prefix or a suffix of another request.
        let request = (first + index) % 36;
        let [since, second, newest, mark] = [(); 4].map(|()| rng.below(12) * 100);
        let work = rng.choose(&["0", "a", "b"]);
        let further = mostly(rng, "", &[" 0", " (", " [a", " %", " a-b+c*", ".5", " %1$"]);
        let entry = format!("{request} {work} {since} {second} {newest} {mark}{further}");
        let truncated = format!("{request} {work} 1");
        record += mostly(rng, &*entry, &[&truncated, "%(", "?"]);
        if index + 1 < count || mostly(rng, true, &[false]) {
            record.push(';');
        }
    }
    record
}

fn random_merge_call(rng: &mut Rng) -> Vec<String> {
    let action = rng.choose(&["stamp", "check", "start", "succeed"]);
    vec![
        (*action).to_owned(),
        rng.below(36).to_string(),
        "60000".to_owned(),
        (rng.below(24) * 50).to_string(),
        (*rng.choose(&["a", "b"])).to_owned(),
    ]
}

/// Returns `record` without unknown fields, and without an unreadable entry of `request`, which the script replaces.
fn known_fields(record: &str, request: &str) -> String {
    let known = |entry: &str| {
        let fields: Vec<_> = entry.split([' ', '.']).collect();
        match fields.get(..6) {
            Some(fields) => fields.join(" ") + ";",
            None if fields[0] == request => String::new(),
            None => UNREADABLE.to_owned(),
        }
    };
    record.split_terminator(';').map(known).collect()
}
