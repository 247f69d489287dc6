//! Compares the commands of multi-resource locks and semaphores.
//!
//! To "adopt" is to take over a held lock with the ticket that its previous holder created.

use quorlock::testing::protocol::{Command, QueuePosition, Release, Renewal};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

#[test]
fn multi_resource_commands_match() {
    let mut harness = Harness::new("several names", DEFAULT_CAPABILITIES);
    let (both, second) = (
        "door+roof",
        QueuePosition {
            index: 1,
            ..position("a", 1)
        },
    );
    harness.run([
        acquire(both, 1),
        acquire(both, 1),
        acquire("roof", 2),
        acquire("roof+shed", 2),
        acquire("shed", 3),
        extend(vec![renewal(both, 1), renewal("shed", 3)], None),
        raise(both, 1, 70),
        raise("roof+shed", 1, 80),
        release(both, 2),
        release(both, 1),
        // One of the two keys is held. The claim sets neither key, and the reply identifies the held key.
        acquire("roof", 2),
        poll(both, 4, position("a", 1)),
        poll(both, 4, second.clone()),
        poll(
            both,
            5,
            QueuePosition {
                index: 1,
                ..position("b", 2)
            },
        ),
        release("roof", 2),
        poll(
            both,
            5,
            QueuePosition {
                index: 1,
                ..position("b", 2)
            },
        ),
        acquire(both, 6),
        leave("door", waiter("a", 1)),
        leave("roof", waiter("b", 2)),
        poll(both, 4, second.clone()),
        acquire("door", 7),
        Step::Run(Command::Release(Release {
            requeue: Some(QueuePosition {
                score: Some(OWN_SCORE),
                ..second.clone()
            }),
            ..release_of(both, 4)
        })),
        acquire("door", 7),
        acquire(both, 8),
        // A lease that has lost one of its keys is not renewed.
        Step::Remove(keys("door").lock().to_owned()),
        leave("roof", waiter("a", 1)),
        acquire(both, 9),
        Step::Remove(keys("roof").lock().to_owned()),
        extend(vec![renewal(both, 9)], None),
        extend(vec![renewal(both, 9)], Some(ticket(9))),
        release("door", 9),
        release(both, 9),
    ]);
}

#[test]
fn multi_resource_adoption_matches() {
    let mut harness = Harness::new("multi-resource adoption", DEFAULT_CAPABILITIES);
    let both = "door+roof";
    let done = Release {
        spent: Some(spent(1, 1, LONG_MS)),
        ..release_of(both, 3)
    };
    harness.run([
        adopt(both, 1, 2, 1),
        acquire(both, 1),
        adopt(both, 1, 2, 1),
        adopt(both, 1, 2, 1),
        adopt(both, 1, 3, 1),
        unadopt(both, 1, 2, LONG_MS),
        adopt(both, 1, 2, 1),
        adopt(both, 1, 3, 1),
        // Roll back one key only, and then an adopt by a different owner.
        unadopt("roof", 1, 3, 0),
        unadopt(both, 1, 4, 0),
        Step::Run(Command::Release(done)),
        adopt(both, 1, 5, 1),
        acquire(both, 6),
        // The ticket is adopted, the keys are lost, and a late acquire restores the first owner.
        adopt(both, 6, 7, 2),
        Step::Remove(keys("door").lock().to_owned()),
        Step::Remove(keys("roof").lock().to_owned()),
        acquire(both, 6),
        adopt(both, 6, 8, 2),
    ]);
}

#[test]
fn semaphore_slots_and_queue_order_match() {
    let mut harness = Harness::new("slots", DEFAULT_CAPABILITIES);
    let (one, two) = ("pool#4#1", "pool#4#2");
    let all = "pool#4#4";
    harness.run([
        poll(
            one,
            1,
            QueuePosition {
                index: 3,
                ..position("a", 1)
            },
        ),
        poll(
            one,
            1,
            QueuePosition {
                index: 3,
                ..position("a", 1)
            },
        ),
        poll(
            two,
            2,
            QueuePosition {
                index: 2,
                ..position("a", 2)
            },
        ),
        acquire("pool#4#1#1", 3),
        acquire("pool#4#2#0,1", 4),
        poll(all, 5, position("b", 5)),
        poll(two, 6, position("gone", 6)),
        poll(one, 7, position("b", 7)),
        release("pool#4#1#3", 1),
        release("pool#4#2#2,0", 2),
        // The first waiter needs all slots, so smaller waiters overtake it.
        poll(all, 5, position("b", 5)),
        poll(one, 8, position("a", 8)),
        poll(two, 9, position("a", 9)),
        acquire("pool#4#1#3", 1),
        extend(
            vec![
                renewal("pool#4#1#1", 3),
                Renewal {
                    fence: Some(token(90)),
                    ..renewal("pool#4#2#2,3", 9)
                },
            ],
            None,
        ),
        leave(all, waiter("b", 5)),
        release(one, 8),
        release(two, 9),
        poll(one, 1, position("a", 1)),
    ]);
}

#[test]
fn limit_on_overtaking_a_waiter_for_several_permits_is_applied_identically() {
    let mut harness = Harness::new("passes", DEFAULT_CAPABILITIES);
    harness.run([
        acquire("pool#2#1#0", 1),
        poll("pool#2#2", 2, position("a", 2)),
    ]);
    for _ in 0..20 {
        harness.run([
            poll("pool#2#1", 3, position("b", 3)),
            release("pool#2#1", 3),
        ]);
    }
    harness.run([
        leave("pool#2#1", waiter("b", 3)),
        release("pool#2#1#0", 1),
        poll("pool#2#2", 2, position("a", 2)),
    ]);
}
