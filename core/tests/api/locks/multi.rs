//! Tests the multi-resource lock, which acquires several names together.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A worker adopts a ticket to become the holder of the ticket's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, Released, Ticket, blocking};

use crate::quorum::slow_nodes::Servers;

fn client(test: &str, count: usize) -> Client {
    let nodes = (0..count).map(|node| format!("memory://multi-{test}-{node}"));
    Client::connect(nodes.collect::<Vec<_>>()).expect("valid")
}

fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

async fn is_free(client: &Client, name: &str) -> bool {
    let seen = client.inspect(name).await.expect("client is open");
    seen.nodes.iter().all(|node| node.owner.is_none())
}

#[tokio::test]
async fn multi_lock_acquires_all_names_or_none_and_excludes_their_mutexes() {
    for count in [1, 2, 3, 5] {
        let name = format!("all-{count}");
        let (ours, theirs) = (client(&name, count), client(&name, count));
        let both = ours.multi(["b", "a"]).acquire(()).await.expect("free");
        assert_eq!(
            (both.resource(), both.resources()),
            ("a, b", vec!["a", "b"])
        );
        assert!(both.slots().is_empty());
        for held in ["a", "b"] {
            let theirs = theirs.mutex(held).try_acquire(()).await;
            assert!(theirs.expect("nodes respond").is_none(), "{held}");
        }
        let overlapping = theirs.multi(["b", "c"]);
        assert!(
            overlapping
                .try_acquire(())
                .await
                .expect("nodes respond")
                .is_none()
        );
        assert!(
            is_free(&theirs, "c").await,
            "the failed attempt released the free name"
        );
        assert_eq!(both.release().await.expect("held"), Released::Released);
        let next = overlapping.acquire(()).await.expect("free");
        assert!(next.fencing_token() > both.fencing_token());
        let single = theirs.mutex("a").acquire(()).await.expect("free");
        assert!(single.fencing_token() > both.fencing_token());
        drop((next, single));
    }
}

#[tokio::test]
async fn fencing_token_exceeds_the_earlier_tokens_of_every_name() {
    let client = client("token", 5);
    for names in [["a", "b"], ["b", "c"], ["c", "a"]] {
        let mut largest = None;
        for name in names {
            let single = client.mutex(name).acquire(()).await.expect("free");
            largest = largest.max(single.fencing_token());
            single.release().await.expect("held");
        }
        let both = client.multi(names).acquire(()).await.expect("free");
        assert!(both.fencing_token() > largest);
        let token = both.fencing_token();
        both.release().await.expect("held");
        for name in names {
            let single = client.mutex(name).acquire(()).await.expect("free");
            assert!(single.fencing_token() > token, "{name}");
            single.release().await.expect("held");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_holds_no_name_until_all_are_free() {
    let servers = Servers::start();
    let (ours, theirs) = (servers.healthy_client(), servers.healthy_client());
    let b = ours.mutex("b").acquire(()).await.expect("free");
    let waiting =
        tokio::spawn(async move { theirs.multi(["a", "b", "c"]).acquire(within(10_000)).await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(is_free(&ours, "a").await && is_free(&ours, "c").await);
    // When "b" is released, "c" is held, so the waiter must continue to wait.
    let c = ours.mutex("c").acquire(()).await.expect("free");
    b.release().await.expect("held");
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!waiting.is_finished());
    c.release().await.expect("held");
    let all = waiting.await.expect("no panic").expect("in time");
    assert_eq!(all.resources(), ["a", "b", "c"]);
}

#[tokio::test]
async fn different_name_orders_do_not_deadlock() {
    let sum = Arc::new(AtomicU32::new(0));
    let sets = [
        ["a", "b"],
        ["b", "a"],
        ["b", "c"],
        ["c", "a"],
        ["a", "c"],
        ["c", "b"],
    ];
    let tasks: Vec<_> = sets
        .into_iter()
        .map(|names| {
            let (client, sum) = (client("orders", 3), Arc::clone(&sum));
            tokio::spawn(async move {
                for _ in 0..10 {
                    let work = async |_: &quorlock::Guard| {
                        // Any two of the sets share a name.
                        let seen = sum.load(Ordering::SeqCst);
                        tokio::task::yield_now().await;
                        sum.store(seen + 1, Ordering::SeqCst);
                    };
                    let done = client.multi(names).using(within(30_000), work).await;
                    done.expect("in time");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic");
    }
    assert_eq!(sum.load(Ordering::SeqCst), 60);
    let client = client("orders", 3);
    for name in ["a", "b", "c"] {
        let seen = client.inspect(name).await.expect("client is open");
        assert!(
            seen.nodes.iter().all(|node| node.waiters == Some(0)),
            "{seen:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_and_extension_keep_every_name() {
    let servers = Servers::start();
    let (ours, theirs) = (servers.healthy_client(), servers.healthy_client());
    let options = AcquireOptions::new().ttl(Duration::from_millis(900));
    let both = ours.multi(["a", "b"]).acquire(options).await.expect("free");
    tokio::time::sleep(Duration::from_millis(2_700)).await;
    both.extend().await.expect("held");
    assert!(both.is_held());
    for name in ["a", "b"] {
        let theirs = theirs.mutex(name).try_acquire(()).await;
        assert!(theirs.expect("nodes respond").is_none(), "{name}");
    }
}

#[tokio::test]
async fn adopting_a_ticket_transfers_the_locks_of_all_its_names() {
    let (ours, theirs) = (client("ticket", 3), client("ticket", 3));
    let both = ours.multi(["x,y", "ü"]).acquire(()).await.expect("free");
    let text = both.detach().await.expect("held").encode();
    assert!(text.starts_with("qlt2:"), "{text}");
    let ticket = Ticket::decode(&text).expect("a valid ticket");
    let adopted = theirs.adopt(&ticket).await.expect("unused");
    assert_eq!(adopted.resources(), ["x,y", "ü"]);
    assert!(adopted.fencing_token() > ticket.fencing_token());
    let error = ours.adopt(&ticket).await.expect_err("in use");
    assert_eq!(error.kind(), ErrorKind::NotHeld);
    adopted.complete().await.expect("held");
    assert!(is_free(&ours, "x,y").await && is_free(&ours, "ü").await);
    let error = ours.adopt(&ticket).await.expect_err("spent");
    assert!(
        error.message().contains("cannot be adopted again"),
        "{error}"
    );
}

#[tokio::test]
async fn timed_out_call_leaves_no_key_and_no_waiter() {
    let (ours, theirs) = (client("given-up", 3), client("given-up", 3));
    let held = ours.mutex("b").acquire(()).await.expect("free");
    let error = theirs.multi(["a", "b"]).acquire(within(150)).await;
    assert_eq!(error.expect_err("held").kind(), ErrorKind::Timeout);
    for name in ["a", "b"] {
        let seen = ours.inspect(name).await.expect("client is open");
        assert!(
            seen.nodes.iter().all(|node| node.waiters == Some(0)),
            "{seen:?}"
        );
    }
    assert!(is_free(&ours, "a").await);
    held.release().await.expect("held");
    let both = ours.multi(["a", "b"]).acquire(()).await.expect("free");
    drop(both);
}

#[test]
fn invalid_arguments_are_rejected_before_any_io() {
    let client = blocking::Client::connect(["memory://multi-wrong"]).expect("valid");
    let many: Vec<String> = (0..65).map(|number| number.to_string()).collect();
    let none: [&str; 0] = [];
    let invalid = [client.multi(none), client.multi(many)];
    for multi in invalid {
        let error = multi.acquire(()).expect_err("invalid");
        let found = (error.kind(), error.field());
        assert_eq!(found, (ErrorKind::InvalidArgument, Some("names")));
    }
    let error = client.multi(["a", ""]).acquire(()).expect_err("invalid");
    assert_eq!(error.field(), Some("names[1]"));
    for options in [
        AcquireOptions::new().permits(1),
        AcquireOptions::new().permits(0),
    ] {
        let error = client
            .multi(["a", "b"])
            .acquire(options.clone())
            .expect_err("permits apply only to semaphores");
        assert_eq!(error.field(), Some("permits"));
        let error = client
            .mutex("a")
            .acquire(options)
            .expect_err("permits apply only to semaphores");
        assert_eq!(error.field(), Some("permits"));
    }
    let one = client.multi(["a"]).acquire(()).expect("free");
    assert_eq!(one.resources(), ["a"]);
    assert!(
        client
            .mutex("a")
            .try_acquire(())
            .expect("nodes respond")
            .is_none()
    );
}
