//! Five servers behind proxies, and what befalls them and their clients.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

use quorlock::blocking::Client;
use quorlock_server_tests::{Brake, Dice, Version};
use quorlock_test_support::{
    Flow, Proxy, Server, ServerKind, ServerOptions, Servers, holds_within,
};

use crate::TTL_MS;
use crate::logins::Logins;

/// How many of the last faults are told where a promise was broken.
const TOLD: usize = 30;

pub struct Faults {
    pub servers: Servers,
    pub logins: Logins,
    proxies: Vec<Proxy>,
    /// How bytes pass while nothing is wrong.
    calm: Flow,
    dice: Dice,
    /// The server that lost its data last. Another one may only once this one votes again.
    emptied: Option<usize>,
    started: Instant,
    pub tally: BTreeMap<&'static str, u32>,
    pub history: VecDeque<String>,
}

impl Faults {
    pub fn new(folder: &Path, seed: u64, latency: Duration) -> Self {
        let logins = Logins::new(folder);
        // What was acknowledged must outlive a kill. Where a server is to forget, it is emptied.
        let options = ServerOptions::new(ServerKind::Valkey).append_only();
        let servers = Servers::start(5, logins.of_servers(options));
        let proxies = servers.iter();
        let proxies = proxies.map(|server| Proxy::start_seeded(server.addr(), seed));
        let faults = Faults {
            proxies: proxies.collect(),
            servers,
            logins,
            calm: match latency {
                Duration::ZERO => Flow::Pass,
                latency => Flow::delay(latency),
            },
            dice: Dice::new(seed),
            emptied: None,
            started: Instant::now(),
            tally: BTreeMap::new(),
            history: VecDeque::new(),
        };
        (0..5).for_each(|node| faults.heal(node));
        faults
    }

    /// The arguments of a worker of this version.
    pub fn worker(&self, version: Version, ttl_ms: u64) -> Vec<String> {
        let nodes = self.proxies.iter();
        let nodes: Vec<String> = nodes
            .map(|proxy| self.logins.url(version, proxy.addr()))
            .collect();
        let mut args = vec![nodes.join(","), ttl_ms.to_string(), "true".to_owned()];
        args.extend(self.logins.password_file(version));
        args
    }

    /// Returns a client in this process that connects like a worker of the current version.
    pub fn client(&self, ttl: Duration) -> Client {
        let url = |proxy: &Proxy| self.logins.url(Version::Today, proxy.addr());
        let password_file = self.logins.password_file(Version::Today);
        let builder = Client::builder()
            .ttl(ttl)
            .node_timeout(Duration::from_millis(300))
            .password_file(password_file.expect("the current version has one"));
        let client = builder.connect(self.proxies.iter().map(url));
        client.expect("valid nodes").into()
    }

    /// One fault, for a while, and its end.
    pub fn strike(&mut self, workers: &[Brake]) {
        let first = self.dice.below(5) as usize;
        let second = (first + 1 + self.dice.below(4) as usize) % 5;
        let both = [first, second];
        let span = Duration::from_millis(50 + self.dice.below(500));
        // A span of time is what a fault is made of here; nothing is waited for.
        let last = || std::thread::sleep(span);
        let began = self.started.elapsed();
        let kind = self.dice.below(12);
        let name = match kind {
            0 => {
                both.iter().for_each(|&node| self.servers[node].kill());
                last();
                both.iter()
                    .for_each(|&node| self.servers[node].start_again());
                "killed"
            }
            1 => {
                both.iter().for_each(|&node| self.servers[node].pause());
                last();
                both.iter().for_each(|&node| self.servers[node].resume());
                "stopped"
            }
            2 => {
                let flow = Flow::delay_between(Duration::ZERO, Duration::from_millis(150));
                both.iter().for_each(|&node| self.proxies[node].both(flow));
                last();
                both.iter().for_each(|&node| self.heal(node));
                "delayed"
            }
            3 => {
                both.iter().for_each(|&node| self.proxies[node].cut());
                "cut"
            }
            4 => {
                both.iter()
                    .for_each(|&node| self.proxies[node].hold_replies_then_cut());
                last();
                both.iter().for_each(|&node| self.heal(node));
                "replies lost"
            }
            5 => {
                // Requests that come late, on connections that may have been given up since.
                let old: Vec<_> = both
                    .iter()
                    .map(|&node| self.proxies[node].existing())
                    .collect();
                old.iter().for_each(|scope| scope.requests(Flow::Hold));
                last();
                last();
                old.iter().for_each(|scope| scope.requests(self.calm));
                "requests held"
            }
            6 => {
                let servers = self.servers.iter();
                servers.for_each(|server| order(server, &["SCRIPT", "FLUSH"]));
                "scripts flushed"
            }
            7 => {
                let millis = span.as_millis().to_string();
                both.iter()
                    .for_each(|&node| order(&self.servers[node], &["CLIENT", "PAUSE", &millis]));
                last();
                "clients paused"
            }
            8 => {
                let third = (0..5).find(|node| !both.contains(node)).unwrap_or(0);
                let three = [first, second, third];
                three.iter().for_each(|&node| self.servers[node].pause());
                last();
                three.iter().for_each(|&node| self.servers[node].resume());
                "majority stopped"
            }
            9 => {
                self.logins.change(&self.servers, last);
                "password changed"
            }
            10 if self.all_vote() => {
                self.servers[first].restart_empty();
                self.emptied = Some(first);
                "emptied"
            }
            10 => {
                self.servers[first].start_again();
                "restarted"
            }
            _ => {
                let worker = workers[self.dice.index(workers)];
                worker.pause();
                std::thread::sleep(Duration::from_millis(TTL_MS) + span);
                worker.resume();
                "worker stopped"
            }
        };
        *self.tally.entry(name).or_default() += 1;
        self.history.truncate(TOLD - 1);
        let seconds = began.as_secs_f32();
        let told = format!("{seconds:.1} s, {} ms: {name} {both:?}", span.as_millis());
        self.history.push_front(told);
        std::thread::sleep(Duration::from_millis(self.dice.below(200)));
    }

    fn heal(&self, node: usize) {
        self.proxies[node].pass();
        self.proxies[node].both(self.calm);
    }

    /// Whether the server that lost its data last votes again, as its marker says.
    fn all_vote(&self) -> bool {
        self.emptied.is_none_or(|node| {
            let marker = self.servers[node].try_command(&["GET", "quorlock:marker"]);
            let marker = marker.ok().and_then(|marker| marker.text());
            marker.is_some_and(|marker| marker.starts_with("o "))
        })
    }
}

/// Tells a server something, which a busy machine may delay.
pub fn order(server: &Server, words: &[&str]) {
    let heard = || {
        server
            .try_command(words)
            .is_ok_and(|reply| reply.error().is_none())
    };
    assert!(
        holds_within(Duration::from_secs(60), heard),
        "{} does not obey {words:?}",
        server.url()
    );
}
