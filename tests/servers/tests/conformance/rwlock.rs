//! Compares the commands of read/write locks.
//!
//! To "adopt" is to take over a held lock with the ticket that its previous holder created.

use quorlock::testing::protocol::{Capabilities, Claim, Command, QueuePosition, Release, Renewal};
use quorlock::testing::types::Mode::{self, Read, Upgradeable, Write};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::random::Random;
use crate::step::*;

fn claim_in(mode: Mode, by: u64) -> Step {
    rwlock(mode, 1, acquire("door", by))
}

fn release_by(by: u64) -> Step {
    rwlock(Read, 1, release("door", by))
}

fn wait_for(mode: Mode, by: u64, position: QueuePosition) -> Step {
    rwlock(mode, 1, poll("door", by, position))
}

#[test]
fn every_pair_of_read_upgradeable_and_write_acquires_is_handled_identically() {
    let mut harness = Harness::new("modes", DEFAULT_CAPABILITIES);
    for first in [Read, Upgradeable, Write] {
        for second in [Read, Upgradeable, Write] {
            harness.run([
                claim_in(first, 1),
                claim_in(first, 1),
                claim_in(second, 2),
                release_by(3),
                release_by(1),
                claim_in(second, 2),
                release_by(2),
            ]);
        }
    }
}

#[test]
fn reordered_upgrades_and_downgrades_match() {
    let mut harness = Harness::new("operations", DEFAULT_CAPABILITIES);
    let upgrade = |op, by| rwlock(Write, op, acquire("door", by));
    let renew = |mode, op, by| rwlock(mode, op, extend(vec![renewal("door", by)], None));
    harness.run([
        upgrade(2, 1),
        claim_in(Upgradeable, 1),
        claim_in(Read, 2),
        upgrade(2, 1),
        downgrade("door", 1, Upgradeable, 3, true),
        release_by(2),
        upgrade(2, 1),
        upgrade(4, 1),
        upgrade(4, 1),
        downgrade("door", 1, Upgradeable, 3, true),
        claim_in(Read, 2),
        renew(Write, 4, 1),
        renew(Upgradeable, 3, 1),
        renew(Write, 6, 1),
        rwlock(Write, 6, raise("door", 1, 30)),
        rwlock(Write, 4, raise("door", 1, 30)),
        rwlock(Read, 6, raise("door", 1, 30)),
        downgrade("door", 1, Read, 7, false),
        downgrade("door", 1, Upgradeable, 8, false),
        claim_in(Read, 2),
        renew(Write, 8, 1),
        renew(Read, 7, 1),
        renew(Read, 1, 2),
        renew(Upgradeable, 1, 3),
        claim_in(Write, 1),
        upgrade(9, 1),
        release_by(2),
        upgrade(9, 1),
        renew(Read, 10, 1),
        claim_in(Read, 2),
        downgrade("door", 4, Read, 1, false),
        release_by(1),
        release_by(2),
    ]);
}

#[test]
fn renewal_restores_a_holder_only_if_no_other_holder_conflicts() {
    let mut harness = Harness::new("restored holders", DEFAULT_CAPABILITIES);
    let restore = |mode, by, number| {
        rwlock(
            mode,
            2,
            extend(vec![renewal("door", by)], Some(ticket(number))),
        )
    };
    harness.run([
        restore(Read, 1, 1),
        restore(Write, 2, 2),
        restore(Upgradeable, 3, 3),
        restore(Read, 4, 4),
        restore(Upgradeable, 5, 5),
        release_by(3),
        release_by(1),
        release_by(4),
        restore(Write, 6, 6),
        restore(Read, 7, 7),
        release_by(6),
        Step::Run(Command::Extend {
            leases: vec![
                Renewal {
                    fence: Some(token(50)),
                    ..renewal("door", 8)
                },
                renewal("roof", 8),
            ]
            .into_iter()
            .map(|lease| Renewal {
                rw_state: Some(quorlock::testing::types::RwState::initial(Read)),
                ..lease
            })
            .collect(),
            restore_for: Some(ticket(8)),
        }),
        claim_in(Write, 9),
    ]);
}

#[test]
fn alternating_read_and_write_phases_match() {
    let mut harness = Harness::new("phases", DEFAULT_CAPABILITIES);
    let fair_and_unfair = |mode, by| {
        let unfair = Claim {
            respects_queue: false,
            queued_since: None,
            checks_flag: false,
            ..claim("door", by)
        };
        [
            claim_in(mode, by),
            rwlock(mode, 1, Step::Run(Command::Acquire(unfair))),
        ]
    };
    harness.run([
        claim_in(Write, 1),
        wait_for(Write, 2, position("a", 2)),
        wait_for(Read, 3, position("b", 3)),
        wait_for(Read, 4, position("gone", 4)),
        wait_for(Upgradeable, 5, position("a", 5)),
        release_by(1),
        wait_for(Read, 6, position("b", 6)),
        wait_for(Write, 2, position("a", 2)),
        wait_for(Read, 3, position("b", 3)),
        wait_for(Read, 6, position("b", 6)),
        rwlock(Read, 1, leave("door", waiter("b", 9))),
        release_by(3),
        wait_for(Write, 2, position("a", 2)),
    ]);
    harness.run(fair_and_unfair(Read, 7));
    harness.run([
        release_by(2),
        wait_for(Upgradeable, 5, position("a", 5)),
        wait_for(Read, 6, position("b", 6)),
        wait_for(Upgradeable, 5, position("a", 5)),
        wait_for(Write, 8, position("b", 8)),
    ]);
    harness.run(fair_and_unfair(Read, 7));
    harness.run([
        rwlock(Write, 1, leave("door", waiter("b", 8))),
        claim_in(Read, 7),
        release_by(7),
        release_by(6),
        release_by(5),
        claim_in(Write, 9),
    ]);
}

#[test]
fn write_intents_and_upgrades_match() {
    let mut harness = Harness::new("intents", DEFAULT_CAPABILITIES);
    let upgrader = |op| {
        let first = QueuePosition {
            score: Some(0),
            ..position("a", 1)
        };
        rwlock(Write, op, poll("door", 1, first))
    };
    harness.run([
        claim_in(Upgradeable, 1),
        claim_in(Read, 2),
        wait_for(Write, 3, position("b", 3)),
        write_intent("door", waiter("a", 1), true, LONG_MS),
        upgrader(2),
        claim_in(Read, 4),
        downgrade("door", 1, Upgradeable, 3, true),
        release_by(2),
        upgrader(4),
        wait_for(Write, 3, position("b", 3)),
        write_intent("door", waiter("a", 1), true, 0),
        downgrade("door", 1, Read, 7, false),
        wait_for(Write, 3, position("b", 3)),
        write_intent("door", waiter("b", 3), false, LONG_MS),
        write_intent("door", waiter("b", 4), false, LONG_MS),
        release_by(1),
        wait_for(Write, 3, position("b", 3)),
        release_by(3),
        claim_in(Read, 5),
        write_intent("door", waiter("b", 4), false, 0),
        write_intent("door", waiter("b", 4), false, 0),
        claim_in(Read, 5),
    ]);
}

#[test]
fn requeued_waiters_match() {
    let mut harness = Harness::new("requeued waiters", DEFAULT_CAPABILITIES);
    let requeue = |mode, by, at: QueuePosition| {
        let score = Some(OWN_SCORE);
        let back = Step::Run(Command::Release(Release {
            requeue: Some(QueuePosition { score, ..at }),
            ..release_of("door", by)
        }));
        rwlock(mode, 1, back)
    };
    harness.run([
        wait_for(Write, 1, position("a", 1)),
        wait_for(Write, 2, position("b", 2)),
        wait_for(Read, 3, position("b", 3)),
        requeue(Write, 1, position("a", 1)),
        wait_for(Read, 3, position("b", 3)),
        wait_for(Write, 2, position("b", 2)),
        wait_for(Write, 1, position("a", 1)),
        release_by(1),
        wait_for(Read, 3, position("b", 3)),
        requeue(Read, 3, position("b", 3)),
        wait_for(Write, 2, position("b", 2)),
        wait_for(Read, 3, position("b", 3)),
    ]);
}

#[test]
fn adoption_matches_in_every_mode() {
    let mut harness = Harness::new("hand-over of modes", DEFAULT_CAPABILITIES);
    for mode in [Read, Upgradeable, Write] {
        let adopting = |from, to, number| rwlock(mode, 1, adopt("door", from, to, number));
        let base = 10 * mode as u64;
        let number = u8::try_from(base).expect("fits in a u8");
        let (one, two, three) = (base + 1, base + 2, base + 3);
        let spends = Step::Run(Command::Release(Release {
            spent: Some(spent(number, one, LONG_MS)),
            ..release_of("door", two)
        }));
        harness.run([
            adopting(one, two, number),
            claim_in(mode, one),
            adopting(one, two, number),
            adopting(one, two, number),
            adopting(one, three, number),
            rwlock(mode, 1, unadopt("door", one, two, 0)),
            rwlock(mode, 1, unadopt("door", one, two, LONG_MS)),
            adopting(one, two, number),
            Step::Remove(keys("door").tombstone(&owner(two))),
            adopting(one, two, number),
            rwlock(mode, 1, spends),
            adopting(one, three, number),
            rwlock(Write, 1, acquire("door", 60)),
            release_by(60),
            // The ticket is adopted, the lock is released, and a late acquire restores the first owner.
            claim_in(mode, one),
            adopting(one, two, number + 1),
            release_by(two),
            claim_in(mode, one),
            adopting(one, three, number + 1),
            release_by(one),
        ]);
    }
}

#[test]
fn random_rwlock_commands_match() {
    for (seed, wake) in [(31, true), (32, true), (33, true), (34, false)] {
        let mut harness = Harness::new(
            format!("seed {seed}"),
            Capabilities {
                wake,
                ..DEFAULT_CAPABILITIES
            },
        );
        let mut random = Random::new(seed);
        for _ in 0..crate::step_count(500) {
            let step = random.rwlock_step();
            harness.run([step]);
        }
    }
}
