//! A rolling upgrade: `upgrade WORKER [--rounds N] [--plant keys|homes]`.
//!
//! `WORKER` is this package's program `worker` as the release before had it. Three processes work on the same locks of
//! three servers. One after the other is replaced by today's version, one of them by force, and then the first goes back
//! to the release before. After each change all of them contend for every kind of lock, stand in one queue, and hand
//! tickets to each other. Finally, a long queue of both versions must be served in order.
//! Exit code 1 where a promise is broken, which a planted difference has to do.

use std::path::Path;
use std::process::exit;
use std::time::{Duration, Instant};

use quorlock_server_tests::{PlainStore, Version, Worker, worker};
use quorlock_test_support::{Server, ServerKind, Servers, TempDir, holds_within};

const USAGE: &str = "\
upgrade WORKER: replaces processes of the release before, one after the other, while all of them use the same locks

  --rounds N    how often each of them does its work between two changes (20)
  --plant WHAT  a difference that has to be noticed: today's version uses other `keys`, or other `homes` for its queues

Exit code 1 where a promise was broken.";

const TTL_MS: u64 = 3_000;
/// More than any order takes on a busy machine: whoever needs longer is starved or hangs.
const LONG: Duration = Duration::from_secs(60);

/// The number of waiters in the queue whose order is checked.
const WAITERS: usize = 12;
/// Long enough for the waiters at the back to send several of their less frequent heartbeats.
const QUEUE_WAIT: Duration = Duration::from_millis(2_500);

/// Which version runs in which place, step by step.
const STEPS: [[Version; 3]; 5] = {
    use Version::{Before as B, Today as T};
    [[B, B, B], [T, B, B], [T, T, B], [T, T, T], [B, T, T]]
};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == "worker") {
        return worker::run(&args[1..]);
    }
    let option = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        args.get(at + 1).map(String::as_str)
    };
    let rounds = option("--rounds").unwrap_or("20").parse::<u64>();
    let plant = option("--plant").unwrap_or_default();
    let (Some(before), Ok(rounds), "" | "keys" | "homes") = (args.first(), rounds, plant) else {
        eprintln!("{USAGE}");
        exit(2);
    };
    if !Path::new(before).is_file() {
        eprintln!("{before} is not there: `make test-upgrade` builds it");
        exit(2);
    }
    let started = Instant::now();
    let mut upgrade = Upgrade::new(before, plant, rounds);
    for versions in STEPS {
        if upgrade.broken.0.is_empty() {
            upgrade.step(versions);
        }
    }
    for versions in [
        [Version::Before, Version::Today],
        [Version::Today, Version::Before],
    ] {
        if upgrade.broken.0.is_empty() {
            upgrade
                .check_waiter_order(versions)
                .unwrap_or_else(|violation| upgrade.broken.tell(violation));
        }
    }
    let seconds = started.elapsed().as_secs();
    println!("upgrade: {seconds} s");
    exit(i32::from(!upgrade.broken.0.is_empty()));
}

/// The promises that were broken.
#[derive(Default)]
struct Broken(Vec<String>);

impl Broken {
    fn tell(&mut self, promise: String) {
        println!("VIOLATION: {promise}");
        self.0.push(promise);
    }
}

struct Upgrade {
    before: String,
    plant: String,
    rounds: u64,
    servers: Servers,
    folder: TempDir,
    places: Vec<(Version, Worker)>,
    broken: Broken,
    /// How often something was done that is done by all places at once.
    done: u64,
}

impl Upgrade {
    fn new(before: &str, plant: &str, rounds: u64) -> Self {
        let folder = TempDir::new().expect("a folder");
        for inside in ["permits", "names", "jobs"] {
            std::fs::create_dir(folder.join(inside)).expect("a folder");
        }
        Upgrade {
            before: before.to_owned(),
            plant: plant.to_owned(),
            rounds,
            servers: Servers::start(3, ServerKind::Valkey),
            folder,
            places: Vec::new(),
            broken: Broken::default(),
            done: 0,
        }
    }

    /// Replaces whoever has to be of another version now, and lets all of them work.
    fn step(&mut self, versions: [Version; 3]) {
        println!(
            "{}",
            versions.map(|version| format!("{version:?}")).join(", ")
        );
        for (place, version) in versions.into_iter().enumerate() {
            match self.places.get(place) {
                Some((present, _)) if *present == version => {}
                Some(_) => self.replace(place, version),
                None => {
                    let started = self.start(version);
                    self.places.push((version, started));
                }
            }
        }
        self.contend();
        // What follows a broken promise tells nothing more.
        if !self.broken.0.is_empty() {
            return;
        }
        self.queue_up();
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            self.hand_over(from, to);
        }
    }

    fn start(&self, version: Version) -> Worker {
        let mut nodes = self.servers.urls();
        if version == Version::Today && self.plant == "keys" {
            nodes = nodes.iter().map(|node| format!("{node}/1")).collect();
        } else if version == Version::Today && self.plant == "homes" {
            nodes = nodes
                .iter()
                .map(|node| node.replace("127.0.0.1", "localhost"))
                .collect();
        }
        let args = vec![nodes.join(","), TTL_MS.to_string(), "true".to_owned()];
        let mut started = version.start(Path::new(&self.before), args);
        started.hear("ready", LONG);
        started
    }

    /// The process in the middle ends by force while it has a lock, which the next one gets by its own version's rules.
    fn replace(&mut self, place: usize, version: Version) {
        let next = self.start(version);
        let (_, mut last) = std::mem::replace(&mut self.places[place], (version, next));
        if place != 1 {
            last.say("close");
            if last.hear("closed", LONG) != "true" {
                self.broken
                    .tell("a process that ended left something behind".to_owned());
            }
            return;
        }
        let held = ask(&mut last, "acquire left 1000", "acquired");
        last.kill();
        let (_, next) = &mut self.places[place];
        let token = ask(next, "acquire left 60000", "acquired");
        if token <= held {
            self.broken.tell(format!(
                "token {token} follows {held} of a process that was killed"
            ));
        }
        ask(next, "release", "released");
    }

    /// All at once, for every kind of lock. Each counts under its locks, and all they did has to be there afterwards.
    fn contend(&mut self) {
        let (rounds, path) = (self.rounds, |name: &str| {
            self.folder.join(name).display().to_string()
        });
        self.done += rounds;
        let places = self.places.len() as u64;
        // The order, the word behind it, and what each adds to its counter in a round.
        let orders = [
            (
                format!("count one {} 2 {rounds}", path("one")),
                "counted",
                Some(("one", 2)),
            ),
            (
                format!("share {} 1 {rounds}", path("page")),
                "shared",
                Some(("page", 4)),
            ),
            (
                format!("lead {} 2 {rounds}", path("chair")),
                "led",
                Some(("chair", 2)),
            ),
            (
                format!("permits pool 3 {} 2 {rounds}", path("permits")),
                "permitted",
                None,
            ),
            (
                format!("bundles {} 2 {rounds}", path("names")),
                "bundled",
                None,
            ),
            // Those of the steps before are not done again.
            (
                format!("jobs {} {} 2", path("jobs"), self.done),
                "done",
                None,
            ),
        ];
        for (order, word, counter) in orders {
            for (_, place) in &mut self.places {
                place.say(&order);
            }
            for (version, place) in &mut self.places {
                if place.hear_within(word, LONG).is_none() {
                    self.broken
                        .tell(format!("{version:?} does not get through with {order:?}"));
                }
            }
            let Some((name, each)) = counter else {
                continue;
            };
            let store = PlainStore::open(&self.folder.join(name)).expect("a file");
            let (count, _) = store.read().unwrap_or_default();
            let expected = self.done * each * places;
            if count != expected {
                self.broken
                    .tell(format!("{name}: {count} of {expected} are there"));
            }
        }
        for (version, place) in &mut self.places {
            let complaints = place
                .heard()
                .iter()
                .filter(|line| line.starts_with(worker::VIOLATION));
            let complaints: Vec<String> = complaints
                .map(|line| format!("{version:?}: {line}"))
                .collect();
            for complaint in complaints {
                if !self.broken.0.contains(&complaint) {
                    self.broken.tell(complaint);
                }
            }
        }
    }

    /// The first has eight locks in turn, and the others have to stand in the same queue for each.
    fn queue_up(&mut self) {
        for name in 0..8 {
            let name = format!("queue:{name}");
            let [(_, first), (_, second), (_, third)] = &mut self.places[..] else {
                unreachable!("three places")
            };
            ask(first, &format!("acquire {name} 60000"), "acquired");
            for waiter in [&mut *second, third] {
                waiter.say(&format!("acquire {name} 60000"));
            }
            let key = format!("quorlock:{{{name}}}:queue");
            let together = || {
                let waiters = self
                    .servers
                    .iter()
                    .map(|server| server.command(&["ZCARD", &key]).int());
                waiters.max().flatten() == Some(2)
            };
            if !holds_within(Duration::from_secs(5), together) {
                self.broken.tell(format!(
                    "those who wait for {name} stand in different queues"
                ));
            }
            ask(first, "release", "released");
            // Whoever is called first gives it back, so the other one gets it too.
            let by = Instant::now() + LONG;
            let mut waiting = vec![second, third];
            while !waiting.is_empty() && Instant::now() < by {
                waiting.retain_mut(|waiter| {
                    let served = waiter
                        .hear_within("acquired", Duration::from_millis(20))
                        .is_some();
                    if served {
                        ask(waiter, "release", "released");
                    }
                    !served
                });
            }
            if !waiting.is_empty() {
                self.broken
                    .tell(format!("nobody gives {name} to those who wait"));
            }
        }
    }

    /// Queues waiters of alternating versions, and checks that they acquire the lock in their order of arrival.
    fn check_waiter_order(&self, versions: [Version; 2]) -> Result<(), String> {
        println!("{WAITERS} waiters, alternating {versions:?}");
        let acquire = "acquire ordered 60000";
        let queue_length = || {
            let length =
                |server: &Server| server.command(&["ZCARD", "quorlock:{ordered}:queue"]).int();
            self.servers.iter().filter_map(length).max()
        };
        let mut holder = self.start(versions[1]);
        ask(&mut holder, acquire, "acquired");
        let mut waiters = Vec::new();
        for (position, version) in (1..).zip(versions.into_iter().cycle().take(WAITERS)) {
            let mut waiter = self.start(version);
            waiter.say(acquire);
            if !holds_within(LONG, || queue_length() == Some(position)) {
                return Err(format!(
                    "waiter {position} ({version:?}) did not join the queue"
                ));
            }
            waiters.push((position, version, waiter));
        }
        if holds_within(QUEUE_WAIT, || queue_length() != Some(WAITERS as i64)) {
            return Err("a live waiter was removed from the queue".to_owned());
        }
        ask(&mut holder, "release", "released");
        for (position, version, waiter) in &mut waiters {
            // A waiter that acquires out of order keeps the lock, so the expected waiter times out.
            if waiter.hear_within("acquired", LONG).is_none() {
                return Err(format!(
                    "waiter {position} ({version:?}) was not served in order"
                ));
            }
            ask(waiter, "release", "released");
        }
        Ok(())
    }

    /// A lock goes from one process to another, by a ticket.
    fn hand_over(&mut self, from: usize, to: usize) {
        for order in ["acquire", "hold write"] {
            let name = format!("handed:{from}:{}:{}", order.len(), self.done);
            let (version, giver) = &mut self.places[from];
            let given = ask(giver, &format!("{order} {name} 60000"), "acquired");
            giver.say("detach 60000");
            let Some(ticket) = giver.hear_within("ticket", LONG) else {
                self.broken
                    .tell(format!("{version:?} does not hand {name} over"));
                continue;
            };
            let (version, taker) = &mut self.places[to];
            taker.say(&format!("adopt {ticket}"));
            match taker
                .hear_within("adopted", LONG)
                .and_then(|token| token.parse().ok())
            {
                Some(token) if given < token => {}
                adopted => self.broken.tell(format!(
                    "{version:?} adopts {name} with token {adopted:?} after {given}"
                )),
            }
            ask(taker, "release", "released");
        }
    }
}

/// Gives an order and reads the number behind the answer, or 0 where there is none.
fn ask(place: &mut Worker, order: &str, word: &str) -> u64 {
    place.say(order);
    place
        .hear_within(word, LONG)
        .and_then(|token| token.parse().ok())
        .unwrap_or(0)
}
