//! Breaks locks of every type on three real servers under faults, and checks that no two holders overlap.

mod faults;
mod holder;
mod holdings;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use quorlock::blocking::Client;
use quorlock::{BreakOptions, HolderState};
use quorlock_server_tests::{Dice, Worker};
use quorlock_test_support::{Proxy, Server, ServerKind};

use crate::holder::{KINDS, LIMIT, hold, probe};
use crate::holdings::{Holding, overlaps};

const USAGE: &str = "\
breaks: breaks locks under faults, and exits with 1 if two holders overlap

  --breaks N                 how many calls of break_lock must break a holder (5000)
  --names N                  how many locks of each type are used concurrently (4)
  --seconds N                fail if the campaign takes longer (1800)
  --release NAME=DIRECTORY   also hold locks with the Python package in DIRECTORY; can be repeated
  --wrappers COMMAND         hold locks through the wrappers of this program, such as
                             `python3 wrappers.py`; can be repeated
  --plant delete             use DEL instead of break_lock, which must cause an overlap";

const TTL: Duration = Duration::from_millis(600);

/// The owner label of the holders that run this version.
const CURRENT: &str = "current";

struct Arguments {
    breaks: u64,
    names: u64,
    seconds: u64,
    releases: Vec<(String, String)>,
    wrappers: Vec<String>,
    deletes: bool,
}

impl Arguments {
    fn parse(words: &[String]) -> Option<Self> {
        let mut arguments = Arguments {
            breaks: 5000,
            names: 4,
            seconds: 1800,
            releases: Vec::new(),
            wrappers: Vec::new(),
            deletes: false,
        };
        for pair in words.chunks(2) {
            match (pair[0].as_str(), pair.get(1)?.as_str()) {
                ("--breaks", number) => arguments.breaks = number.parse().ok()?,
                ("--names", number) => arguments.names = number.parse().ok()?,
                ("--seconds", number) => arguments.seconds = number.parse().ok()?,
                ("--release", release) => {
                    let (name, directory) = release.split_once('=')?;
                    arguments.releases.push((name.into(), directory.into()));
                }
                ("--wrappers", command) => arguments.wrappers.push(command.into()),
                ("--plant", "delete") => arguments.deletes = true,
                _ => return None,
            }
        }
        Some(arguments)
    }
}

/// What the threads of the campaign share.
struct Campaign {
    arguments: Arguments,
    servers: Vec<Server>,
    is_over: AtomicBool,
    holdings: Mutex<Vec<Holding>>,
    counts: Mutex<BTreeMap<String, u64>>,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let Some(arguments) = Arguments::parse(&words) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let campaign = Campaign {
        arguments,
        servers: Vec::from(ServerKind::ALL.map(Server::start)),
        is_over: AtomicBool::new(false),
        holdings: Mutex::default(),
        counts: Mutex::default(),
    };
    let started = Instant::now();
    let is_complete = campaign.run();
    let holdings = locked(&campaign.holdings);
    for holding in holdings.iter() {
        campaign.count(format!("holding periods: {}", holding.version));
    }
    let overlaps = overlaps(&holdings);
    for (earlier, _) in &overlaps {
        campaign.count(format!("overlapping periods: {}", earlier.version));
    }
    for (name, count) in &*locked(&campaign.counts) {
        println!("{count:>8} {name}");
    }
    for (earlier, later) in overlaps.iter().take(5) {
        println!("VIOLATION: two holders: {earlier:?} and {later:?}");
    }
    let (periods, found, seconds) = (holdings.len(), overlaps.len(), started.elapsed().as_secs());
    println!("{periods} holding periods and {found} overlaps in {seconds} s");
    if !is_complete {
        println!("INCOMPLETE: the time ran out, or a holder's process exited");
    }
    ExitCode::from(u8::from(!is_complete || found > 0))
}

impl Campaign {
    /// Runs until enough locks were broken. Returns false if the campaign had to stop earlier.
    fn run(&self) -> bool {
        let direct: Vec<String> = self.servers.iter().map(Server::url).collect();
        let proxy = |server: &Server| Proxy::start(server.addr());
        // One route for the operator, two for current holders, and one for each earlier release.
        let routes = 0..3 + self.arguments.releases.len();
        let routes = Vec::from_iter(routes.map(|_| Vec::from_iter(self.servers.iter().map(proxy))));
        let urls = |route: usize| Vec::from_iter(routes[route].iter().map(Proxy::url));
        let (operator, holders) = (connect(&urls(0)), [connect(&urls(1)), connect(&urls(2))]);
        // A client that lists only one server leaves the same state as a break that stops after that server.
        let partial = Vec::from_iter(direct.chunks(1).map(connect));
        let (mut processes, mut kinds) = (Vec::new(), Vec::new());
        for command in &self.arguments.wrappers {
            let (nodes, names) = (urls(1).join(","), self.arguments.names);
            let line = format!("exec {command} {nodes} {} {names}", TTL.as_secs_f64());
            let mut process = Worker::start("sh", &["-c".to_owned(), line]);
            let announced = process.hear("kinds", Duration::from_secs(120));
            kinds.extend(announced.split_whitespace().map(str::to_owned));
            processes.push(process);
        }
        if kinds.is_empty() {
            kinds.extend(KINDS.map(str::to_owned));
        }
        let numbers = 0..self.arguments.names;
        let names =
            numbers.flat_map(|number| kinds.iter().map(move |kind| format!("{kind}:{number}")));
        let names = Vec::from_iter(names);
        // A local handover needs several callers in one client.
        let handovers = names.iter().filter(|name| name.starts_with("handover"));
        let callers = Vec::from_iter(names.iter().chain(handovers).cloned());
        let releases = self.arguments.releases.iter().zip(3..);
        processes.extend(releases.map(|((version, directory), route)| {
            let script = include_str!("holder.py");
            let (nodes, ttl) = (urls(route).join(","), TTL.as_secs_f64().to_string());
            let fixed = ["-c", script, directory, version, &nodes, &ttl].map(str::to_owned);
            Worker::start("python3", &[&fixed[..], &callers].concat())
        }));
        thread::scope(|scope| {
            let mut seeds = Dice::new(u64::from(std::process::id()));
            for (name, client) in callers
                .iter()
                .flat_map(|name| holders.iter().map(move |client| (name, client)))
            {
                self.repeat(scope, &mut seeds, move |dice| {
                    let record = |holding| locked(&self.holdings).push(holding);
                    let result = match self.arguments.wrappers.is_empty() {
                        true => hold(client, name, dice, &record),
                        false => probe(client, name, &record),
                    };
                    if result.is_err() {
                        sleep(TTL / 20);
                    }
                });
            }
            for name in &names {
                let (operator, partial) = (&operator, &partial);
                self.repeat(scope, &mut seeds, move |dice| {
                    sleep(TTL * dice.below(100) as u32 / 200);
                    match dice.below(6) {
                        _ if self.arguments.deletes => self.delete(name),
                        0 => self.break_on_one_node(&partial[dice.index(partial)], name),
                        _ => self.break_lock(operator, name),
                    }
                });
            }
            self.repeat(scope, &mut seeds, |dice| {
                sleep(TTL);
                let fault = faults::inject(&self.servers, &routes, dice);
                self.count(format!("faults: {fault}"));
            });
            let is_complete = self.wait(&mut processes, &kinds);
            self.is_over.store(true, Ordering::Relaxed);
            for process in &mut processes {
                let periods = process
                    .heard()
                    .iter()
                    .filter_map(|line| Holding::parse(line));
                locked(&self.holdings).extend(periods);
            }
            is_complete
        })
    }

    /// Starts a thread that repeats `step` until the campaign is over.
    fn repeat<'scope>(
        &'scope self,
        scope: &'scope thread::Scope<'scope, '_>,
        seeds: &mut Dice,
        step: impl Fn(&mut Dice) + Send + 'scope,
    ) {
        let mut dice = Dice::new(seeds.below(u64::MAX));
        scope.spawn(move || {
            while !self.is_over.load(Ordering::Relaxed) {
                step(&mut dice);
            }
        });
    }

    /// Waits for the required number of breaks, which must include every lock type and every version. With `DEL`, waits
    /// for the required number of deletions and an overlap.
    fn wait(&self, processes: &mut [Worker], kinds: &[String]) -> bool {
        let deadline = Instant::now() + Duration::from_secs(self.arguments.seconds);
        let versions = self
            .arguments
            .releases
            .iter()
            .map(|(name, _)| name.as_str());
        let required = Vec::from_iter(
            versions
                .chain([CURRENT])
                .chain(kinds.iter().map(String::as_str)),
        );
        while Instant::now() < deadline && !processes.iter_mut().any(Worker::has_ended) {
            sleep(TTL / 4);
            let counts = locked(&self.counts).clone();
            let is_covered = match self.arguments.deletes {
                true => !overlaps(&locked(&self.holdings)).is_empty(),
                false => required
                    .iter()
                    .all(|part| counts.contains_key(&format!("broken holders: {part}"))),
            };
            if is_covered && counts.get("breaks") >= Some(&self.arguments.breaks) {
                return true;
            }
        }
        false
    }

    fn break_lock(&self, operator: &Client, name: &str) {
        let report = match operator.break_lock(name, BreakOptions::new("campaign").wait(TTL * 3)) {
            Ok(report) => report,
            Err(error) => return self.count(format!("errors: {}", error.kind().name())),
        };
        self.count(format!("outcomes: {}", report.outcome.name()));
        let mut is_break = false;
        for holder in &report.holders {
            if matches!(holder.state, HolderState::Held | HolderState::Ticket) {
                is_break = true;
                let kind = name.split(':').next().unwrap_or(name);
                for part in [kind, &holder.label] {
                    self.count(format!("broken holders: {part}"));
                }
            }
            if holder.state == HolderState::Ticket {
                self.count("tickets freed".to_owned());
            }
        }
        if is_break {
            self.count("breaks".to_owned());
        }
    }

    fn break_on_one_node(&self, client: &Client, name: &str) {
        let report = client.break_lock(name, BreakOptions::new("campaign").wait(TTL * 3));
        if report.is_ok_and(|report| !report.holders.is_empty()) {
            self.count("half breaks".to_owned());
        }
    }

    /// The injected bug: deletes the keys of every holder.
    fn delete(&self, name: &str) {
        let slots = (0..LIMIT).map(|slot| format!("slots:{slot}"));
        let parts = slots.chain(["seat".to_owned(), "readers".to_owned()]);
        let mut command = vec!["DEL".to_owned(), name.to_owned()];
        command.extend(parts.map(|part| format!("quorlock:{{{name}}}:{part}")));
        let replies = self
            .servers
            .iter()
            .map(|server| server.try_command(&command));
        if replies
            .flatten()
            .filter(|reply| reply.int() > Some(0))
            .count()
            > 0
        {
            self.count("breaks".to_owned());
        }
        sleep(TTL / 2);
    }

    fn count(&self, name: String) {
        *locked(&self.counts).entry(name).or_default() += 1;
    }
}

fn connect(nodes: &[String]) -> Client {
    let builder = Client::builder().ttl(TTL).node_timeout(TTL / 3);
    let client = builder.owner(CURRENT).connect(nodes);
    client.expect("valid nodes").into()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
