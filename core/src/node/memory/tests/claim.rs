//! Acquire, and fencing tokens.

use super::*;
use crate::types::FENCE_COUNTERS;

#[test]
fn a_free_key_is_granted_and_a_held_one_is_not() {
    let mut rig = Rig::new();
    assert_eq!(rig.acquire(1), granted(1));
    rig.pass_ms(250);
    assert_eq!(rig.acquire(2), held(750));
    assert_eq!(rig.acquire(1), granted_again(2), "and counted again");
    let locks = rig.store.dump(rig.now);
    assert_eq!(
        (locks.len(), &*locks[0].key, locks[0].ttl_ms),
        (1, "t:door", Some(750))
    );
    assert_eq!(locks[0].value, token(1).as_bytes());
}

#[test]
fn a_key_is_free_at_the_very_moment_its_ttl_ends() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.pass_micros(TTL_MS * 1000 - 1);
    assert_eq!(rig.acquire(2), held(1));
    rig.pass_micros(1);
    assert!(rig.store.dump(rig.now).is_empty());
    assert_eq!(rig.acquire(2), granted(2));
}

#[test]
fn without_a_proposal_nothing_counts() {
    let mut rig = Rig::new();
    let plain = Claim {
        proposal: None,
        ..claim(1)
    };
    let reply = rig.run(&Command::Acquire(plain.clone()));
    assert_eq!(
        reply,
        Reply::Granted(Grant {
            fence: FenceStatus::Unused,
            already_owned: false,
            score: None,
            slots: Vec::new(),
            waiting_flag: false,
        })
    );
    let reply = rig.run(&Command::Acquire(plain));
    assert_eq!(
        reply,
        Reply::Granted(Grant {
            fence: FenceStatus::Unused,
            already_owned: true,
            score: None,
            slots: Vec::new(),
            waiting_flag: false,
        })
    );
    assert_eq!(rig.view().counter, None);
    // Whoever asks for a token gets the next one.
    assert_eq!(rig.acquire(1), granted_again(1));
}

#[test]
fn a_proposal_lifts_the_token_up_to_a_second_past_the_wall_clock() {
    let mut rig = Rig::new();
    let propose = |rig: &mut Rig, owner, proposal| {
        rig.run(&Command::Acquire(Claim {
            proposal: Some(proposal),
            ..claim(owner)
        }))
    };
    assert_eq!(propose(&mut rig, 1, 500), granted(500));
    rig.release(1);
    assert_eq!(propose(&mut rig, 2, 3), granted(501), "never back");
    rig.release(2);
    assert_eq!(
        propose(&mut rig, 3, WALL + 1_000_000),
        granted(WALL + 1_000_000)
    );
    rig.release(3);
    assert_eq!(
        propose(&mut rig, 4, u64::MAX),
        granted(WALL + 1_000_001),
        "cut, and past the last"
    );
}

#[test]
fn tokens_rise_for_ever_and_over_all_that_share_a_counter() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.run(&Command::RaiseFence {
        keys: keys(),
        token: token(1),
        to: 40,
        must_increase: false,
    });
    rig.release(1);
    rig.pass_ms(10 * 86_400_000);
    assert_eq!(rig.view().counter, fence(40));
    assert_eq!(rig.acquire(2), granted(41));
    let names = (0..).map(|number| Keys::new("t:", &format!("window-{number}")).expect("valid"));
    let (sharing, other): (Vec<_>, Vec<_>) = names
        .take(20_000)
        .partition(|window| window.counter(FENCE_COUNTERS) == keys().counter(FENCE_COUNTERS));
    let acquire = |rig: &mut Rig, keys: &Keys| {
        rig.run(&Command::Acquire(Claim {
            keys: keys.clone(),
            ..claim(3)
        }))
    };
    assert_eq!(acquire(&mut rig, &sharing[0]), granted(42));
    assert_eq!(acquire(&mut rig, &other[0]), granted(1));
    let elsewhere = Keys::new("u:", "door").expect("valid");
    assert_eq!(acquire(&mut rig, &elsewhere), granted(1), "per prefix");
}

#[test]
fn in_plain_commands_the_counter_goes_up_to_exactly_the_proposal_or_not_at_all() {
    let mut rig = Rig::new();
    rig.can.plain = true;
    let claim = |rig: &mut Rig, owner, proposal| {
        rig.run(&Command::Acquire(Claim {
            proposal: Some(proposal),
            ..claim(owner)
        }))
    };
    assert_eq!(claim(&mut rig, 1, 5), granted(5));
    let held = Refusal {
        owner: Some(token(1).as_bytes().to_vec()),
        ..Refusal::new(RefusalKind::Held)
    };
    assert_eq!(claim(&mut rig, 2, 7), Reply::Refused(held));
    let behind = Reply::Granted(Grant {
        fence: FenceStatus::ProposalTooLow,
        already_owned: true,
        score: None,
        slots: Vec::new(),
        waiting_flag: false,
    });
    let why = "who does not get the key counts all the same";
    assert_eq!(claim(&mut rig, 1, 7), behind, "{why}");
    let past = Command::RaiseFence {
        keys: keys(),
        token: token(1),
        to: 7,
        must_increase: true,
    };
    assert_eq!(rig.run(&past), Reply::Raised(fence(8)));
    rig.poll(3, 3);
    assert_eq!(claim(&mut rig, 1, 9), refused(RefusalKind::Queued));
}

#[test]
fn a_used_up_counter_is_a_fault_and_stays_one() {
    let mut rig = Rig::new();
    rig.acquire(1);
    let last = FencingToken::LIMIT - 1;
    let raise = Command::RaiseFence {
        keys: keys(),
        token: token(1),
        to: last,
        must_increase: false,
    };
    assert_eq!(rig.run(&raise), Reply::Raised(fence(last)));
    rig.release(1);
    for _ in 0..2 {
        assert_eq!(
            class(rig.try_run(&Command::Acquire(claim(2)))),
            FaultClass::Protocol
        );
    }
}

#[test]
fn foreign_locks_are_respected() {
    let mut rig = Rig::new();
    rig.store.set_foreign(rig.now, "t:door", b"uuid", Some(500));
    let why = Refusal {
        ttl_ms: Some(500),
        owner: Some(b"uuid".to_vec()),
        ..Refusal::new(RefusalKind::Foreign)
    };
    assert_eq!(rig.acquire(1), Reply::Refused(why.clone()));
    assert_eq!(rig.release(1), released(ReleaseStatus::OtherOwner));
    rig.store.set_foreign(rig.now, "t:door", b"uuid", None);
    assert_eq!(
        rig.acquire(1),
        Reply::Refused(Refusal {
            ttl_ms: None,
            ..why
        })
    );
    rig.store.set_other_type(rig.now, "t:door", Some(500));
    assert_eq!(
        class(rig.try_run(&Command::Acquire(claim(1)))),
        FaultClass::ForeignFormat
    );
    let view = rig.view();
    assert_eq!(
        (view.value, view.other_type, view.ttl_ms),
        (None, true, Some(500))
    );
    rig.pass_ms(500);
    assert_eq!(rig.acquire(1), granted(1));
}

#[test]
fn a_counter_of_another_type_leaves_no_lock_behind() {
    let mut rig = Rig::new();
    rig.store.set_other_type(rig.now, &keys().fence(), None);
    assert_eq!(
        class(rig.try_run(&Command::Acquire(claim(1)))),
        FaultClass::ForeignFormat
    );
    assert!(rig.store.dump(rig.now).is_empty());
}

#[test]
fn a_tombstone_stops_a_late_acquire_until_it_ends() {
    let mut rig = Rig::new();
    let buried = Release {
        tombstone_ms: 50,
        ..release(1)
    };
    assert_eq!(
        rig.run(&Command::Release(buried.clone())),
        released(ReleaseStatus::Missing)
    );
    assert_eq!(rig.acquire(1), refused(RefusalKind::Tombstoned));
    let poll = rig.poll(1, 1);
    assert!(
        matches!(
            poll,
            Reply::Refused(Refusal {
                kind: RefusalKind::Tombstoned,
                waiters_ahead: None,
                ..
            })
        ),
        "{poll:?}"
    );
    rig.run(&Command::Leave {
        keys: keys(),
        waiter: place("a", 1).waiter,
    });
    assert_eq!(rig.acquire(2), granted(1), "another attempt may");
    assert_eq!(
        rig.run(&Command::Release(buried)),
        released(ReleaseStatus::OtherOwner),
        "one more tombstone"
    );
    rig.release(2);
    rig.pass_micros(49_999);
    assert_eq!(rig.acquire(1), refused(RefusalKind::Tombstoned));
    rig.pass_micros(1);
    assert_eq!(rig.acquire(1), granted(2));
}

#[test]
fn a_release_that_found_its_key_buries_the_other_copies_of_its_acquire() {
    let mut rig = Rig::new();
    rig.acquire(1);
    let reply = rig.run(&Command::Release(Release {
        tombstone_ms: 50,
        ..release(1)
    }));
    assert_eq!(reply, released(ReleaseStatus::Done));
    assert_eq!(rig.acquire(1), refused(RefusalKind::Tombstoned));
    assert_eq!(rig.acquire(2), granted(2));
}

#[test]
fn losing_all_data_loses_all_data() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.store.wipe();
    assert_eq!(
        rig.view(),
        LockView {
            waiters: Some(0),
            ..LockView::default()
        }
    );
    assert_eq!(rig.acquire(2), granted(1));
}
