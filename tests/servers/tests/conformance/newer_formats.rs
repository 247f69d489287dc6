//! Tests that servers and the embedded node both reject values in the formats of a newer Quorlock version.

use quorlock::testing::types::Mode::{Read, Upgradeable, Write};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

#[test]
fn unknown_value_formats_are_handled_identically() {
    let mut harness = Harness::new("newer", DEFAULT_CAPABILITIES);
    let door = keys("door");
    let set = |key: &str, value| Step::Set(key.to_owned(), value, Some(LONG_MS));
    harness.run([set(door.lock(), "q2.somebody"), acquire("door", 1)]);
    harness.run([poll("door", 1, position("a", 1)), adopt("door", 1, 2, 1)]);
    for state in ["i:1:q1.somebody", "u:1:new:q1.somebody", "somebody"] {
        harness.run([set(&door.exclusive(), state)]);
        for mode in [Read, Upgradeable, Write] {
            harness.run([
                rwlock(mode, 1, acquire("door", 1)),
                rwlock(mode, 1, adopt("door", 1, 2, 1)),
                rwlock(mode, 1, release("door", 1)),
            ]);
        }
    }
    let (roof, mark) = (keys("roof"), keys("roof").ticket_mark(&ticket(1)));
    harness.run([
        acquire("roof", 1),
        set(&mark, "taken2"),
        adopt("roof", 1, 2, 1),
        Step::Remove(mark.clone()),
        adopt("roof", 1, 2, 1),
        set(&mark, "taken2"),
        unadopt("roof", 1, 2, 0),
        acquire("roof", 3),
        Step::Remove(roof.exclusive()),
        Step::Remove(mark.clone()),
        rwlock(Write, 1, acquire("roof", 1)),
        set(&mark, "taken2"),
        rwlock(Write, 1, adopt("roof", 1, 2, 1)),
        rwlock(Write, 1, unadopt("roof", 1, 2, 0)),
    ]);
}
