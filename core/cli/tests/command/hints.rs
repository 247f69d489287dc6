//! Tests the hints of `inspect`, `forget` and `free-queued` if they find nothing.

use crate::rig::run;

#[test]
fn finding_nothing_names_the_key_prefix() {
    for (args, code) in [
        (&["inspect", "unused:1"][..], 0),
        (&["forget", "unused:1"], 77),
        (&["forget", "--prefix=unused:"], 0),
        (&["free-queued", "--prefix=unused:"], 0),
    ] {
        for (flag, hint) in [
            ("--key-prefix=", "tip: no --key-prefix was set"),
            ("--key-prefix=typo:", "tip: --key-prefix was \"typo:\""),
        ] {
            let ran = run(&[args, &[flag]].concat());
            assert_eq!(ran.code, Some(code), "{ran:?}");
            assert!(ran.err.contains(hint), "{ran:?}");
        }
    }
}

#[test]
fn pattern_that_matches_nothing_is_explained() {
    for (args, code) in [
        (&["inspect", "unused:*"][..], 0),
        (&["forget", "unused:*"], 77),
        (&["forget", "unused:"], 77),
        (&["forget", "--prefix=unused:*", "--yes"], 2),
        (&["free-queued", "--prefix=unused:*", "--yes"], 2),
    ] {
        let ran = run(args);
        assert_eq!(ran.code, Some(code), "{ran:?}");
        assert!(ran.err.contains("is not a pattern"), "{ran:?}");
    }
}

#[test]
fn name_that_is_found_gets_no_hint() {
    let done = run(&["run", "found:*", "--once=1h", "--", "true"]);
    assert_eq!(done.code, Some(0), "{done:?}");
    for subcommand in ["inspect", "forget"] {
        let ran = run(&[subcommand, "found:*"]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(!ran.err.contains("tip:"), "{ran:?}");
    }
}
