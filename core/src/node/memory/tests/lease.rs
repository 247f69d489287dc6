//! Release, extend, raise, inspect.

use super::*;
use crate::types::{Mode, RwState};

#[test]
fn a_release_deletes_its_own_key_alone() {
    let mut rig = Rig::new();
    assert_eq!(rig.release(1), released(ReleaseStatus::Missing));
    rig.acquire(1);
    assert_eq!(rig.release(2), released(ReleaseStatus::OtherOwner));
    assert_eq!(rig.release(1), released(ReleaseStatus::Done));
    assert_eq!(rig.release(1), released(ReleaseStatus::Missing));
}

#[test]
fn a_release_lifts_the_counter_whatever_it_finds() {
    let mut rig = Rig::new();
    rig.run(&Command::Release(Release {
        fence: fence(7),
        ..release(1)
    }));
    assert_eq!(rig.view().counter, fence(7));
    rig.acquire(2);
    rig.run(&Command::Release(Release {
        fence: fence(20),
        ..release(1)
    }));
    assert_eq!(rig.acquire(2), granted_again(21));
    rig.run(&Command::Release(Release {
        fence: fence(3),
        ..release(2)
    }));
    assert_eq!(rig.view().counter, fence(21), "never down");
}

#[test]
fn an_extension_renews_from_now() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.pass_ms(900);
    let extend = Command::Extend {
        leases: vec![renewal(1, fence(1))],
        restore_for: None,
    };
    assert_eq!(rig.run(&extend), extended(RenewStatus::Renewed));
    assert_eq!(rig.view().ttl_ms, Some(TTL_MS));
    rig.pass_ms(TTL_MS);
    assert_eq!(rig.run(&extend), extended(RenewStatus::Missing));
    assert_eq!(rig.view().value, None);
    rig.acquire(2);
    assert_eq!(rig.run(&extend), extended(RenewStatus::OtherOwner));
}

#[test]
fn filling_in_sets_a_missing_key_and_no_other() {
    let mut rig = Rig::new();
    let extend = Command::Extend {
        leases: vec![renewal(1, fence(9))],
        restore_for: Some(ticket("t")),
    };
    assert_eq!(rig.run(&extend), extended(RenewStatus::Restored));
    assert_eq!(rig.run(&extend), extended(RenewStatus::Renewed));
    let view = rig.view();
    assert_eq!(
        (view.value.as_deref(), view.ttl_ms, view.counter),
        (Some(token(1).as_bytes()), Some(TTL_MS), fence(9))
    );
    let other = Command::Extend {
        leases: vec![renewal(2, None)],
        restore_for: Some(ticket("t")),
    };
    assert_eq!(rig.run(&other), extended(RenewStatus::OtherOwner));
}

/// Found by the simulation: a ticket's old owner came back so, and was adopted once more.
#[test]
fn filling_in_comes_too_late_once_the_ticket_was_seen() {
    let mut rig = Rig::new();
    let adopt = |ticket| Command::Adopt {
        claim: claim(2),
        from: token(1),
        ticket,
        job: None,
        retention_ms: 5000,
        takes_free: false,
    };
    let extend = Command::Extend {
        leases: vec![renewal(1, fence(1))],
        restore_for: Some(ticket("t")),
    };
    rig.run(&adopt(ticket("u")));
    assert_eq!(rig.run(&extend), extended(RenewStatus::Restored));
    rig.release(1);
    // There was no key to adopt here; on other nodes there may have been.
    assert_eq!(rig.run(&adopt(ticket("t"))), refused(RefusalKind::Missing));
    assert_eq!(rig.run(&extend), extended(RenewStatus::Missing));
}

#[test]
fn confirmation_deletes_a_key_that_a_late_acquire_recreated() {
    let write = RwState {
        mode: Mode::Write,
        op: 1,
    };
    for rw_state in [None, Some(write)] {
        let mut rig = Rig::new();
        let keys = rw_state.map_or_else(keys, |_| Keys::rwlock("t:", "door").expect("valid"));
        let wrap = |command| match rw_state {
            Some(state) => Command::RwLock(state, Box::new(command)),
            None => command,
        };
        let claim = |owner| Claim {
            keys: keys.clone(),
            ..claim(owner)
        };
        let acquire = |owner| wrap(Command::Acquire(claim(owner)));
        rig.run(&acquire(1));
        rig.run(&wrap(Command::Adopt {
            claim: claim(2),
            from: token(1),
            ticket: ticket("t"),
            job: None,
            retention_ms: 5000,
            takes_free: false,
        }));
        rig.pass_ms(TTL_MS + 1);
        assert!(matches!(rig.run(&acquire(1)), Reply::Granted(_)));
        let confirm = Command::Extend {
            leases: vec![Renewal {
                keys: keys.clone(),
                rw_state,
                ..renewal(1, None)
            }],
            restore_for: Some(ticket("t")),
        };
        assert_eq!(rig.run(&confirm), extended(RenewStatus::Missing));
        assert!(matches!(rig.run(&acquire(3)), Reply::Granted(_)));
    }
}

#[test]
fn many_leases_are_answered_in_order() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.store.set_other_type(rig.now, "t:hash", None);
    let other = |name| Renewal {
        keys: Keys::new("t:", name).expect("valid"),
        ..renewal(1, None)
    };
    let leases = vec![
        other("window"),
        renewal(1, None),
        renewal(2, None),
        other("hash"),
    ];
    let words = vec![
        RenewStatus::Missing,
        RenewStatus::Renewed,
        RenewStatus::OtherOwner,
        RenewStatus::OtherOwner,
    ];
    assert_eq!(
        rig.run(&Command::Extend {
            leases,
            restore_for: None
        }),
        Reply::Extended(words)
    );
    let none = Command::Extend {
        leases: Vec::new(),
        restore_for: None,
    };
    assert_eq!(rig.run(&none), Reply::Extended(Vec::new()));
}

#[test]
fn a_token_is_written_back_by_the_owner_alone() {
    let mut rig = Rig::new();
    let raise = |owner, to| Command::RaiseFence {
        keys: keys(),
        token: token(owner),
        to,
        must_increase: false,
    };
    assert_eq!(rig.run(&raise(1, 5)), Reply::Raised(None));
    rig.acquire(1);
    assert_eq!(rig.run(&raise(2, 5)), Reply::Raised(None));
    assert_eq!(rig.run(&raise(1, 5)), Reply::Raised(fence(5)));
    assert_eq!(
        rig.run(&raise(1, 4)),
        Reply::Raised(fence(5)),
        "what stands there is returned"
    );
}

#[test]
fn inspect_shows_and_changes_nothing() {
    let mut rig = Rig::new();
    assert_eq!(
        rig.view(),
        LockView {
            waiters: Some(0),
            ..LockView::default()
        }
    );
    rig.acquire(1);
    rig.poll(2, 2);
    rig.pass_ms(400);
    let view = LockView {
        value: Some(token(1).as_bytes().to_vec()),
        other_type: false,
        ttl_ms: Some(600),
        counter: fence(1),
        waiters: Some(1),
        slots: Vec::new(),
    };
    assert_eq!((rig.view(), rig.view()), (view.clone(), view));
    rig.store.set_other_type(rig.now, &keys().fence(), None);
    assert_eq!(rig.view().counter, None);
}

#[test]
fn facts_say_what_it_is() {
    let Reply::Info(facts) = Rig::new().run(&Command::Info) else {
        panic!("facts")
    };
    assert_eq!(
        (facts.server.as_deref(), facts.role.as_deref()),
        (Some("memory"), Some("master"))
    );
}
