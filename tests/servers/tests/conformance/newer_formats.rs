//! What only a newer version can read: servers and the embedded node refuse it alike.

use quorlock::testing::types::Mode::{Read, Upgradeable, Write};

use crate::harness::{ABLE, Rig};
use crate::step::*;

#[test]
fn forms_that_are_not_known() {
    let mut rig = Rig::new("newer", ABLE);
    let door = keys("door");
    let set = |key: &str, value| Step::Set(key.to_owned(), value, Some(LONG_MS));
    rig.run([set(door.lock(), "q2.somebody"), acquire("door", 1)]);
    rig.run([poll("door", 1, place("a", 1)), adopt("door", 1, 2, 1)]);
    for seat in ["i:1:q1.somebody", "u:1:new:q1.somebody", "somebody"] {
        rig.run([set(&door.exclusive(), seat)]);
        for mode in [Read, Upgradeable, Write] {
            rig.run([
                shared(mode, 1, acquire("door", 1)),
                shared(mode, 1, adopt("door", 1, 2, 1)),
                shared(mode, 1, release("door", 1)),
            ]);
        }
    }
    let (roof, mark) = (keys("roof"), keys("roof").ticket_mark(&ticket(1)));
    rig.run([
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
        shared(Write, 1, acquire("roof", 1)),
        set(&mark, "taken2"),
        shared(Write, 1, adopt("roof", 1, 2, 1)),
        shared(Write, 1, unadopt("roof", 1, 2, 0)),
    ]);
}
