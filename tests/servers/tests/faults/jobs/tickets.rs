//! A ticket hands a held lock to another process, and at most one process can adopt it.
//!
//! To "adopt" is to take over a held lock with the ticket that its previous holder created.

use std::time::Duration;

use quorlock::{ErrorKind, Released, Ticket, blocking};
use quorlock_server_tests::locks;
use quorlock_test_support::{
    NewConnections, Proxy, Reply, Server, ServerKind, Servers, eventually,
};

use crate::helpers::{
    LONG, assert_nothing_held, blocking, client, expire_locks, five, owner, patient_with_ttl,
    proxies, short_lived, within, worker,
};

const DELETE_IF_MINE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
const EXTEND_IF_MINE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], 1000) end return 0";

/// Runs `script` with `token` on every server, and returns the number of servers on which the token owns the lock.
fn as_owner(servers: &[Server], script: &str, token: &str) -> i64 {
    let done = servers
        .iter()
        .map(|server| server.command(&["EVAL", script, "1", "a", token]));
    done.filter_map(|reply: Reply| reply.int()).sum()
}

fn assert_rejected(result: Result<blocking::Guard, quorlock::Error>, word: &str) {
    let error = result.expect_err("rejected");
    assert_eq!(error.kind(), ErrorKind::NotHeld, "{error}");
    assert!(error.message().contains(word), "{error}");
}

#[test]
fn lock_is_handed_to_another_process_on_every_kind_of_server() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(5, kind);
        let (mut publisher, ours) = (
            worker(&servers.urls(), 10_000, true),
            blocking(&servers.urls()),
        );
        publisher.send_line("acquire a 10000");
        let first: u64 = publisher
            .read_line("acquired", LONG)
            .parse()
            .expect("a token");
        let old = owner(&servers, "a");
        publisher.send_line("detach 10000");
        let ticket = Ticket::decode(&publisher.read_line("ticket", LONG)).expect("not poisoned");
        assert!(
            ours.mutex("a").try_acquire(()).expect("answered").is_none(),
            "the lock stays held during the handoff"
        );
        let adopted = ours.adopt(&ticket).expect("the first adopter");
        assert!(adopted.is_adopted() && adopted.is_held());
        assert!(adopted.fencing_token().map_or(0, |token| token.get()) > first);
        assert_ne!(owner(&servers, "a"), old);
        // The previous owner token no longer works, even in raw commands.
        assert_eq!(as_owner(&servers, EXTEND_IF_MINE, &old), 0);
        assert_eq!(as_owner(&servers, DELETE_IF_MINE, &old), 0);
        assert!(adopted.is_held());
        // Deliver the ticket again, both while the job runs and after it is done.
        assert_rejected(ours.adopt(&ticket), "already adopted this ticket");
        adopted.extend().expect("held");
        adopted.complete().expect("held");
        assert_rejected(ours.adopt(&ticket), "cannot be adopted again");
        assert_nothing_held(&servers);
    }
}

#[tokio::test]
#[ignore = "long: slow"]
async fn four_deliveries_of_a_hundred_tickets_have_one_adopter_each() {
    let servers = five();
    let publisher = patient_with_ttl(Duration::from_secs(4))
        .connect(servers.urls())
        .expect("valid");
    let consumers: Vec<_> = (0..4).map(|_| client(&servers.urls())).collect();
    let mut attempts = 0;
    for number in 0..100 {
        let name = format!("job-{number}");
        let guard = publisher
            .mutex(&name)
            .acquire(within(10_000))
            .await
            .expect("free");
        let ticket = guard.detach().await.expect("held");
        let adoptions = consumers.iter().map(|consumer| {
            let (consumer, ticket) = (consumer.clone(), ticket.clone());
            tokio::spawn(async move { consumer.adopt(&ticket).await })
        });
        let mut adopted = Vec::new();
        for adoption in adoptions.collect::<Vec<_>>() {
            match adoption.await.expect("no panic") {
                Ok(guard) => adopted.push(guard),
                Err(error) => {
                    attempts += error.attempts();
                    let kinds = [ErrorKind::NotHeld, ErrorKind::Contended];
                    assert!(kinds.contains(&error.kind()), "{error}");
                }
            }
        }
        assert_eq!(adopted.len(), 1, "adopters of ticket {number}");
        assert!(adopted[0].is_held() && adopted[0].fencing_token() > guard.fencing_token());
        adopted[0].complete().await.expect("held");
    }
    let left: usize = servers.iter().map(|server| locks(server).len()).sum();
    println!(
        "{:.2} attempts per rejected adopter; {left} keys left to expire",
        f64::from(attempts) / 300.0
    );
    // A rollback restores the publisher's key on a minority, and that key stays until it expires. The key cannot be
    // adopted, because the ticket is spent.
    for server in &servers {
        eventually(Duration::from_secs(10), "the keys expire", || {
            locks(server).is_empty()
        });
    }
}

#[test]
fn ticket_delivered_after_its_ttl_is_rejected_as_expired() {
    let servers = five();
    let client = blocking(&servers.urls());
    let ticket = client
        .mutex("a")
        .acquire(())
        .expect("free")
        .detach()
        .expect("held");
    expire_locks(&servers);
    assert_rejected(client.adopt(&ticket), "has expired");
    // The ticket is also rejected after a new holder has acquired the lock.
    let guard = client.mutex("a").acquire(()).expect("free");
    assert_eq!(
        client.adopt(&ticket).expect_err("expired").kind(),
        ErrorKind::NotHeld
    );
    assert!(guard.is_held());
    guard.release().expect("held");
    assert_nothing_held(&servers);
}

#[test]
fn ticket_stays_valid_after_its_publisher_is_killed() {
    let servers = five();
    let mut publisher = worker(&servers.urls(), 20_000, true);
    publisher.send_line("acquire a 10000");
    publisher.read_line("acquired", LONG);
    publisher.send_line("detach 20000");
    let ticket = Ticket::decode(&publisher.read_line("ticket", LONG)).expect("not poisoned");
    publisher.kill();
    let client = blocking(&servers.urls());
    let adopted = client.adopt(&ticket).expect("good without its publisher");
    adopted.extend().expect("held");
    assert_eq!(adopted.release().expect("held"), Released::Released);
    assert_nothing_held(&servers);
}

#[test]
fn lock_of_a_killed_adopter_is_reacquired_with_a_larger_token() {
    let servers = five();
    let client = blocking(&servers.urls());
    let ticket = client
        .mutex("a")
        .acquire(())
        .expect("free")
        .detach()
        .expect("held");
    let mut adopter = worker(&servers.urls(), 10_000, true);
    adopter.send_line(&format!("adopt {}", ticket.encode()));
    let token: u64 = adopter.read_line("adopted", LONG).parse().expect("a token");
    // The adoption needed only a majority. Wait for all nodes: on a node that missed it, the next adoption would leave
    // a key until its TTL expires.
    owner(&servers, "a");
    adopter.kill();
    // The adopter might only be paused, so no other worker may adopt the ticket before the lease expires.

    let error = client
        .adopt(&ticket)
        .expect_err("the ticket still appears to be in use");
    assert_eq!(error.kind(), ErrorKind::NotHeld, "{error}");
    expire_locks(&servers);
    let guard = client
        .mutex("a")
        .acquire(within(30_000))
        .expect("the key expires");
    assert!(!guard.is_adopted());
    assert!(guard.fencing_token().map_or(0, |token| token.get()) > token);
    guard.release().expect("held");
    assert_nothing_held(&servers);
}

/// The node still has the publisher's key, with the ticket's long TTL. Unless renewal replaces that key, the adopter
/// has one node fewer.
#[test]
fn renewal_transfers_the_key_to_the_adopter_on_a_node_that_missed_the_adopt() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let proxies = proxies(&servers);
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let (publisher, ours) = (blocking(&servers.urls()), short_lived(&urls, 3_600));
    drop(ours.mutex("b").acquire(()).expect("connected"));
    let guard = publisher.mutex("a").acquire(()).expect("free");
    let ticket = guard.detach_for(Duration::from_secs(600)).expect("held");
    proxies[2].on_connect(NewConnections::Reset);
    proxies[2].cut();
    let adopted = ours.adopt(&ticket).expect("a majority");
    proxies[2].pass();
    owner(&servers, "a");
    let left = servers[2].command(&["PTTL", "a"]).int();
    assert!(
        left <= Some(3_600),
        "the key would outlive a crash by {left:?} ms"
    );
    servers[0].kill();
    adopted.extend().expect("two of three nodes have the key");
}
