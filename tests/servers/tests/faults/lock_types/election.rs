//! Tests leader election across processes, while servers fail and while the leaders themselves fail.

use std::path::Path;
use std::time::{Duration, Instant};

use quorlock_server_tests::Worker;
use quorlock_test_support::{Server, holds_within};

use crate::counting::{Counting, PROCESSES};
use crate::helpers::{LONG, assert_nothing_held, five, five_durable, owner, worker};

const STEPS: u64 = 4;

/// Starts processes that each lead for `terms` terms, and increment the counter at every step.
fn leading(nodes: &[String], terms: u64) -> Counting {
    let order = |file: &Path, times| format!("lead {} {STEPS} {times}", file.display());
    Counting::during_faults(nodes, order, "led", PROCESSES * STEPS, terms)
}

#[test]
#[ignore = "long: slow"]
fn only_one_process_leads_while_a_minority_is_killed() {
    let servers = five_durable();
    let mut counting = leading(&servers.urls(), 200);
    counting.while_two_are_killed(&servers, 40);
    counting.check();
    assert_nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn only_one_process_leads_while_a_minority_hangs() {
    let servers = five();
    let mut counting = leading(&servers.urls(), 200);
    counting.while_two_are_stopped(&servers, 40);
    counting.check();
    assert_nothing_held(&servers);
}

/// Returns the fencing token of the candidate's leadership term, or 0 if it is not the leader.
fn term_token(candidate: &mut Worker) -> u64 {
    candidate.send_line("leading");
    candidate
        .read_line("leading", LONG)
        .parse()
        .expect("a token")
}

/// Returns the index and fencing token of the leader. Skips the `stopped` candidate, which cannot respond.
fn leader(candidates: &mut [Worker], stopped: Option<usize>) -> (usize, u64) {
    let mut found = None;
    holds_within(LONG, || {
        let asked = (0..candidates.len()).filter(|&index| Some(index) != stopped);
        let mut tokens = asked.map(|index| (index, term_token(&mut candidates[index])));
        found = tokens.find(|&(_, token)| token > 0);
        found.is_some()
    });
    found.expect("a leader")
}

#[test]
#[ignore = "long: slow"]
fn paused_or_killed_leader_is_replaced_and_a_paused_one_steps_down() {
    const TTL: Duration = Duration::from_secs(3);
    let servers = five();
    let start = |_| worker(&servers.urls(), 3_000, true);
    let mut candidates: Vec<Worker> = (0..3).map(start).collect();
    for candidate in &mut candidates {
        candidate.send_line("elect chair");
    }
    let (first, token) = leader(&mut candidates, None);
    // A majority elects the leader. The other nodes get the key with the next renewals.
    owner(&servers, "chair");
    // Losing two of five servers must not change the leader.
    servers[..2].iter().for_each(Server::pause);
    std::thread::sleep(TTL + TTL / 3);
    assert_eq!(term_token(&mut candidates[first]), token);
    servers[..2].iter().for_each(Server::resume);
    candidates[first].pause();
    let stopped = Instant::now();
    let (second, later) = leader(&mut candidates, Some(first));
    assert!(later > token);
    // The old leader steps down by its local clock, which can differ from the servers' clocks.
    std::thread::sleep(TTL.saturating_sub(stopped.elapsed()));
    candidates[first].resume();
    assert_eq!(term_token(&mut candidates[first]), 0, "two leaders");
    assert_eq!(term_token(&mut candidates[second]), later);
    candidates[second].kill();
    assert!(leader(&mut candidates, Some(second)).1 > later);
}
