//! Leaders in several processes while servers fail, and while they do themselves.

use std::path::Path;
use std::time::{Duration, Instant};

use quorlock_server_tests::Worker;
use quorlock_test_support::{Server, holds_within};

use crate::counting::{Counting, PROCESSES};
use crate::helpers::{LONG, five, five_durable, nothing_held, owner, worker};

const STEPS: u64 = 4;

/// Processes that lead in turn, and count every step.
fn leading(nodes: &[String], tenures: u64) -> Counting {
    let order = |file: &Path, times| format!("lead {} {STEPS} {times}", file.display());
    Counting::during_faults(nodes, order, "led", PROCESSES * STEPS, tenures)
}

#[test]
#[ignore = "long: slow"]
fn one_leads_at_a_time_while_a_minority_is_killed() {
    let servers = five_durable();
    let mut counting = leading(&servers.urls(), 200);
    counting.while_two_are_killed(&servers, 40);
    counting.check();
    nothing_held(&servers);
}

#[test]
#[ignore = "long: slow"]
fn one_leads_at_a_time_while_a_minority_hangs() {
    let servers = five();
    let mut counting = leading(&servers.urls(), 200);
    counting.while_two_are_stopped(&servers, 40);
    counting.check();
    nothing_held(&servers);
}

/// The token of a candidate's tenure; 0 where it does not lead.
fn tenure(candidate: &mut Worker) -> u64 {
    candidate.say("leading");
    candidate.hear("leading", LONG).parse().expect("a token")
}

/// Which of the candidates leads, and its token. One that is stopped cannot be asked.
fn leader(candidates: &mut [Worker], stopped: Option<usize>) -> (usize, u64) {
    let mut found = None;
    holds_within(LONG, || {
        let asked = (0..candidates.len()).filter(|&index| Some(index) != stopped);
        let mut told = asked.map(|index| (index, tenure(&mut candidates[index])));
        found = told.find(|&(_, token)| token > 0);
        found.is_some()
    });
    found.expect("somebody leads")
}

#[test]
#[ignore = "long: slow"]
fn who_is_stopped_or_killed_is_followed_and_knows_it() {
    const TTL: Duration = Duration::from_secs(3);
    let servers = five();
    let start = |_| worker(&servers.urls(), 3_000, true);
    let mut candidates: Vec<Worker> = (0..3).map(start).collect();
    for candidate in &mut candidates {
        candidate.say("elect chair");
    }
    let (first, token) = leader(&mut candidates, None);
    // A majority is enough to be elected; the others learn of it with the next renewals.
    owner(&servers, "chair");
    // Two servers less are no reason for another leader.
    servers[..2].iter().for_each(Server::pause);
    std::thread::sleep(TTL + TTL / 3);
    assert_eq!(tenure(&mut candidates[first]), token);
    servers[..2].iter().for_each(Server::resume);
    candidates[first].pause();
    let stopped = Instant::now();
    let (second, later) = leader(&mut candidates, Some(first));
    assert!(later > token);
    // It knows by its own clock, which need not go with the servers'.
    std::thread::sleep(TTL.saturating_sub(stopped.elapsed()));
    candidates[first].resume();
    assert_eq!(tenure(&mut candidates[first]), 0, "two lead");
    assert_eq!(tenure(&mut candidates[second]), later);
    candidates[second].kill();
    assert!(leader(&mut candidates, Some(second)).1 > later);
}
