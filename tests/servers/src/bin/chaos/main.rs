//! A long campaign of random faults against real servers, with workers of the release before beside those of today.
//!
//! Five servers behind proxies. Three processes with two threads each want one lock, whose short ttl lets them lose it:
//! their store checks fencing tokens. Two more have locks that outlive every fault, and tickets for them ([`steady`]).
//! What strikes them is in [`faults`]. Every half a minute other processes take over, and the counters have to be exact
//! and the tokens to have grown; at the end nothing may be left. Exit 1 if not.
//!
//! Three more checks run concurrently, with clients of the current version in this process: [`tickets`] on the same
//! servers, and [`order`] and [`failovers`] on dedicated servers. Each reports how many cases it checked.

mod check;
mod failovers;
mod faults;
mod holders;
mod lock_type;
mod logins;
mod order;
mod steady;
mod tickets;

use std::path::PathBuf;
use std::process::exit;
use std::time::{Duration, Instant, SystemTime};

use quorlock_server_tests::worker::{self, VIOLATION};
use quorlock_server_tests::{Dice, FencedStore, Version, Worker, leftovers};
use quorlock_test_support::{TempDir, holds_within};

use crate::check::{Control, Report};
use crate::faults::Faults;
use crate::steady::Steady;
use crate::tickets::Tickets;

const USAGE: &str = "\
chaos: checks exclusion and tickets under random faults, waiter order, and planned Sentinel failovers

  --seconds N      how long (60)
  --seed N         which faults, and when (the time)
  --before WORKER  the worker of the release before, which then has half of the places; `make chaos` builds it
  --latency N      how many milliseconds each message is under way (0); more of them cost less of the processor
  --only PART      run one part: faults (includes tickets), order or failovers
  --plant BUG      inject a bug that must be detected:
                     lockless       a worker writes without the lock
                     ticketless     deliveries acquire the lock instead of adopting the ticket
                     requeue        the first waiter moves to the end of the queue
                     stale-primary  clients keep using the replaced primary

Exits with 1 if a guarantee was violated, or if a case was never checked.";

const PARTS: [&str; 3] = ["faults", "order", "failovers"];
const PLANTS: [&str; 4] = ["lockless", "ticketless", "requeue", "stale-primary"];

const PLACES: usize = 3;
/// Short, so that losses happen.
const TTL_MS: u64 = 700;
/// How long faults strike the same processes.
const ROUND: Duration = Duration::from_secs(30);
/// How long they go on after that: for a client to clean up, its servers have to be there.
const CALM: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Options {
    seconds: u64,
    seed: u64,
    before: Option<PathBuf>,
    latency_ms: u64,
    only: Option<String>,
    plant: String,
}

impl Options {
    fn read(mut args: impl Iterator<Item = String>) -> Option<Options> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let mut options = Options {
            seconds: 60,
            seed: now.map_or(0, |now| now.as_secs()),
            before: None,
            latency_ms: 0,
            only: None,
            plant: String::new(),
        };
        while let Some(name) = args.next() {
            let value = args.next()?;
            match &*name {
                "--seconds" => options.seconds = value.parse().ok()?,
                "--seed" => options.seed = value.parse().ok()?,
                "--before" => options.before = Some(value.into()),
                "--latency" => options.latency_ms = value.parse().ok()?,
                "--only" if PARTS.contains(&&*value) => options.only = Some(value),
                "--plant" if PLANTS.contains(&&*value) => options.plant = value,
                _ => return None,
            }
        }
        Some(options)
    }

    fn runs(&self, part: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only == part)
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == "worker") {
        return worker::run(&args[1..]);
    }
    if args.iter().any(|arg| arg == "--help") {
        println!("{USAGE}");
        return;
    }
    let Some(options) = Options::read(args.into_iter()) else {
        eprintln!("{USAGE}");
        exit(2);
    };
    if let Some(before) = options.before.as_ref().filter(|before| !before.is_file()) {
        eprintln!("{} is not there: `make chaos` builds it", before.display());
        exit(2);
    }
    let seed = options.seed;
    let violations = run(&options);
    for violation in &violations {
        println!("VIOLATION (seed {seed}): {violation}");
    }
    exit(i32::from(!violations.is_empty()));
}

/// Runs the selected parts concurrently, prints their counts, and returns the violations.
fn run(options: &Options) -> Vec<String> {
    let (control, seed) = (&Control::default(), options.seed);
    let (mut violations, reports) = std::thread::scope(|scope| {
        let mut checks = Vec::new();
        if options.runs("order") {
            let requeues = options.plant == "requeue";
            let check = move |report: &mut Report| order::run(seed, requeues, control, report);
            checks.push(scope.spawn(move || control.run("waiter orders", check)));
        }
        if options.runs("failovers") {
            let is_stale = options.plant == "stale-primary";
            let check = move |report: &mut Report| failovers::run(seed, is_stale, control, report);
            checks.push(scope.spawn(move || control.run("Sentinel failovers", check)));
        }
        let mut violations = Vec::new();
        if options.runs("faults") {
            let campaign =
                |_: &mut Report| violations = Campaign::new(options.clone()).run(control);
            let panics = control.run("random faults", campaign).violations;
            violations.extend(panics);
        } else {
            holds_within(Duration::from_secs(options.seconds), || {
                control.has_failed()
            });
        }
        control.end();
        let reports = checks.into_iter().map(|check| check.join());
        (violations, reports.flatten().collect::<Vec<_>>())
    });
    for report in reports {
        println!("  {}", report.summary());
        violations.extend(report.violations);
    }
    violations
}

struct Campaign {
    options: Options,
    folder: TempDir,
    faults: Faults,
    steady: Steady,
    store: FencedStore,
    figures: Figures,
    violations: Vec<String>,
}

#[derive(Default)]
struct Figures {
    rounds: usize,
    wrote: u64,
    fenced: u64,
    failed: u64,
    /// How often the lock was had by the release before, and by today's.
    acquired: [u64; 2],
}

impl Campaign {
    fn new(options: Options) -> Campaign {
        let folder = TempDir::new().expect("a folder");
        let latency = Duration::from_millis(options.latency_ms);
        Campaign {
            faults: Faults::new(folder.path(), options.seed, latency),
            steady: Steady::new(folder.path(), options.seed),
            store: FencedStore::open(&folder.join("counter")).expect("a file"),
            figures: Figures::default(),
            violations: Vec::new(),
            folder,
            options,
        }
    }

    fn run(mut self, control: &Control) -> Vec<String> {
        let started = Instant::now();
        let clients = [(); 3].map(|()| self.faults.client(tickets::TTL));
        let reports = std::thread::scope(|scope| {
            let mut dice = Dice::new(self.options.seed);
            let checks = tickets::TYPES.map(|(title, lock)| {
                let tickets = Tickets {
                    clients: &clients,
                    title,
                    lock,
                    dice: Dice::new(dice.below(u64::MAX)),
                    ignores_tickets: self.options.plant == "ticketless",
                };
                scope.spawn(move || control.run(title, |report| tickets.run(control, report)))
            });
            let rounds = control.run("random faults", |_| self.rounds(started, control));
            self.violations.extend(rounds.violations);
            if !self.violations.is_empty() {
                control.fail();
            }
            control.end();
            checks.map(|check| check.join().expect("panics are caught"))
        });
        for client in &clients {
            if !worker::drain(client, Duration::from_secs(30)) {
                let left = "a client that adopts tickets did not drain";
                self.violations.push(left.to_owned());
            }
        }
        let found = reports.iter().flat_map(|report| &report.violations);
        self.violations.extend(found.cloned());
        if !self.violations.is_empty() {
            println!("the last faults, the newest first:");
            self.faults
                .history
                .iter()
                .for_each(|fault| println!("  {fault}"));
        } else if !control.has_failed() {
            self.look_for_idlers();
            self.look_for_leftovers();
        }
        self.summary(started.elapsed());
        for report in &reports {
            println!("  {}", report.summary());
        }
        self.violations
    }

    /// Runs rounds until the time is over or any check has found a violation.
    fn rounds(&mut self, started: Instant, control: &Control) {
        let span = Duration::from_secs(self.options.seconds);
        while self.violations.is_empty() && !control.has_failed() {
            let left = span.saturating_sub(started.elapsed());
            if left.is_zero() {
                break;
            }
            self.round(left.min(ROUND));
            let (figures, steady) = (&self.figures, &self.steady.figures);
            println!(
                "round {}, {} s: {} and {} increments, {} tickets",
                figures.rounds,
                started.elapsed().as_secs(),
                figures.wrote,
                steady.found,
                steady.tickets
            );
        }
    }

    /// Which version has a place: every place changes with each round.
    fn version(&self, place: usize) -> Version {
        let has_before = self.options.before.is_some() && self.options.plant != "lockless";
        if has_before && (self.figures.rounds + place).is_multiple_of(2) {
            Version::Before
        } else {
            Version::Today
        }
    }

    fn start(&self, version: Version, ttl_ms: u64) -> Worker {
        let before = self.options.before.clone().unwrap_or_default();
        let mut worker = version.start(&before, self.faults.worker(version, ttl_ms));
        worker.hear("ready", Duration::from_secs(30));
        worker
    }

    fn round(&mut self, span: Duration) {
        self.figures.rounds += 1;
        let versions = [0, 1, 2].map(|place| self.version(place));
        let mut workers: [Worker; PLACES] = versions.map(|version| self.start(version, TTL_MS));
        let mut pair = [0, 1].map(|place| self.start(self.version(place), steady::TTL_MS));
        let path = self.folder.join("counter");
        let (path, millis) = (path.display(), (span + CALM).as_millis());
        for (place, worker) in workers.iter_mut().enumerate() {
            worker.say(&if self.options.plant == "lockless" && place == 0 {
                format!("trespass {path} {millis}")
            } else {
                format!("campaign a {path} {millis}")
            });
        }
        let brakes: Vec<_> = workers.iter().chain(&pair).map(Worker::brake).collect();
        let by = Instant::now() + span;
        let steady = &mut self.steady;
        let is_calm = std::thread::scope(|scope| {
            scope.spawn(|| steady.work(&mut pair, by + CALM));
            let (_, mut last) = self.store.last().expect("a file");
            while Instant::now() < by {
                self.faults.strike(&brakes);
                let (_, token) = self.store.last().expect("a file");
                if token < last {
                    let went = format!("the store went from token {last} back to {token}");
                    self.violations.push(went);
                }
                last = token;
            }
            Instant::now() < by + CALM / 2
        });
        if !is_calm {
            // Servers that start slowly, on a busy disk, made the last fault longer than the calm after it.
            std::thread::sleep(CALM);
        }
        self.steady.close(&mut pair);
        self.violations.append(&mut self.steady.violations);
        for (version, worker) in versions.into_iter().zip(&mut workers) {
            let is_clean = self.reckon(version, worker);
            if !is_clean && is_calm {
                let left = format!("the client of a worker of {version:?} did not drain");
                self.violations.push(left);
            }
        }
        let (count, _) = self.store.last().expect("a file");
        let wrote = self.figures.wrote;
        if count != wrote {
            self.violations.push(format!(
                "{wrote} increments were acknowledged, the counter says {count}"
            ));
        }
    }

    /// Adds up what a process says that it did. Whether its client left nothing behind.
    fn reckon(&mut self, version: Version, worker: &mut Worker) -> bool {
        let mut is_clean = true;
        match worker.hear_within("campaign", Duration::from_secs(60)) {
            Some(line) => {
                let words: Vec<&str> = line.split(' ').collect();
                let number = |index: usize| -> u64 {
                    let word = words.get(index).and_then(|word| word.parse().ok());
                    word.unwrap_or(0)
                };
                self.figures.wrote += number(0);
                self.figures.fenced += number(1);
                self.figures.failed += number(2);
                self.figures.acquired[version as usize] += number(0) + number(1);
                is_clean = words.get(3) == Some(&"true");
            }
            None => self
                .violations
                .push(format!("a worker of {version:?} hangs")),
        }
        let heard = worker.heard().iter();
        let complaints = heard.filter(|line| line.starts_with(VIOLATION));
        self.violations
            .extend(complaints.map(|line| format!("{version:?}: {line}")));
        is_clean
    }

    fn look_for_idlers(&mut self) {
        let [before, today] = self.figures.acquired;
        if today == 0 || self.options.before.is_some() && before == 0 {
            let idle = format!("the release before had the lock {before} times, today's {today}");
            self.violations.push(idle);
        }
    }

    fn look_for_leftovers(&mut self) {
        for server in &self.faults.servers {
            // Marks of buried claims go with the ttl, which is long for those who are steady, and those of used tickets
            // stay for as long as a job may be delivered again.
            // A worker of 1.0.0 does not delete a ticket's note, which then expires with the ticket.
            let expires_with_ticket = |key: &str| {
                let left_ms = server.command(&["PTTL", key]).int();
                left_ms.is_some_and(|ms| (0..=steady::TTL_MS as i64).contains(&ms))
            };
            let left = || {
                let mut left = leftovers(server);
                let stays = |key: &str| {
                    key.contains(":spent:")
                        || key.contains(":ticket:") && expires_with_ticket(key)
                        || key.contains(":tomb:") && !key.contains("quorlock:{a}:")
                };
                left.retain(|key| !stays(key));
                left
            };
            if !holds_within(Duration::from_millis(10 * TTL_MS), || left().is_empty()) {
                self.violations
                    .push(format!("left on {}: {:?}", server.url(), left()));
            }
        }
    }

    fn summary(&self, span: Duration) {
        let (figures, steady) = (&self.figures, &self.steady.figures);
        println!(
            "chaos: seed {}, {} s in {} rounds, 5 servers, {} processes",
            self.options.seed,
            span.as_secs(),
            figures.rounds,
            PLACES + 2
        );
        let (count, _) = self.store.last().expect("a file");
        println!(
            "  {} increments, the counter says {count}; {} stopped by their fencing token, {} not acquired",
            figures.wrote, figures.fenced, figures.failed
        );
        let [before, today] = figures.acquired;
        println!("  acquired by the release before {before} times, by today's {today}");
        println!(
            "  {} increments under nothing but a lock, the counters say {}",
            steady.counted, steady.found
        );
        println!(
            "  {} tickets adopted, {} of them by another process; {} locks not given away, {} tickets ran out",
            steady.tickets, steady.crossed, steady.kept, steady.expired
        );
        let faults = self.faults.tally.iter();
        let faults: Vec<String> = faults
            .map(|(name, times)| format!("{name} {times}"))
            .collect();
        println!("  faults: {}", faults.join(", "));
    }
}
