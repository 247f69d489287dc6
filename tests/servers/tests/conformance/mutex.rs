//! Compares the commands of mutexes, tickets and the waiter queue, in fixed and in random sequences.
//!
//! "Plain commands" are ordinary Redis commands, such as `SET NX`, that the client sends instead of a Lua script.
//! To "adopt" is to take over a held lock with the ticket that its previous holder created.

use quorlock::testing::protocol::{
    Capabilities, Claim, Command, CompareDelete, QueuePosition, Release, Renewal, SpentTicket,
};
use quorlock::testing::types::{FencingToken, TicketId};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::random::Random;
use crate::step::*;

fn random_steps(seed: u64, capabilities: Capabilities) {
    let mut harness = Harness::new(format!("seed {seed}"), capabilities);
    let mut random = Random::new(seed);
    for _ in 0..crate::step_count(600) {
        harness.run(random.steps());
    }
}

#[test]
fn random_commands_match_with_subscribed_clients() {
    for seed in 1..=6 {
        random_steps(seed, DEFAULT_CAPABILITIES);
    }
}

#[test]
fn random_commands_match_with_polling_clients() {
    for seed in 11..=13 {
        random_steps(
            seed,
            Capabilities {
                wake: false,
                ..DEFAULT_CAPABILITIES
            },
        );
    }
}

#[test]
fn random_commands_match_with_plain_commands() {
    for seed in 21..=24 {
        random_steps(
            seed,
            Capabilities {
                plain: true,
                pexpire_gt: true,
                ..DEFAULT_CAPABILITIES
            },
        );
    }
}

#[test]
fn random_commands_match_with_plain_commands_of_older_servers() {
    for seed in 25..=27 {
        random_steps(
            seed,
            Capabilities {
                plain: true,
                set_nx_get: false,
                mget_in_scripts: true,
                ..DEFAULT_CAPABILITIES
            },
        );
    }
}

#[test]
#[ignore = "long: needs another server version"]
fn random_commands_match_with_plain_multi_key_commands() {
    for seed in 31..=34 {
        random_steps(
            seed,
            Capabilities {
                plain: true,
                msetex: true,
                pexpire_gt: true,
                compare_delete: Some(CompareDelete::DelIfEq),
                ..DEFAULT_CAPABILITIES
            },
        );
    }
}

#[test]
fn plain_acquires_match() {
    let mut harness = Harness::new(
        "plain commands",
        Capabilities {
            plain: true,
            ..DEFAULT_CAPABILITIES
        },
    );
    let proposing = |by, micros| {
        Step::Run(Command::Acquire(Claim {
            proposal: Some(micros),
            ..claim("door", by)
        }))
    };
    // A single-precision float cannot distinguish this number from its neighbours.
    let large = FencingToken::LIMIT - 3;
    harness.run([
        proposing(1, 5),
        proposing(1, 6),
        proposing(2, 6),
        proposing(2, 9),
        Step::Run(Command::RaiseFence {
            keys: keys("door"),
            token: owner(1),
            to: 9,
            must_increase: true,
        }),
        release("door", 1),
        proposing(2, 7),
        release("door", 2),
        proposing(3, large),
        release("door", 3),
        proposing(4, large),
        release("door", 4),
        proposing(5, large + 1),
        release("door", 5),
        poll("door", 6, position("a", 6)),
        release("door", 6),
        acquire("door", 1),
        poll("door", 7, position("b", 7)),
        Step::Run(Command::SetWaitingFlag {
            keys: keys("door"),
            ms: 60_000,
        }),
        poll("door", 7, position("b", 7)),
        release("door", 1),
        Step::Run(Command::Acquire(Claim {
            checks_flag: true,
            ..claim("door", 7)
        })),
        Step::Run(Command::Inspect { keys: keys("door") }),
        release("door", 7),
        acquire("door", 2),
        release("door", 2),
        Step::SetHash(keys("door").lock().to_owned()),
        proposing(1, large + 2),
        Step::Remove(keys("door").lock().to_owned()),
        Step::SetHash(keys("door").fence()),
        proposing(1, 1),
    ]);
}

#[test]
fn acquire_renew_and_release_match() {
    let mut harness = Harness::new("leases", DEFAULT_CAPABILITIES);
    let window = || renewal("window", 3);
    let flagged = || {
        Step::Run(Command::Acquire(Claim {
            checks_flag: true,
            ..claim("door", 7)
        }))
    };
    harness.run([
        acquire("door", 1),
        poll("door", 7, position("b", 7)),
        flagged(),
        Step::Run(Command::Inspect { keys: keys("door") }),
        release("door", 1),
        // Another library's lock can have any value, even an empty one.
        Step::Set(keys("door").lock().to_owned(), "", None),
        release("door", 1),
        Step::Run(Command::Inspect { keys: keys("door") }),
        Step::Remove(keys("door").lock().to_owned()),
        release("door", 1),
        acquire("door", 1),
        acquire("door", 1),
        acquire("door", 2),
        raise("door", 1, 30),
        raise("door", 1, 20),
        raise("door", 2, 40),
        extend(vec![renewal("door", 1), renewal("door", 2), window()], None),
        extend(
            vec![
                window(),
                Renewal {
                    fence: Some(token(50)),
                    ..window()
                },
            ],
            Some(ticket(7)),
        ),
        extend(Vec::new(), Some(ticket(7))),
        release("door", 2),
        Step::Run(Command::Release(Release {
            fence: Some(token(60)),
            ..release_of("door", 1)
        })),
        acquire("door", 2),
        Step::Run(Command::Acquire(Claim {
            proposal: None,
            ..claim("roof", 1)
        })),
        acquire("roof", 1),
    ]);
}

#[test]
fn adopt_and_unadopt_match() {
    let mut harness = Harness::new("hand-over", DEFAULT_CAPABILITIES);
    let done = Release {
        spent: Some(spent(1, 1, LONG_MS)),
        ..release_of("door", 3)
    };
    harness.run([
        adopt("door", 1, 2, 1),
        acquire("door", 1),
        adopt("door", 1, 2, 1),
        adopt("door", 1, 2, 1),
        adopt("door", 1, 3, 1),
        unadopt("door", 1, 2, LONG_MS),
        adopt("door", 1, 2, 1),
        unadopt("door", 1, 3, LONG_MS),
        adopt("door", 1, 3, 1),
        Step::Remove(keys("door").tombstone(&owner(3))),
        adopt("door", 1, 3, 1),
        Step::Run(Command::Release(done)),
        unadopt("door", 1, 3, 0),
        acquire("door", 4),
        adopt("door", 4, 5, 1),
        adopt("door", 4, 5, 2),
        Step::Set(keys("door").lock().to_owned(), "12345", None),
        adopt("door", 4, 5, 2),
        // The ticket is adopted, the key is lost, and a late acquire restores the first owner.
        acquire("roof", 1),
        adopt("roof", 1, 2, 3),
        Step::Remove(keys("roof").lock().to_owned()),
        acquire("roof", 1),
        adopt("roof", 1, 3, 3),
    ]);
}

#[test]
fn completion_marks_match() {
    let mut harness = Harness::new("jobs done once", DEFAULT_CAPABILITIES);
    let recall = || {
        Step::Run(Command::CheckDone {
            keys: keys("job"),
            mark: TicketId::once(),
            owner: None,
        })
    };
    let remember = |ms| {
        Step::Run(Command::MarkDone {
            keys: keys("job"),
            mark: TicketId::once(),
            ms,
        })
    };
    let done = |by| {
        Step::Run(Command::Release(Release {
            spent: Some(SpentTicket::once(owner(by), 2 * LONG_MS)),
            ..release_of("job", by)
        }))
    };
    let mark = keys("job").ticket_mark(&TicketId::once());
    harness.run([
        recall(),
        remember(LONG_MS),
        recall(),
        // Marking the job again does not extend the existing mark.
        remember(3 * LONG_MS),
        recall(),
        Step::Remove(mark.clone()),
        acquire("job", 1),
        recall(),
        done(1),
        recall(),
        acquire("job", 2),
        done(3),
        recall(),
        release("job", 2),
        Step::Set(mark.clone(), "somebody else's", None),
        recall(),
        Step::SetHash(mark),
        recall(),
        remember(LONG_MS),
    ]);
}

#[test]
fn queue_commands_match() {
    let mut harness = Harness::new("queue", DEFAULT_CAPABILITIES);
    let back = |score| {
        Some(QueuePosition {
            score,
            ..position("a", 2)
        })
    };
    let requeue = |score| {
        Step::Run(Command::Release(Release {
            requeue: back(score),
            ..release_of("door", 2)
        }))
    };
    harness.run([
        check_queue("door"),
        poll("door", 1, position("a", 1)),
        poll("door", 1, position("a", 1)),
        check_queue("door"),
        poll("door", 2, position("a", 2)),
        poll("door", 3, position("b", 3)),
        check_queue("door"),
        release("door", 1),
        acquire("door", 4),
        poll("door", 3, position("b", 3)),
        poll("door", 2, position("a", 2)),
        poll("door", 4, position("a", 4)),
        requeue(Some(OWN_SCORE)),
        poll("door", 3, position("b", 3)),
        poll("door", 2, position("a", 2)),
        requeue(None),
        leave("door", waiter("b", 3)),
        leave("door", waiter("b", 3)),
        leave("door", waiter("a", 4)),
        poll("door", 5, position("gone", 10)),
        poll("door", 6, position("gone", 9)),
        release("door", 5),
        acquire("door", 7),
        Step::Run(Command::Release(Release {
            tombstone_ms: LONG_MS,
            ..release_of("door", 8)
        })),
        release("door", 7),
        poll("door", 8, position("b", 8)),
        poll("door", 7, position("b", 8)),
    ]);
}

#[test]
fn expired_waiters_are_handled_identically() {
    let mut harness = Harness::new("dead waiters", DEFAULT_CAPABILITIES);
    let expired = |number| QueuePosition {
        heartbeat_ms: 0,
        ..position("a", number)
    };
    harness.run([
        acquire("door", 1),
        poll("door", 2, expired(2)),
        poll("door", 3, expired(3)),
        release("door", 1),
        acquire("door", 4),
        release("door", 4),
        acquire("roof", 1),
        poll("roof", 2, expired(2)),
        poll("roof", 3, position("b", 3)),
        poll("roof", 2, position("a", 2)),
        release("roof", 1),
        poll("roof", 2, position("a", 2)),
        poll("roof", 3, position("b", 3)),
    ]);
}

#[test]
fn foreign_keys_are_handled_identically() {
    let mut harness = Harness::new("foreign keys", DEFAULT_CAPABILITIES);
    let door = keys("door");
    let all = |by| {
        [
            acquire("door", by),
            poll("door", by, position("a", by)),
            adopt("door", by, by, 1),
            extend(
                vec![Renewal {
                    fence: Some(token(70)),
                    ..renewal("door", by)
                }],
                Some(ticket(8)),
            ),
            raise("door", by, 80),
            unadopt("door", by, by, LONG_MS),
            release("door", by),
            leave("door", waiter("a", by)),
        ]
    };
    for (number, key) in (1..).zip([door.lock().to_owned(), door.fence(), door.queue()]) {
        harness.run([Step::SetHash(key.clone())]);
        harness.run(all(number));
        harness.run([Step::Set(key.clone(), "no number", Some(LONG_MS))]);
        harness.run(all(number));
        harness.run([
            Step::Remove(key),
            Step::Remove(door.lock().to_owned()),
            Step::Remove(door.queue()),
        ]);
    }
}

#[test]
fn exhausted_fencing_counter_is_handled_identically() {
    let mut harness = Harness::new("exhausted counter", DEFAULT_CAPABILITIES);
    let last = FencingToken::LIMIT - 1;
    harness.run([
        acquire("door", 1),
        raise("door", 1, last),
        release("door", 1),
        acquire("door", 2),
        acquire("roof", 1),
    ]);
}
