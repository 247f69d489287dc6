//! Compares the command that reads many keys in one request.

use quorlock::testing::protocol::{Capabilities, Command, Reply, StoredValue};

use crate::harness::{DEFAULT_CAPABILITIES, Harness};
use crate::step::*;

#[test]
fn values_are_returned_in_order_with_and_without_mget() {
    for (mget_in_scripts, of_hash) in [
        (true, StoredValue::Missing),
        (false, StoredValue::Unreadable),
    ] {
        let capabilities = Capabilities {
            mget_in_scripts,
            ..DEFAULT_CAPABILITIES
        };
        let harness = &mut Harness::new("read many", capabilities);
        // One `MGET` reads 250 keys.
        let mut expected = vec![StoredValue::Missing; 252];
        for (number, value) in [(0, "first"), (249, ""), (250, "last")] {
            harness.run([Step::Set(format!("t:{number}"), value, Some(LONG_MS))]);
            expected[number] = StoredValue::Present(value.into());
        }
        harness.run([Step::SetHash("t:1".into())]);
        expected[1] = of_hash;
        let name = |number: usize| (keys(&number.to_string()), format!("t:{number}"));
        let read = Command::ReadMany((0..expected.len()).map(name).collect());
        assert_eq!(
            harness.step(&Step::Run(read)),
            Some(Reply::Values(expected))
        );
    }
}
