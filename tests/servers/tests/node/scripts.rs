//! Every command on every kind of server: what the scripts answer and leave behind.

use quorlock::FaultClass;
use quorlock::testing::node::ConnectionState;
use quorlock::testing::protocol::{
    Claim, Command, FenceStatus, Grant, RefusalKind, Release, ReleaseStatus, RenewStatus, Renewal,
    Reply, SpentTicket, Wake,
};
use quorlock::testing::types::{FENCE_COUNTERS, Keys, TicketId, Ttl};
use quorlock_test_support::{Server, ServerKind};

use crate::helpers::{
    Dice, Driven, NodeOptions, acquire, claim, fence, keys, keys_left, place, release, release_of,
    token, waiter,
};

fn granted(reply: Result<Reply, quorlock::Fault>) -> Grant {
    match reply {
        Ok(Reply::Granted(grant)) => grant,
        other => panic!("not granted: {other:?}"),
    }
}

fn counted(reply: Result<Reply, quorlock::Fault>) -> u64 {
    match granted(reply).fence {
        FenceStatus::Raised(token) => token.get(),
        other => panic!("no token: {other:?}"),
    }
}

fn refused(reply: Result<Reply, quorlock::Fault>) -> quorlock::testing::protocol::Refusal {
    match reply {
        Ok(Reply::Refused(refusal)) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

fn fenced(name: &str, token: &quorlock::testing::types::OwnerToken, proposal: u64) -> Command {
    Command::Acquire(Claim {
        proposal: Some(proposal),
        ..claim(name, token)
    })
}

async fn on_every_server(test: impl AsyncFn(&Server, &Driven)) {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let node = Driven::to(&server.url());
        let (_, can) = node.up().await;
        assert!(
            can.scripts && can.time && can.queue && can.wake,
            "{kind:?}: {can:?}"
        );
        test(&server, &node).await;
    }
}

#[tokio::test]
async fn acquire_again_and_release() {
    on_every_server(async |server, node| {
        let (mine, other) = (token(), token());
        assert!(!granted(node.ask(acquire("a", &mine)).await).already_owned);
        assert!(granted(node.ask(acquire("a", &mine)).await).already_owned);
        let refusal = refused(node.ask(acquire("a", &other)).await);
        assert_eq!(refusal.kind, RefusalKind::Held);
        assert!(
            refusal
                .ttl_ms
                .is_some_and(|ms| (50_000..=60_000).contains(&ms)),
            "{refusal:?}"
        );
        assert_eq!(
            node.ask(release("a", &other)).await,
            Ok(Reply::Released(ReleaseStatus::OtherOwner))
        );
        assert_eq!(
            node.ask(release("a", &mine)).await,
            Ok(Reply::Released(ReleaseStatus::Done))
        );
        assert_eq!(
            node.ask(release("a", &mine)).await,
            Ok(Reply::Released(ReleaseStatus::Missing))
        );
        server.command(&["SET", "app:f", "somebody"]);
        assert_eq!(
            refused(node.ask(acquire("f", &mine)).await).kind,
            RefusalKind::Foreign
        );
        server.command(&["DEL", "app:f"]);
        assert_eq!(keys_left(server), 0);
    })
    .await;
}

#[tokio::test]
async fn another_type_is_told_and_left() {
    on_every_server(async |server, node| {
        server.command(&["HSET", "app:h", "a", "1"]);
        let fault = node.ask(acquire("h", &token())).await.expect_err("a hash");
        assert_eq!(fault.class, FaultClass::ForeignFormat, "{fault}");
        let fault = node.ask(release("h", &token())).await.expect_err("a hash");
        assert_eq!(fault.class, FaultClass::ForeignFormat, "{fault}");
        let view = node.ask(Command::Inspect { keys: keys("h") }).await;
        assert!(
            matches!(view, Ok(Reply::Inspected(view)) if view.other_type),
            "{}",
            server.version()
        );
        assert_eq!(
            server.command(&["HGET", "app:h", "a"]).text().as_deref(),
            Some("1")
        );
    })
    .await;
}

#[tokio::test]
async fn fencing_tokens_rise_and_are_bounded_by_the_servers_clock() {
    on_every_server(async |server, node| {
        let mine = token();
        assert_eq!(counted(node.ask(fenced("n", &mine, 1000)).await), 1000);
        let again = counted(node.ask(fenced("n", &mine, 900)).await);
        assert_eq!(again, 1001, "whether it was counted before is not known");
        let raise = |to, past| Command::RaiseFence {
            keys: keys("n"),
            token: mine.clone(),
            to,
            must_increase: past,
        };
        let raised = |number| Ok(Reply::Raised(Some(fence(number))));
        assert_eq!(node.ask(raise(5000, false)).await, raised(5000));
        assert_eq!(node.ask(raise(4000, false)).await, raised(5000));
        assert_eq!(node.ask(raise(4000, true)).await, raised(5001));
        node.ask(release("n", &mine)).await.expect("released");
        for past in [false, true] {
            assert_eq!(node.ask(raise(9000, past)).await, Ok(Reply::Raised(None)));
        }
        assert_eq!(counted(node.ask(fenced("n", &token(), 1)).await), 5002);
        let far = counted(node.ask(fenced("far", &token(), 1 << 52)).await);
        let time = server.command(&["TIME"]);
        let seconds: u64 = time.items()[0]
            .text()
            .expect("text")
            .parse()
            .expect("a number");
        let bound = (seconds + 2) * 1_000_000;
        assert!(far > bound - 60_000_000 && far <= bound, "{far}");
        // A release lifts the counter as well.
        let release = Release {
            fence: Some(fence(far + 7)),
            ..release_of("far", &token())
        };
        node.ask(Command::Release(release)).await.expect("answered");
        let score = server.command(&["ZSCORE", &keys("far").fence(), &counter_of("far")]);
        let score: f64 = score.text().expect("a number").parse().expect("a number");
        assert_eq!(score as u64, far + 7);
        assert_eq!(
            server.command(&["TTL", &keys("far").fence()]).int(),
            Some(-1),
            "counters do not end"
        );
    })
    .await;
}

fn counter_of(name: &str) -> String {
    keys(name).counter(FENCE_COUNTERS).to_string()
}

#[tokio::test]
async fn a_release_that_came_first_buries_its_acquire() {
    on_every_server(async |_, node| {
        let late = token();
        let first = Release {
            tombstone_ms: 60_000,
            ..release_of("b", &late)
        };
        assert_eq!(
            node.ask(Command::Release(first)).await,
            Ok(Reply::Released(ReleaseStatus::Missing))
        );
        assert_eq!(
            refused(node.ask(acquire("b", &late)).await).kind,
            RefusalKind::Tombstoned
        );
        let poll = Command::Poll(claim("b", &late), place(1, None));
        assert_eq!(refused(node.ask(poll).await).kind, RefusalKind::Tombstoned);
        granted(node.ask(Command::Acquire(claim("b", &token()))).await);
    })
    .await;
}

#[tokio::test]
async fn extend_tells_each_lease() {
    on_every_server(async |server, node| {
        let (mine, other) = (token(), token());
        node.ask(acquire("mine", &mine)).await.expect("granted");
        node.ask(acquire("other", &other)).await.expect("granted");
        server.command(&["HSET", "app:hash", "a", "1"]);
        let lease = |name: &str| Renewal {
            keys: keys(name),
            token: mine.clone(),
            ttl: Ttl::from_millis(90_000).expect("in bounds"),
            holder_ttl: Ttl::from_millis(90_000).expect("in bounds"),
            needs_script: false,
            sequence: 1,
            is_exact: false,
            worker_lock: None,
            fence: Some(fence(9)),
            rw_state: None,
        };
        let leases = vec![lease("mine"), lease("gone"), lease("other"), lease("hash")];
        use RenewStatus::{Missing, OtherOwner, Renewed, Restored};
        let extend = |fill_in| Command::Extend {
            leases: leases.clone(),
            restore_for: fill_in,
        };
        let said = node.ask(extend(None)).await;
        assert_eq!(
            said,
            Ok(Reply::Extended(vec![
                Renewed, Missing, OtherOwner, OtherOwner
            ]))
        );
        assert!(server.command(&["PTTL", "app:mine"]).int() > Some(60_000));
        let said = node.ask(extend(Some(TicketId::random(&Dice)))).await;
        assert_eq!(
            said,
            Ok(Reply::Extended(vec![
                Renewed, Restored, OtherOwner, OtherOwner
            ]))
        );
        assert_eq!(
            server
                .command(&["ZSCORE", &keys("mine").fence(), &counter_of("mine")])
                .text()
                .as_deref(),
            Some("9")
        );
    })
    .await;
}

#[tokio::test]
async fn a_renewal_without_counters_gives_each_key_its_own_time() {
    on_every_server(async |server, node| {
        let (mine, other) = (token(), token());
        for (name, owner) in [("long", &mine), ("other", &other), ("longer", &mine)] {
            node.ask(acquire(name, owner)).await.expect("granted");
        }
        let lease = |(name, ttl_ms)| Renewal {
            keys: keys(name),
            token: mine.clone(),
            ttl: Ttl::from_millis(ttl_ms).expect("in bounds"),
            holder_ttl: Ttl::from_millis(ttl_ms).expect("in bounds"),
            needs_script: false,
            sequence: 1,
            is_exact: false,
            worker_lock: None,
            fence: None,
            rw_state: None,
        };
        let asked = [
            ("long", 120_000),
            ("gone", 900_000),
            ("other", 900_000),
            ("longer", 180_000),
        ];
        let (leases, fill_in) = (asked.map(lease).into(), None);
        use RenewStatus::{Missing, OtherOwner, Renewed};
        assert_eq!(
            node.ask(Command::Extend {
                leases,
                restore_for: fill_in
            })
            .await,
            Ok(Reply::Extended(vec![Renewed, Missing, OtherOwner, Renewed]))
        );
        let minutes = |key| Some((server.command(&["PTTL", key]).int()? + 59_999) / 60_000);
        assert_eq!(
            ["app:long", "app:other", "app:longer"].map(minutes),
            [Some(2), Some(1), Some(3)]
        );
    })
    .await;
}

#[tokio::test]
async fn the_queue_goes_in_order_and_wakes() {
    on_every_server(async |server, node| {
        let (holder, first, second) = (token(), token(), token());
        node.ask(acquire("q", &holder)).await.expect("granted");
        let poll = |token, number, score| Command::Poll(claim("q", token), place(number, score));
        let one = refused(node.ask(poll(&first, 1, None)).await);
        assert_eq!((one.kind, one.waiters_ahead), (RefusalKind::Held, Some(0)));
        let two = refused(node.ask(poll(&second, 2, None)).await);
        assert_eq!((two.kind, two.waiters_ahead), (RefusalKind::Held, Some(1)));
        assert!(one.score < two.score, "{one:?} {two:?}");
        node.ask(release("q", &holder)).await.expect("released");
        // The waiter's number has come by the channel: the caller reads it.
        let barging = Command::Acquire(Claim {
            respects_queue: true,
            ..claim("q", &holder)
        });
        assert_eq!(refused(node.ask(barging).await).kind, RefusalKind::Queued);
        let early = refused(node.ask(poll(&second, 2, None)).await);
        assert_eq!(
            (early.kind, early.waiters_ahead),
            (RefusalKind::Queued, Some(1))
        );
        let grant = granted(node.ask(poll(&first, 1, None)).await);
        assert_eq!(grant.score, one.score);
        assert!(granted(node.ask(poll(&first, 1, None)).await).already_owned);
        // A winner without a majority goes back to its place.
        let back = Release {
            requeue: Some(place(1, one.score)),
            ..release_of("q", &first)
        };
        node.ask(Command::Release(back)).await.expect("released");
        let early = refused(node.ask(poll(&second, 2, None)).await);
        assert_eq!(
            (early.kind, early.waiters_ahead),
            (RefusalKind::Queued, Some(1))
        );
        let leave = |number| Command::Leave {
            keys: keys("q"),
            waiter: waiter(number),
        };
        assert_eq!(node.ask(leave(1)).await, Ok(Reply::Left(true)));
        assert_eq!(node.ask(leave(1)).await, Ok(Reply::Left(false)));
        granted(node.ask(poll(&second, 2, None)).await);
        assert_eq!(node.ask(leave(2)).await, Ok(Reply::Left(true)));
        assert_eq!(
            server
                .command(&["EXISTS", "app:quorlock:{app:q}:queue"])
                .int(),
            Some(0)
        );
    })
    .await;
}

#[tokio::test]
async fn adoption_swaps_and_swaps_back() {
    on_every_server(async |_, node| {
        let (old, new, late) = (token(), token(), token());
        let ticket = TicketId::random(&Dice);
        let adopt = |to: &quorlock::testing::types::OwnerToken| Command::Adopt {
            claim: Claim {
                proposal: Some(50),
                ..claim("t", to)
            },
            from: old.clone(),
            ticket: ticket.clone(),
            job: None,
            retention_ms: 60_000,
            takes_free: false,
        };
        assert_eq!(
            refused(node.ask(adopt(&new)).await).kind,
            RefusalKind::Missing
        );
        let first = counted(node.ask(fenced("t", &old, 40)).await);
        let unadopt = |tombstone_ms| Command::Unadopt {
            keys: keys("t"),
            from: old.clone(),
            to: late.clone(),
            ticket: ticket.clone(),
            ticket_ttl: Ttl::from_millis(60_000).ok(),
            tombstone_ms,
        };
        assert_eq!(
            node.ask(unadopt(60_000)).await,
            Ok(Reply::Released(ReleaseStatus::OtherOwner))
        );
        assert_eq!(
            refused(node.ask(adopt(&late)).await).kind,
            RefusalKind::Tombstoned
        );
        assert!(counted(node.ask(adopt(&new)).await) > first);
        assert!(granted(node.ask(adopt(&new)).await).already_owned);
        let refusal = refused(node.ask(adopt(&token())).await);
        assert_eq!(refusal.owner.as_deref(), Some(new.as_bytes()));
        let back = Command::Unadopt {
            keys: keys("t"),
            from: old.clone(),
            to: new.clone(),
            ticket: ticket.clone(),
            ticket_ttl: Ttl::from_millis(60_000).ok(),
            tombstone_ms: 0,
        };
        assert_eq!(
            node.ask(back.clone()).await,
            Ok(Reply::Released(ReleaseStatus::Done))
        );
        assert!(
            granted(node.ask(fenced("t", &old, 1)).await).already_owned,
            "the old owner stands again"
        );
        let done = Release {
            spent: Some(SpentTicket {
                ticket: ticket.clone(),
                from: token(),
                retention_ms: 60_000,
                job: None,
            }),
            ..release_of("t", &old)
        };
        assert_eq!(
            node.ask(Command::Release(done)).await,
            Ok(Reply::Released(ReleaseStatus::Done))
        );
        assert_eq!(
            node.ask(back).await,
            Ok(Reply::Released(ReleaseStatus::Missing))
        );
        assert_eq!(
            refused(node.ask(adopt(&token())).await).kind,
            RefusalKind::Spent
        );
    })
    .await;
}

#[tokio::test]
async fn inspect_and_facts() {
    on_every_server(async |server, node| {
        let view = |reply| match reply {
            Ok(Reply::Inspected(view)) => view,
            other => panic!("no view: {other:?}"),
        };
        let inspect = || Command::Inspect { keys: keys("i") };
        let empty = view(node.ask(inspect()).await);
        assert_eq!(
            (empty.value, empty.ttl_ms, empty.waiters),
            (None, None, Some(0))
        );
        let mine = token();
        node.ask(fenced("i", &mine, 77)).await.expect("granted");
        let poll = Command::Poll(claim("i", &token()), place(1, None));
        node.ask(poll).await.expect("answered");
        let held = view(node.ask(inspect()).await);
        assert_eq!(held.value.as_deref(), Some(mine.as_bytes()));
        assert_eq!((held.counter, held.waiters), (Some(fence(77)), Some(1)));
        let Ok(Reply::Info(facts)) = node.ask(Command::Info).await else {
            panic!("no facts")
        };
        assert_eq!(facts.version.as_deref(), Some(server.version().as_str()));
        assert_eq!(facts.role.as_deref(), Some("master"));
        let info = server
            .command(&["INFO", "server"])
            .text()
            .expect("a string");
        let expected = if info.contains("valkey_version:") {
            "valkey"
        } else {
            "redis"
        };
        assert_eq!(facts.server.as_deref(), Some(expected));
        assert!(
            facts.run_id.is_some() && facts.eviction.is_some(),
            "{facts:?}"
        );
    })
    .await;
}

fn in_plain_commands(server: &Server) -> Driven {
    let options = NodeOptions {
        plain_claims: true,
        ..NodeOptions::default()
    };
    Driven::with(&server.url(), options)
}

#[tokio::test]
async fn claims_go_in_plain_commands() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let node = in_plain_commands(&server);
        let (_, can) = node.up().await;
        assert!(can.plain, "{kind:?}: {can:?}");
        let monitor = server.monitor();
        let (mine, other) = (token(), token());
        let plain = |token| {
            Command::Release(Release {
                wake: Wake::Skip,
                ..release_of("p", token)
            })
        };
        let heeding = Command::Acquire(Claim {
            respects_queue: true,
            ..claim("p", &mine)
        });
        assert_eq!(counted(node.ask(fenced("p", &mine, 500)).await), 500);
        let again = granted(node.ask(fenced("p", &mine, 400)).await);
        assert!(again.already_owned, "{again:?}");
        assert_eq!(again.fence, FenceStatus::ProposalTooLow);
        let refusal = refused(node.ask(acquire("p", &other)).await);
        assert_eq!(refusal.kind, RefusalKind::Held);
        let released = |word| Ok(Reply::Released(word));
        let said = node.ask(plain(&other)).await;
        assert_eq!(said, released(ReleaseStatus::Missing), "it does not tell");
        let said = node.ask(plain(&mine)).await;
        assert_eq!(said, released(ReleaseStatus::Done));
        granted(node.ask(heeding).await);
        let names: Vec<String> = monitor
            .tcp_commands()
            .iter()
            .map(|seen| seen.name())
            .collect();
        // The oldest does not tell with `SET` who has the key.
        let set = match kind {
            ServerKind::Redis62 => &["SET", "GET"][..],
            _ => &["SET"],
        };
        let delete = match server.compare_delete() {
            Some(name) => [name; 2],
            None => ["EVAL", "EVALSHA"],
        };
        let counted = [set, &["ZADD"]].concat();
        let expected = [&counted, &counted, set, &delete, set, &["EXISTS"]].concat();
        assert_eq!(names, expected, "{kind:?}");
    }
}

#[tokio::test]
async fn plain_commands_report_waiters_and_the_waiting_flag() {
    let server = Server::start(ServerKind::Valkey);
    let node = in_plain_commands(&server);
    node.up().await;
    let (holder, newcomer) = (token(), token());
    let checking = |owner| {
        Command::Acquire(Claim {
            respects_queue: true,
            checks_flag: true,
            ..claim("door", owner)
        })
    };
    assert!(!granted(node.ask(checking(&holder)).await).waiting_flag);
    assert!(!refused(node.ask(checking(&newcomer)).await).has_waiters_ahead());
    let poll = Command::Poll(claim("door", &token()), place(1, None));
    refused(node.ask(poll).await);
    assert!(refused(node.ask(checking(&newcomer)).await).has_waiters_ahead());

    let (keys, ms) = (keys("other"), 60_000);
    node.ask(Command::SetWaitingFlag { keys, ms })
        .await
        .expect("set");
    let flagged = Command::Acquire(Claim {
        checks_flag: true,
        ..claim("other", &newcomer)
    });
    assert!(granted(node.ask(flagged).await).waiting_flag);
}

#[tokio::test]
#[ignore = "long: needs Valkey 9"]
async fn several_keys_go_in_plain_commands_where_the_server_has_them() {
    let server = Server::start(ServerKind::Valkey);
    let node = in_plain_commands(&server);
    let (_, can) = node.up().await;
    assert!(can.msetex, "{can:?}");
    let monitor = server.monitor();
    let (mine, other) = (token(), token());
    let multi = |names: &[&str]| Keys::multi("", names).expect("valid");
    let fenced = |names, token, micros| {
        Command::Acquire(Claim {
            keys: multi(names),
            proposal: Some(micros),
            ..claim("any", token)
        })
    };
    assert_eq!(
        counted(node.ask(fenced(&["a", "b"], &mine, 500)).await),
        500
    );
    let refusal = refused(node.ask(fenced(&["0", "b"], &other, 600)).await);
    // Which it is, the queue tells.
    assert_eq!((refusal.kind, refusal.key_index), (RefusalKind::Held, None));
    let refusal = refused(node.ask(fenced(&["a", "c"], &other, 600)).await);
    assert_eq!(
        (refusal.kind, refusal.key_index),
        (RefusalKind::Held, Some(0))
    );
    assert_eq!(
        server.command(&["EXISTS", "0"]).int(),
        Some(0),
        "all or none"
    );
    let again = granted(node.ask(fenced(&["a", "b"], &mine, 550)).await);
    assert!(
        again.already_owned && again.fence == FenceStatus::ProposalTooLow,
        "{again:?}"
    );
    let plain = Command::Release(Release {
        keys: multi(&["a", "b"]),
        wake: Wake::CheckQueue,
        ..release_of("any", &mine)
    });
    let released = |word| Ok(Reply::Released(word));
    assert_eq!(node.ask(plain.clone()).await, released(ReleaseStatus::Done));
    assert_eq!(node.ask(plain).await, released(ReleaseStatus::Missing));
    let seen = monitor.tcp_commands();
    let scripts = seen.iter().filter(|seen| seen.name().starts_with("EVAL"));
    assert_eq!(scripts.count(), 0);
}

#[tokio::test]
async fn a_claim_in_plain_commands_gives_way_to_the_queue() {
    let server = Server::start(ServerKind::Valkey);
    let node = in_plain_commands(&server);
    node.up().await;
    let (holder, first) = (token(), token());
    granted(node.ask(acquire("q", &holder)).await);
    let poll = Command::Poll(claim("q", &first), place(1, None));
    assert_eq!(refused(node.ask(poll).await).kind, RefusalKind::Held);
    node.ask(release("q", &holder)).await.expect("released");
    let barging = token();
    let heeding = Command::Acquire(Claim {
        respects_queue: true,
        ..claim("q", &barging)
    });
    assert_eq!(refused(node.ask(heeding).await).kind, RefusalKind::Queued);
    // It has the key, and whoever asked gives it back.
    assert_eq!(
        node.ask(release("q", &barging)).await,
        Ok(Reply::Released(ReleaseStatus::Done))
    );
}

#[tokio::test]
async fn a_proposal_far_ahead_goes_to_a_script() {
    let server = Server::start(ServerKind::Valkey);
    let node = in_plain_commands(&server);
    node.up().await;
    let far = counted(node.ask(fenced("far", &token(), 1 << 52)).await);
    let time = server.command(&["TIME"]);
    let seconds = time.items()[0].text().expect("text");
    let seconds: u64 = seconds.parse().expect("a number");
    let limit = (seconds + 2) * 1_000_000;
    assert!(far > limit - 60_000_000 && far <= limit, "{far}");
}

#[tokio::test]
async fn server_clock_does_not_raise_a_proposal() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        let node = in_plain_commands(&server);
        node.up().await;
        let seconds = server.command(&["TIME"]).items()[0].text().expect("text");
        let now = seconds.parse::<u64>().expect("a number") * 1_000_000;
        let slow = |name| Claim {
            proposal: Some(now - 5_000_000),
            ..claim(name, &token())
        };
        for command in [
            Command::Acquire(slow("a")),
            Command::Poll(slow("b"), place(1, None)),
        ] {
            let token = counted(node.ask(command).await);
            assert_eq!(token, now - 5_000_000, "{kind:?}");
        }
    }
}

#[tokio::test]
async fn a_new_connection_ends_what_the_old_one_holds() {
    let server = Server::start(ServerKind::Valkey);
    let node = in_plain_commands(&server);
    let (epoch, _) = node.up().await;
    let ended = || {
        let stats = server.command(&["INFO", "commandstats"]).text();
        let stats = stats.expect("text");
        let line = stats
            .lines()
            .find_map(|line| line.strip_prefix("cmdstat_client|kill:calls="));
        line.and_then(|line| line.split(',').next()?.parse::<u64>().ok())
    };
    assert_eq!(ended(), Some(1), "asked whether it may");
    let ids = server.command(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    let ids = ids.text().expect("a list");
    let id = ids
        .lines()
        .find_map(|line| line.split(' ').next()?.strip_prefix("id="));
    server.command(&["CLIENT", "KILL", "ID", id.expect("the node's connection")]);
    node.link(|link| matches!(link, ConnectionState::Up { epoch: now, .. } if *now > epoch))
        .await;
    assert_eq!(ended(), Some(3), "ours, and the node's");
}
