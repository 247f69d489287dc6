//! Two processes whose locks outlast every fault, so their counters need no fencing. They also exchange tickets.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorlock_test_support::Rng;

use crate::checks::{Checked, ensure, fencing};
use crate::process::{Process, run_in_all, token};
use crate::report::Report;

/// Longer than every fault, but short enough for an emptied server to vote again during a round.
pub const TTL: Duration = Duration::from_secs(10);

/// The number of counters. Their locks have different queue nodes.
const LOCKS: usize = 8;
/// How many increments each process makes between two checks.
const INCREMENTS: u64 = 50;
/// Longer than the two minutes that a worker waits for a lock.
const TIMEOUT: Duration = Duration::from_secs(180);

pub struct Unfenced<'a> {
    directory: &'a Path,
    report: &'a Report,
    rng: Rng,
    cycle: usize,
    expected: [u64; LOCKS],
    last_token: u64,
}

impl<'a> Unfenced<'a> {
    pub fn new(directory: &'a Path, seed: u64, report: &'a Report) -> Self {
        Unfenced {
            directory,
            report,
            rng: Rng::new(seed),
            cycle: 0,
            expected: [0; LOCKS],
            last_token: 0,
        }
    }

    pub fn run(&mut self, pair: &mut [Process; 2], end: Instant) -> Checked {
        pair.iter_mut().for_each(|one| one.timeout = TIMEOUT);
        while Instant::now() < end {
            self.cycle += 1;
            self.increment(pair)?;
            pair.reverse();
            self.hand_over(pair)?;
        }
        Ok(())
    }

    fn increment(&mut self, pair: &mut [Process; 2]) -> Checked {
        let lock = self.cycle % LOCKS;
        let file = self.directory.join(format!("unfenced-{lock}"));
        let command = format!("count unfenced-{lock} {} 1 {INCREMENTS}", file.display());
        fencing::counter_equals(&file, self.expected[lock])?;
        run_in_all(pair, &command, "counted")?;
        self.expected[lock] += 2 * INCREMENTS;
        self.report.add("unfenced increments", 2 * INCREMENTS);
        fencing::counter_equals(&file, self.expected[lock])
    }

    /// Checks that a detached lock cannot be acquired, and that its ticket can be adopted only once.
    fn hand_over(&mut self, [sender, other]: &mut [Process; 2]) -> Checked {
        self.check_token(sender.lock("acquire handed 60000")?)?;
        let detached = sender.attempt(&format!("detach {}", TTL.as_millis()))?;
        let Some(ticket) = detached.strip_prefix("ticket ") else {
            self.report.count("failed detaches");
            return Ok(());
        };
        let expiry = Instant::now() + TTL;
        // Lets faults occur while no process renews the lock.
        sleep(self.rng.millis(0..1500));
        let reply = other.attempt("acquire handed 0")?;
        let is_excluded = Instant::now() >= expiry || !reply.starts_with("acquired");
        ensure!(is_excluded, "a lock with a live ticket was {reply}");
        let adopt = format!("adopt {ticket}");
        while Instant::now() < expiry {
            other.send(&adopt);
            sender.send(&adopt);
            let tokens = (token(&other.reply()?), token(&sender.reply()?));
            let (token, winner, loser, case) = match tokens {
                (None, None) => continue,
                (Some(token), None) => (token, other, sender, "tickets adopted by another process"),
                (None, Some(token)) => (token, sender, other, "tickets adopted by their sender"),
                _ => return Err(format!("a ticket was adopted twice: {tokens:?}")),
            };
            self.check_token(token)?;
            self.report.count(case);
            winner.attempt("release")?;
            let reply = loser.attempt(&adopt)?;
            ensure!(
                !reply.starts_with("adopted"),
                "a consumed ticket was {reply}"
            );
            return Ok(());
        }
        self.report.count("tickets expired");
        Ok(())
    }

    fn check_token(&mut self, token: u64) -> Checked {
        let last = std::mem::replace(&mut self.last_token, token);
        fencing::token_increases("handed", last, token)
    }
}
