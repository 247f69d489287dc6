//! The marker of a node, which says whether its answers count.

use std::thread;
use std::time::Duration;

use quorlock::testing::protocol::{Command, Marker, MarkerOp, MarkerState, MarkerUpdate, Reply};

use crate::harness::{ABLE, Rig};
use crate::step::*;

const KEY: &str = "t:quorlock:marker";

fn mark(fresh_id: &str, run: Option<&str>, keeps: Option<bool>, word: MarkerOp) -> MarkerUpdate {
    MarkerUpdate {
        key: KEY.into(),
        op: word,
        ttl: ttl(LONG_MS),
        ttl_max: ttl(LONG_MS),
        fresh_id: fresh_id.to_owned(),
        run: run.map(Into::into),
        compares_run: true,
        is_durable: keeps,
        promotion: None,
        reader: None,
    }
}

fn look(fresh_id: &str, run: Option<&str>, keeps: Option<bool>) -> Step {
    Step::Run(Command::Marker(mark(
        fresh_id,
        run,
        keeps,
        MarkerOp::Refresh,
    )))
}

fn open(id: &str) -> Step {
    let word = MarkerOp::Open {
        id: id.to_owned(),
        with: vec![id.to_owned(), "z".to_owned()],
    };
    Step::Run(Command::Marker(mark("x", None, None, word)))
}

fn not_voting(id: &str, in_use: bool) -> Step {
    let word = MarkerOp::NotVoting {
        id: id.to_owned(),
        in_use,
    };
    Step::Run(Command::Marker(mark("x", None, None, word)))
}

/// Where the node stands after a step.
fn after(rig: &mut Rig, step: &Step) -> Marker {
    match rig.step(step) {
        Some(Reply::Marker(marker)) => *marker,
        other => panic!("{step:?}: {other:?}"),
    }
}

#[test]
fn a_new_cluster_begins_at_once() {
    let mut rig = Rig::new("new", ABLE);
    let found = after(&mut rig, &look("a", Some("1"), Some(false)));
    assert_eq!((found.state, &*found.id), (MarkerState::New, "a"));
    rig.run([look("b", Some("1"), None), open("b"), not_voting("b", true)]);
    assert_eq!(
        after(&mut rig, &look("c", None, None)).state,
        MarkerState::New
    );
    let opened = after(&mut rig, &open("a"));
    assert_eq!(opened.state, MarkerState::Open);
    assert_eq!(opened.opened_with, ["a", "z"]);
    // Nothing closes it again but another run.
    rig.run([not_voting("a", true), open("a"), look("d", Some("1"), None)]);
    assert_eq!(
        after(&mut rig, &look("e", None, None)).state,
        MarkerState::Open
    );
}

#[test]
fn another_run_does_not_vote_unless_everything_was_kept() {
    for (then, now, state) in [
        (Some(true), Some(true), MarkerState::Open),
        (Some(false), Some(true), MarkerState::Lost),
        (Some(true), Some(false), MarkerState::Lost),
        (Some(true), None, MarkerState::Lost),
        (None, Some(true), MarkerState::Lost),
    ] {
        let mut rig = Rig::new(format!("kept {then:?}, {now:?}"), ABLE);
        rig.run([look("a", Some("1"), then), open("a")]);
        let found = after(&mut rig, &look("b", Some("2"), now));
        assert_eq!(found.state, state, "{then:?} {now:?}");
        rig.run([
            look("c", Some("2"), now),
            open("b"),
            look("d", Some("3"), now),
        ]);
        rig.run([
            not_voting("b", false),
            not_voting("d", false),
            look("e", Some("3"), now),
        ]);
        rig.run([look("f", Some("4"), now)]);
    }
    // Who may not ask for the run trusts the marker.
    let mut rig = Rig::new("no run", ABLE);
    rig.run([look("a", None, None), open("a"), look("b", None, None)]);
    assert_eq!(
        after(&mut rig, &look("c", Some("7"), None)).state,
        MarkerState::Open
    );
    assert_eq!(
        after(&mut rig, &look("d", None, None)).state,
        MarkerState::Open
    );
    assert_eq!(
        after(&mut rig, &look("e", Some("8"), None)).state,
        MarkerState::Lost
    );
}

#[test]
fn readings_of_one_start_are_one_run() {
    let mut rig = Rig::new("start", ABLE);
    rig.run([look("a", Some("start:100"), None), open("a")]);
    let cases = [
        ("start:102", MarkerState::Open),
        ("start:98", MarkerState::Open),
        // Compared with the first, not with the last.
        ("start:103", MarkerState::Lost),
    ];
    for (run, state) in cases {
        let found = after(&mut rig, &look("b", Some(run), None));
        assert_eq!(found.state, state, "{run}");
    }
    for (run, other) in [("start:1", "1"), ("start:", "start:1"), ("replid:1", "1")] {
        let mut rig = Rig::new(format!("{run} {other}"), ABLE);
        rig.run([look("a", Some(run), None), open("a")]);
        let found = after(&mut rig, &look("b", Some(other), None));
        assert_eq!(found.state, MarkerState::Lost, "{run} is not {other}");
        assert!(!found.runs_alternate);
    }
}

#[test]
fn a_run_that_is_back_takes_turns_with_another() {
    let mut rig = Rig::new("turns", ABLE);
    rig.run([look("a", Some("1"), None), open("a")]);
    // More than are remembered.
    for run in ["2", "3", "4", "5", "6", "7", "8", "9"] {
        let found = after(&mut rig, &look("b", Some(run), None));
        assert_eq!(
            (found.state, found.runs_alternate),
            (MarkerState::Lost, false)
        );
    }
    for (run, takes_turns) in [("1", false), ("5", true), ("9", true), ("a", false)] {
        let found = after(&mut rig, &look("c", Some(run), None));
        assert_eq!(found.runs_alternate, takes_turns, "{run}");
        assert_eq!(found.run.as_deref(), Some(run));
        let again = after(&mut rig, &look("d", None, None));
        assert_eq!(again.runs_alternate, takes_turns, "{run}");
    }
    rig.run([look("e", Some("4"), None)]);
    let admit = Step::Run(Command::Marker(mark("f", None, None, MarkerOp::Admit)));
    let found = after(&mut rig, &admit);
    assert!(!found.runs_alternate, "it votes, so nobody need be told");
}

#[test]
fn each_promotion_explains_one_return_of_a_run() {
    let mut rig = Rig::new("failback", ABLE);
    rig.run([look("a", Some("1"), None), open("a")]);
    for (run, promotion, alternates) in [
        ("2", Some("p"), false),
        // An older client reports no promotion.
        ("1", None, true),
        ("1", Some("q"), false),
        ("1", None, false),
        ("2", Some("r"), false),
        ("1", Some("q"), true),
    ] {
        let update = MarkerUpdate {
            promotion: promotion.map(Into::into),
            ..mark("b", Some(run), None, MarkerOp::Refresh)
        };
        let found = after(&mut rig, &Step::Run(Command::Marker(update)));
        assert_eq!(
            (found.state, found.runs_alternate),
            (MarkerState::Lost, alternates),
            "{run} {promotion:?}"
        );
    }
}

#[test]
fn new_run_does_not_inherit_durability() {
    let mut rig = Rig::new("durability", ABLE);
    let admit = Step::Run(Command::Marker(mark("b", Some("2"), None, MarkerOp::Admit)));
    rig.run([look("a", Some("1"), Some(true)), open("a"), admit]);
    let found = after(&mut rig, &look("c", Some("3"), Some(true)));
    assert_eq!(found.state, MarkerState::Lost);
}

#[test]
fn a_start_that_is_back_is_a_proxys_and_tells_nothing() {
    let mut rig = Rig::new("proxies", ABLE);
    rig.run([look("a", Some("start:100"), None), open("a")]);
    let admit = || Step::Run(Command::Marker(mark("x", None, None, MarkerOp::Admit)));
    let other = after(&mut rig, &look("b", Some("start:200"), None));
    assert_eq!(other.state, MarkerState::Lost, "it may have been restarted");
    rig.run([admit()]);
    for run in ["start:101", "start:200", "start:100"] {
        let found = after(&mut rig, &look("c", Some(run), None));
        assert_eq!(
            (found.state, found.runs_alternate),
            (MarkerState::Open, false)
        );
    }
    let third = after(&mut rig, &look("d", Some("start:300"), None));
    assert_eq!(third.state, MarkerState::Lost);
    let back = after(&mut rig, &look("e", Some("start:100"), None));
    assert_eq!(
        (back.state, back.runs_alternate),
        (MarkerState::Lost, false)
    );
}

#[test]
fn a_run_in_doubt_is_not_compared_and_fills_a_gap() {
    let doubtful = |fresh_id, run| {
        Step::Run(Command::Marker(MarkerUpdate {
            compares_run: false,
            ..mark(fresh_id, run, None, MarkerOp::Refresh)
        }))
    };
    let mut rig = Rig::new("doubt", ABLE);
    let found = after(&mut rig, &doubtful("a", Some("1")));
    assert_eq!(found.run.as_deref(), Some("1"));
    rig.run([open("a")]);
    for run in [Some("2"), None] {
        let found = after(&mut rig, &doubtful("b", run));
        assert_eq!(
            (found.state, found.run.as_deref()),
            (MarkerState::Open, Some("1"))
        );
    }
    let found = after(&mut rig, &look("c", Some("2"), None));
    assert_eq!(found.state, MarkerState::Lost);
}

#[test]
fn a_blank_node_that_others_remember_does_not_vote_and_its_operator_may_admit_it() {
    let mut rig = Rig::new("blank", ABLE);
    rig.run([
        look("a", Some("1"), None),
        not_voting("b", true),
        not_voting("a", false),
    ]);
    assert_eq!(
        after(&mut rig, &look("b", None, None)).state,
        MarkerState::Blank
    );
    assert_eq!(
        after(&mut rig, &not_voting("a", true)).state,
        MarkerState::NotVoting
    );
    rig.run([open("a"), not_voting("a", false)]);
    let admit = Step::Run(Command::Marker(mark("c", None, None, MarkerOp::Admit)));
    assert_eq!(after(&mut rig, &admit).state, MarkerState::Open);
    rig.run([
        Step::Remove(KEY.to_owned()),
        admit,
        Step::Remove(KEY.to_owned()),
    ]);
    // Not ours: somebody was here.
    rig.run([Step::Set(KEY.to_owned(), "o", None)]);
    assert_eq!(
        after(&mut rig, &look("d", None, None)).state,
        MarkerState::Lost
    );
    rig.run([Step::SetHash(KEY.to_owned()), look("e", None, None)]);
}

#[test]
fn a_guard_ends_by_the_nodes_own_clock_after_the_longest_ttl() {
    let mut rig = Rig::new("time", ABLE);
    let brief = |word| MarkerUpdate {
        ttl_max: ttl(700),
        ..mark("a", Some("1"), None, word)
    };
    let step = |word| Step::Run(Command::Marker(brief(word)));
    let not_voting = MarkerOp::NotVoting {
        id: "a".to_owned(),
        in_use: true,
    };
    let longer = Step::Run(Command::Marker(MarkerUpdate {
        ttl_max: ttl(1500),
        ..brief(MarkerOp::Refresh)
    }));
    rig.run([step(MarkerOp::Refresh)]);
    thread::sleep(Duration::from_millis(720));
    assert_eq!(
        after(&mut rig, &step(MarkerOp::Refresh)).state,
        MarkerState::New,
        "the others were not asked"
    );
    assert_eq!(after(&mut rig, &longer).ttl_max_ms, 1500);
    assert_eq!(
        after(&mut rig, &step(not_voting)).state,
        MarkerState::NotVoting
    );
    thread::sleep(Duration::from_millis(1500));
    assert_eq!(
        after(&mut rig, &step(MarkerOp::Refresh)).state,
        MarkerState::Open
    );
}

/// What a marker with this text knows once a client that uses leases of 30 s, and knows of others of 90 s, has looked.
fn longest_after(text: &'static str) -> (u64, u64) {
    let mut rig = Rig::new(text, ABLE);
    rig.run([Step::Set(KEY.to_owned(), text, None)]);
    let look = MarkerUpdate {
        ttl: ttl(30_000),
        ttl_max: ttl(90_000),
        ..mark("x", None, None, MarkerOp::Refresh)
    };
    let found = after(&mut rig, &Step::Run(Command::Marker(look)));
    (found.ttl_max_ms, found.recorded_ttl_ms)
}

#[test]
fn a_ttl_that_nobody_uses_any_more_is_forgotten_after_two_generations() {
    // The first number behind `told:` is when this generation began: long ago, or now.
    let cases = [
        (
            "o a - 600000 9999999999999 0 - told:0,20000",
            (30_000, 30_000),
        ),
        (
            "o a - 600000 9999999999999 0 - told:0,40000",
            (40_000, 30_000),
        ),
        (
            "o a - 600000 9999999999999 0 - told:99999999999999,40000",
            (600_000, 40_000),
        ),
        (
            "o a - 20000 9999999999999 0 - told:99999999999999,20000",
            (30_000, 30_000),
        ),
        // A client of the first release has looked: what it told is somewhere in the first number.
        ("o a - 600000 5 0 -", (600_000, 600_000)),
        (
            "o a - 600000 5 0 - told:99999999999999,20000",
            (600_000, 600_000),
        ),
        ("o a - 600000 5 0 - told:0,20000", (600_000, 30_000)),
        // A guarded server forgets nothing. It records the client's own TTL for renewals, but not the TTL of others.
        (
            "g a - 600000 9999999999999 0 - told:0,20000",
            (600_000, 30_000),
        ),
        (
            "g a - 60000 9999999999999 0 - told:0,20000",
            (90_000, 30_000),
        ),
        ("g a - 60000 0 0 - told:0,20000", (30_000, 30_000)),
    ];
    for (text, expected) in cases {
        assert_eq!(longest_after(text), expected, "{text}");
    }
}

#[test]
fn a_marker_of_a_newer_version_is_left_alone_and_nobody_votes_by_it() {
    for text in [
        "o a - 9000 9999999999999 0 - needs:2",
        "o a - 9000 9999999999999 0 - was:1 told:0,9000 needs:3 more",
        "x a - 9000 5 0 -",
        "o {\"id\": 1}",
    ] {
        let mut rig = Rig::new(text, ABLE);
        rig.run([Step::Set(KEY.to_owned(), text, None)]);
        for word in [MarkerOp::Refresh, MarkerOp::Admit] {
            let step = Step::Run(Command::Marker(mark("x", Some("1"), None, word)));
            assert_eq!(rig.step(&step), None, "{text}");
        }
    }
    let mut rig = Rig::new("what is needed is read", ABLE);
    let text = "o a - 9000 9999999999999 0 - needs:1 more";
    rig.run([Step::Set(KEY.to_owned(), text, None)]);
    let found = after(&mut rig, &look("x", Some("1"), None));
    assert_eq!(found.state, MarkerState::Open);
}
