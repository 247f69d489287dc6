//! The queue of waiters.

use super::*;

fn standing(reply: Reply) -> (RefusalKind, Option<u64>, u64) {
    match reply {
        Reply::Refused(Refusal {
            kind: why,
            waiters_ahead: place,
            score: Some(score),
            ..
        }) => (why, place, score),
        other => panic!("{other:?}"),
    }
}

fn leave(waiter: u64) -> Command {
    Command::Leave {
        keys: keys(),
        waiter: place("a", waiter).waiter,
    }
}

#[test]
fn first_come_first_served() {
    let mut rig = Rig::new();
    rig.acquire(1);
    assert_eq!(standing(rig.poll(2, 2)), (RefusalKind::Held, Some(0), WALL));
    assert_eq!(
        standing(rig.poll(3, 3)),
        (RefusalKind::Held, Some(1), WALL + 1)
    );
    assert_eq!(
        standing(rig.poll(4, 4)),
        (RefusalKind::Held, Some(2), WALL + 2)
    );
    assert_eq!(
        standing(rig.poll(3, 3)),
        (RefusalKind::Held, Some(1), WALL + 1),
        "a beat keeps the place"
    );
    assert_eq!(rig.view().waiters, Some(3));
    rig.release(1);
    assert_eq!(rig.woken, [2], "the first alone is told");
    assert_eq!(
        standing(rig.poll(3, 3)),
        (RefusalKind::Queued, Some(1), WALL + 1)
    );
    assert_eq!(rig.woken, [2], "who looked just now is not told again");
    rig.pass_ms(11);
    rig.poll(3, 3);
    assert_eq!(rig.woken, [2, 2], "whoever did not is");
    assert_eq!(
        rig.poll(2, 2),
        Reply::Granted(Grant {
            fence: counted(2),
            already_owned: false,
            score: Some(WALL),
            slots: Vec::new(),
            waiting_flag: false,
        })
    );
    assert_eq!(rig.view().waiters, Some(3), "a grant keeps the position");
    rig.run(&Command::Release(Release {
        requeue: Some(QueuePosition::leaving(place("a", 2).waiter)),
        ..release(2)
    }));
    assert_eq!(rig.view().waiters, Some(2));
    assert_eq!(rig.woken, [2, 2, 3]);
    assert!(matches!(rig.poll(3, 3), Reply::Granted(_)));
}

#[test]
fn a_call_passes_a_key_only_where_it_may_have_been_left_behind() {
    let call = |in_any_case| Command::NotifyNext {
        keys: keys(),
        even_if_locked: in_any_case,
    };
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.run(&call(false));
    assert!(rig.woken.is_empty(), "{:?}", rig.woken);
    rig.run(&call(true));
    assert_eq!(rig.woken, [2]);
    rig.release(1);
    rig.run(&call(false));
    assert_eq!(rig.woken, [2, 2, 2], "by the release, and by the call");
}

/// A look at the first eight tells a poll all that it needs, and nothing of who stands behind them.
#[test]
fn a_long_queue_keeps_its_order() {
    let mut rig = Rig::new();
    rig.acquire(1);
    for _ in 0..2 {
        for waiter in 0..12 {
            let place = u64::from(waiter);
            assert_eq!(
                standing(rig.poll(2 + waiter, 2 + place)),
                (RefusalKind::Held, Some(place), WALL + place)
            );
        }
    }
    assert_eq!(rig.view().waiters, Some(12));
}

#[test]
fn who_does_not_queue_waits_for_those_who_do_unless_told_otherwise() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.release(1);
    rig.woken.clear();
    assert_eq!(rig.acquire(3), refused(RefusalKind::Queued));
    assert_eq!(rig.woken, [2]);
    let pushy = Claim {
        respects_queue: false,
        ..claim(3)
    };
    assert_eq!(rig.run(&Command::Acquire(pushy)), granted(2));
}

#[test]
fn a_waiter_lives_as_long_as_its_beat() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.release(1);
    rig.pass_ms(100);
    assert_eq!(
        rig.acquire(3),
        refused(RefusalKind::Queued),
        "alive at the last moment"
    );
    rig.pass_micros(1);
    assert_eq!(rig.acquire(3), granted(2));
    assert_eq!(rig.view().waiters, Some(0));
}

#[test]
fn the_dead_lose_their_place_to_the_next() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.pass_ms(60);
    rig.poll(3, 3);
    rig.pass_ms(60);
    assert_eq!(standing(rig.poll(3, 3)).1, Some(0));
    assert_eq!(rig.view().waiters, Some(1));
    assert_eq!(standing(rig.poll(2, 2)).1, Some(1), "back at the end");
}

#[test]
fn the_queue_goes_a_second_after_the_last_beat() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    assert_eq!(rig.view().waiters, Some(1));
    rig.pass_micros(1_099_999);
    assert_eq!(rig.view().waiters, Some(1));
    rig.pass_micros(1);
    assert_eq!(rig.view().waiters, Some(0));
}

#[test]
fn waiters_of_a_client_that_listens_no_more_are_dropped() {
    let mut rig = Rig::new();
    rig.acquire(1);
    for waiter in 2..=3 {
        rig.run(&Command::Poll(claim(9), place("gone", waiter)));
    }
    rig.poll(4, 4);
    assert_eq!(rig.view().waiters, Some(3));
    rig.release(1);
    assert_eq!((rig.view().waiters, &*rig.woken), (Some(1), &[4][..]));
    rig.live.clear();
    assert_eq!(
        rig.acquire(5),
        refused(RefusalKind::Queued),
        "this time they counted"
    );
    assert_eq!(rig.view().waiters, Some(0));
    assert_eq!(rig.acquire(5), granted(2));
}

#[test]
fn a_waiter_that_is_dropped_while_it_polls_has_no_place() {
    let mut rig = Rig::new();
    rig.live.clear();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.poll(3, 3);
    rig.run(&Command::Release(Release {
        requeue: Some(QueuePosition {
            score: Some(1),
            ..place("a", 4)
        }),
        ..release(1)
    }));
    rig.pass_ms(11);
    assert_eq!(
        standing(rig.poll(3, 3)),
        (RefusalKind::Queued, None, WALL + 1)
    );
}

#[test]
fn leaving_tells_the_next_where_the_lock_is_free() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.poll(3, 3);
    assert_eq!(rig.run(&leave(9)), Reply::Left(false));
    assert!(rig.woken.is_empty(), "the lock is held");
    rig.release(1);
    assert_eq!(rig.run(&leave(2)), Reply::Left(true));
    assert_eq!(rig.woken, [2, 3]);
}

#[test]
fn a_waiter_is_put_back_to_its_place() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.poll(3, 3);
    rig.release(1);
    let Reply::Granted(Grant { score, .. }) = rig.poll(2, 2) else {
        panic!("first and free")
    };
    rig.poll(4, 4);
    rig.woken.clear();
    let put_back = Some(QueuePosition {
        score,
        ..place("a", 2)
    });
    assert_eq!(
        rig.run(&Command::Release(Release {
            requeue: put_back,
            ..release(2)
        })),
        released(ReleaseStatus::Done)
    );
    assert!(rig.woken.is_empty(), "it comes back by itself");
    assert_eq!(standing(rig.poll(3, 3)).1, Some(1));
    assert_eq!(standing(rig.poll(4, 4)).1, Some(2));
    assert!(matches!(rig.poll(2, 2), Reply::Granted(_)));
}

#[test]
fn an_old_score_gives_the_old_place() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(3, 3);
    let early = QueuePosition {
        score: Some(WALL - 5),
        ..place("a", 2)
    };
    assert_eq!(
        standing(rig.run(&Command::Poll(claim(2), early))),
        (RefusalKind::Held, Some(0), WALL - 5)
    );
    let other = QueuePosition {
        score: Some(WALL + 9),
        ..place("a", 2)
    };
    assert_eq!(
        standing(rig.run(&Command::Poll(claim(2), other))).2,
        WALL - 5,
        "where it stands counts more"
    );
}

#[test]
fn without_a_score_nobody_is_put_back() {
    let mut rig = Rig::new();
    rig.acquire(1);
    rig.poll(2, 2);
    rig.run(&Command::Release(Release {
        requeue: Some(place("a", 3)),
        ..release(1)
    }));
    assert_eq!((rig.view().waiters, &*rig.woken), (Some(1), &[2][..]));
}

#[test]
fn a_repeated_poll_finds_its_own_key_and_keeps_the_position() {
    let mut rig = Rig::new();
    rig.poll(1, 1);
    let again = rig.poll(1, 1);
    assert!(
        matches!(
            again,
            Reply::Granted(Grant {
                already_owned: true,
                score: Some(_),
                ..
            })
        ),
        "{again:?}"
    );
    assert_eq!(rig.view().waiters, Some(1));
}

#[test]
fn a_lock_of_another_type_is_waited_for() {
    let mut rig = Rig::new();
    rig.store.set_other_type(rig.now, "t:door", None);
    let poll = Command::Poll(claim(1), place("a", 1));
    assert_eq!(class(rig.try_run(&poll)), FaultClass::ForeignFormat);
    assert_eq!(rig.view().waiters, Some(1));
    rig.store.set_other_type(rig.now, &keys().queue(), None);
    assert_eq!(rig.view().waiters, None);
    assert_eq!(class(rig.try_run(&leave(1))), FaultClass::ForeignFormat);
}

#[test]
fn who_can_be_served_beside_the_first_is_called_past_who_wants_too_much() {
    let mut rig = Rig::new();
    let semaphore = |wanted| Keys::semaphore("t:", "seats", 4, wanted).expect("valid");
    let claim = |owner, keys: Keys| Claim {
        keys,
        ..claim(owner)
    };
    let all = semaphore(4).with_slots(&[0, 1, 2, 3]);
    rig.run(&Command::Acquire(claim(1, all.clone())));
    let poll = |owner: u8, wanted| {
        Command::Poll(claim(owner, semaphore(wanted)), place("a", owner.into()))
    };
    for (owner, wanted) in [(2, 1), (3, 4), (4, 1), (5, 1)] {
        rig.run(&poll(owner, wanted));
    }
    rig.run(&Command::Release(Release {
        keys: all,
        ..release(1)
    }));
    assert_eq!(rig.woken, [2]);
    rig.woken.clear();
    assert!(matches!(rig.run(&poll(2, 1)), Reply::Granted(_)));
    assert_eq!(rig.woken, [4, 5], "three are left");
}

/// The writer won on the other nodes, because this node still has a reader that is gone.
#[test]
fn readers_get_their_turn_after_a_writer_that_this_node_never_granted() {
    use crate::types::{Mode, RwState};
    let keys = Keys::rwlock("t:", "page").expect("valid");
    let shared = |mode, command| Command::RwLock(RwState::initial(mode), Box::new(command));
    let claim = |owner| Claim {
        keys: keys.clone(),
        ..claim(owner)
    };
    let poll =
        |mode, owner: u8| shared(mode, Command::Poll(claim(owner), place("a", owner.into())));
    for (wake, has_turn) in [(Wake::IfFree, false), (Wake::ReadersTurn, true)] {
        let mut rig = Rig::new();
        rig.run(&shared(Mode::Read, Command::Acquire(claim(1))));
        rig.run(&poll(Mode::Write, 2));
        assert_eq!(
            standing(rig.run(&poll(Mode::Read, 3))).0,
            RefusalKind::Queued
        );
        let release = Release {
            keys: keys.clone(),
            wake,
            ..release(9)
        };
        rig.run(&shared(Mode::Write, Command::Release(release)));
        let reply = rig.run(&poll(Mode::Read, 3));
        assert_eq!(matches!(reply, Reply::Granted(_)), has_turn, "{reply:?}");
    }
}

#[test]
fn a_writer_becomes_first_when_the_waiter_ahead_dies_while_the_lock_is_held() {
    use crate::types::{Mode, RwState};
    let write = |command| Command::RwLock(RwState::initial(Mode::Write), Box::new(command));
    let claim = |owner| Claim {
        keys: Keys::rwlock("t:", "page").expect("valid"),
        ..claim(owner)
    };
    let poll = |owner: u8| write(Command::Poll(claim(owner), place("a", owner.into())));
    let mut rig = Rig::new();
    rig.run(&write(Command::Acquire(claim(1))));
    rig.run(&poll(2));
    rig.pass_ms(60);
    assert_eq!(standing(rig.run(&poll(3))).1, Some(1));
    rig.pass_ms(60);
    let (why, place, _) = standing(rig.run(&poll(3)));
    assert_eq!((why, place), (RefusalKind::Held, Some(0)));
}
