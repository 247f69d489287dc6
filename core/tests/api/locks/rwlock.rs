//! Tests the read/write lock: compatible modes, waiting order, upgrades, tickets and expiry.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, ErrorKind, FencingToken, Guard, Mode, Released, Ticket};
use tokio::time::{sleep, timeout};

use crate::quorum::slow_nodes::Servers;

fn client(name: &str, nodes: usize) -> Client {
    let nodes = (0..nodes).map(|node| format!("memory://rw-{name}-{node}"));
    Client::connect(nodes).expect("valid")
}

fn waiting(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

fn token(guard: &Guard) -> FencingToken {
    guard.fencing_token().expect("a token")
}

#[tokio::test]
async fn reader_is_compatible_only_with_readers_and_an_upgradeable_holder() {
    use Mode::{Read, Upgradeable, Write};
    let (one, other) = (client("together", 3), client("together", 3));
    for first in [Read, Upgradeable, Write] {
        for second in [Read, Upgradeable, Write] {
            let name = format!("{first:?}-{second:?}");
            let guard = one.rwlock(&name).in_mode(first).acquire(()).await;
            let guard = guard.expect("free");
            assert_eq!(guard.mode(), Some(first));
            let concurrent = other.rwlock(&name).in_mode(second).try_acquire(()).await;
            let concurrent = concurrent.expect("nodes respond");
            let is_compatible = matches!(
                (first, second),
                (Read, Read | Upgradeable) | (Upgradeable, Read)
            );
            assert_eq!(concurrent.is_some(), is_compatible, "{name}");
            if let Some(concurrent) = &concurrent {
                assert!(concurrent.is_held() && guard.is_held());
            }
            drop(concurrent);
            assert_eq!(guard.release().await.expect("held"), Released::Released);
            let alone = other.rwlock(&name).write().acquire(waiting(5000)).await;
            drop(alone.expect("free"));
        }
    }
}

#[tokio::test]
async fn mutex_with_the_same_name_is_a_separate_lock() {
    let client = client("mutex", 3);
    let _mutex = client.mutex("a").acquire(()).await.expect("free");
    let write = client.rwlock("a").write().try_acquire(()).await;
    let write = write.expect("nodes respond").expect("free");
    assert_eq!(write.resource(), "a");
    assert!(
        client
            .mutex("b")
            .acquire(())
            .await
            .expect("free")
            .mode()
            .is_none()
    );
}

#[tokio::test]
async fn fencing_token_increases_with_each_acquire_and_upgrade_in_every_mode() {
    let (one, other) = (client("tokens", 3), client("tokens", 3));
    let mut last = FencingToken::new(1).expect("in range");
    for round in 0..30 {
        let mode = [Mode::Read, Mode::Upgradeable, Mode::Write][round % 3];
        let client = if round % 2 == 0 { &one } else { &other };
        let guard = client.rwlock("a").in_mode(mode).acquire(()).await;
        let guard = guard.expect("free");
        assert!(token(&guard) > last, "{mode:?}");
        last = token(&guard);
        if mode == Mode::Upgradeable {
            guard.upgrade(()).await.expect("no readers");
            assert!(token(&guard) > last);
            last = token(&guard);
        }
        guard.release().await.expect("held");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_writer_blocks_new_readers_and_is_served_first() {
    let servers = Servers::start();
    let (reading, writing) = (servers.healthy_client(), servers.healthy_client());
    let inside = reading.rwlock("a").read().acquire(()).await.expect("free");
    let writer = writing.rwlock("a").write();
    let writer = tokio::spawn(async move { writer.acquire(waiting(10_000)).await });
    let read = reading.rwlock("a").read();
    // New readers succeed until the writer has registered its intent to write.
    loop {
        match read.try_acquire(()).await.expect("nodes respond") {
            Some(guard) => drop(guard),
            None => break,
        }
        sleep(Duration::from_millis(1)).await;
    }
    let late = tokio::spawn(async move { read.acquire(waiting(10_000)).await });
    sleep(Duration::from_millis(100)).await;
    assert!(!writer.is_finished() && !late.is_finished());
    inside.release().await.expect("held");
    let writer = writer.await.expect("no panic").expect("is served");
    assert!(!late.is_finished());
    writer.release().await.expect("held");
    drop(late.await.expect("no panic").expect("is served"));
}

#[tokio::test(start_paused = true)]
async fn waiting_readers_are_served_before_the_next_writer() {
    let servers = Servers::start();
    let clients: Vec<Client> = (0..6).map(|_| servers.healthy_client()).collect();
    let first = clients[0]
        .rwlock("a")
        .write()
        .acquire(())
        .await
        .expect("free");
    let write = clients[1].rwlock("a").write();
    let second = tokio::spawn(async move { write.acquire(waiting(20_000)).await });
    sleep(Duration::from_millis(150)).await;
    let readers = clients[2..].iter().map(|client| {
        let read = client.rwlock("a").read();
        tokio::spawn(async move { read.acquire(waiting(20_000)).await })
    });
    let readers: Vec<_> = readers.collect();
    sleep(Duration::from_millis(150)).await;
    first.release().await.expect("held");
    let mut held = Vec::new();
    for reader in readers {
        held.push(reader.await.expect("no panic").expect("is served"));
        assert!(!second.is_finished(), "the writer came later");
    }
    drop(held);
    let second = second.await.expect("no panic").expect("is served");
    assert!(second.is_held());
}

#[tokio::test(start_paused = true)]
async fn writer_that_times_out_or_is_cancelled_stops_blocking_readers() {
    let servers = Servers::start();
    let (reading, writing) = (servers.healthy_client(), servers.healthy_client());
    let _inside = reading.rwlock("a").read().acquire(()).await.expect("free");
    let error = writing.rwlock("a").write().acquire(waiting(300)).await;
    assert_eq!(
        error.expect_err("a reader holds the lock").kind(),
        ErrorKind::Timeout
    );
    // This wait is much shorter than the TTL of the writer's intent.
    let soon = reading.rwlock("a").read().acquire(waiting(450)).await;
    drop(soon.expect("no writer is waiting"));
    let acquiring = writing.rwlock("a").write();
    let cancelled = timeout(Duration::from_millis(300), acquiring.acquire(())).await;
    assert!(cancelled.is_err());
    let soon = reading.rwlock("a").read().acquire(waiting(450)).await;
    drop(soon.expect("no writer is waiting"));
}

#[tokio::test(start_paused = true)]
async fn upgrade_waits_for_readers_and_then_excludes_them() {
    let servers = Servers::start();
    let (one, other) = (servers.healthy_client(), servers.healthy_client());
    let guard = one
        .rwlock("a")
        .upgradeable()
        .acquire(())
        .await
        .expect("free");
    let reader = other
        .rwlock("a")
        .read()
        .acquire(())
        .await
        .expect("compatible");
    let error = guard
        .upgrade(waiting(0))
        .await
        .expect_err("a reader holds the lock");
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert_eq!(
        (guard.mode(), guard.is_held()),
        (Some(Mode::Upgradeable), true)
    );
    let before = token(&guard);
    let error = guard
        .upgrade(waiting(250))
        .await
        .expect_err("a reader holds the lock");
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert_eq!(error.operation(), Some("upgrade"));
    let again = other.rwlock("a").read().acquire(waiting(2000)).await;
    drop(again.expect("a failed upgrade does not block readers"));
    let leaving = async {
        sleep(Duration::from_millis(250)).await;
        reader.release().await.expect("held");
    };
    let (upgraded, ()) = tokio::join!(guard.upgrade(waiting(10_000)), leaving);
    upgraded.expect("the reader has left");
    assert_eq!(guard.mode(), Some(Mode::Write));
    assert!(token(&guard) > before && guard.is_held());
    let read = other.rwlock("a").read();
    assert!(read.try_acquire(()).await.expect("nodes respond").is_none());
    guard.upgrade(()).await.expect("already a writer");
    guard.downgrade().await.expect("held");
    assert_eq!(guard.mode(), Some(Mode::Read));
    let concurrent = read
        .acquire(waiting(2000))
        .await
        .expect("readers are compatible");
    guard.extend().await.expect("held as a reader");
    drop(concurrent);
    assert_eq!(guard.release().await.expect("held"), Released::Released);
}

#[tokio::test]
async fn plain_reader_can_upgrade_only_if_it_is_the_only_holder() {
    let (one, other) = (client("try", 3), client("try", 3));
    let guard = one.rwlock("a").read().acquire(()).await.expect("free");
    let reader = other
        .rwlock("a")
        .read()
        .acquire(())
        .await
        .expect("compatible");
    let error = guard
        .upgrade(waiting(5000))
        .await
        .expect_err("a reader holds the lock");
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert!(guard.is_held() && guard.mode() == Some(Mode::Read));
    reader.release().await.expect("held");
    guard.upgrade(()).await.expect("the only holder");
    assert_eq!(guard.mode(), Some(Mode::Write));
    guard.extend().await.expect("held as a writer");
}

#[tokio::test]
async fn invalid_upgrade_downgrade_and_name_are_rejected() {
    let client = client("refused", 1);
    let mutex = client.mutex("a").acquire(()).await.expect("free");
    let error = mutex.upgrade(()).await.expect_err("a mutex");
    assert_eq!(
        (error.kind(), error.field()),
        (ErrorKind::InvalidArgument, Some("guard"))
    );
    let error = mutex.downgrade().await.expect_err("a mutex");
    assert_eq!(error.field(), Some("guard"));
    let guard = client.rwlock("b").write().acquire(()).await.expect("free");
    let inner = guard.reenter().expect("held");
    assert_eq!(
        guard.downgrade().await.expect_err("two guards").field(),
        Some("guard")
    );
    inner.release().await.expect("held");
    guard.downgrade().await.expect("one guard");
    guard.release().await.expect("held");
    assert_eq!(
        guard.upgrade(()).await.expect_err("released").kind(),
        ErrorKind::NotHeld
    );
    assert_eq!(
        guard.downgrade().await.expect_err("released").kind(),
        ErrorKind::NotHeld
    );
    let error = client
        .rwlock("")
        .read()
        .acquire(())
        .await
        .expect_err("no name");
    assert_eq!(error.field(), Some("name"));
}

#[tokio::test(start_paused = true)]
async fn cancelled_upgrade_keeps_the_upgradeable_lock_and_does_not_block_readers() {
    let servers = Servers::start();
    let (one, other) = (servers.healthy_client(), servers.healthy_client());
    let guard = one
        .rwlock("a")
        .upgradeable()
        .acquire(())
        .await
        .expect("free");
    let _reader = other
        .rwlock("a")
        .read()
        .acquire(())
        .await
        .expect("compatible");
    let cancelled = timeout(Duration::from_millis(250), guard.upgrade(waiting(10_000))).await;
    assert!(cancelled.is_err());
    let concurrent = other.rwlock("a").read().acquire(waiting(2000)).await;
    drop(concurrent.expect("the intent to write was removed"));
    assert_eq!(guard.mode(), Some(Mode::Upgradeable));
    guard.extend().await.expect("still held");
}

#[tokio::test]
async fn ticket_transfers_the_lock_in_every_mode() {
    let (one, other) = (client("tickets", 3), client("tickets", 3));
    for mode in [Mode::Read, Mode::Upgradeable, Mode::Write] {
        let name = mode.name();
        let guard = one
            .rwlock(name)
            .in_mode(mode)
            .acquire(())
            .await
            .expect("free");
        let before = token(&guard);
        let text = guard.detach().await.expect("held").encode();
        assert!(text.contains(&format!(":rwlock:{name}:{name}:")), "{name}");
        let ticket = Ticket::decode(&text).expect("a valid ticket");
        let adopted = other.adopt(&ticket).await.expect("the first adopter");
        assert_eq!(adopted.mode(), Some(mode));
        assert!(adopted.is_adopted() && token(&adopted) > before);
        let again = one.adopt(&ticket).await.expect_err("a redelivery");
        assert_eq!(again.kind(), ErrorKind::NotHeld);
        let writer = one.rwlock(name).write().try_acquire(()).await;
        assert!(writer.expect("nodes respond").is_none());
        if mode == Mode::Upgradeable {
            adopted.upgrade(()).await.expect("no readers");
        }
        adopted.complete().await.expect("held");
        let error = one.adopt(&ticket).await.expect_err("spent");
        assert!(
            error.to_string().contains("cannot be adopted again"),
            "{error}"
        );
        let free = one.rwlock(name).write().try_acquire(()).await;
        drop(free.expect("nodes respond").expect("free"));
    }
}

#[tokio::test(start_paused = true)]
async fn dead_holder_expires_after_its_ttl_in_every_mode() {
    let servers = Servers::start();
    let (dying, living) = (servers.healthy_client(), servers.healthy_client());
    let short = AcquireOptions::new()
        .ttl(Duration::from_millis(150))
        .renew(false);
    for mode in [Mode::Read, Mode::Upgradeable, Mode::Write] {
        let guard = dying.rwlock("a").in_mode(mode).acquire(short.clone()).await;
        let guard = guard.expect("free");
        // Simulate a crash, which does not release the lock.
        std::mem::forget(guard);
        let writer = living.rwlock("a").write().acquire(waiting(5000)).await;
        writer
            .expect("the dead holder has expired")
            .release()
            .await
            .expect("held");
    }
    // Each reader expires separately, even while another reader keeps renewing.
    let living_reader = living.rwlock("a").read().acquire(()).await.expect("free");
    let dead = dying
        .rwlock("a")
        .read()
        .acquire(short)
        .await
        .expect("compatible");
    assert!(dead.remaining() < living_reader.remaining());
    let loss = timeout(Duration::from_secs(5), dead.lost()).await;
    loss.expect("the lease expires in time");
    living_reader.extend().await.expect("still held");
    living_reader.release().await.expect("held");
    let writer = living.rwlock("a").write().acquire(waiting(5000)).await;
    drop(writer.expect("free"));
}

#[tokio::test]
async fn inspect_shows_each_holder_and_its_mode() {
    let (one, other) = (client("inspect", 3), client("inspect", 3));
    let guard = one
        .rwlock("a")
        .upgradeable()
        .acquire(())
        .await
        .expect("free");
    let _reader = other
        .rwlock("a")
        .read()
        .acquire(())
        .await
        .expect("compatible");
    let seen = one.inspect("a").await.expect("the client is open");
    assert!(seen.holder.is_none(), "the mutex with this name is free");
    for node in &seen.nodes {
        let modes: Vec<Mode> = node.sharers.iter().map(|sharer| sharer.mode).collect();
        assert_eq!(modes, [Mode::Upgradeable, Mode::Read]);
        assert_eq!(node.sharers_waiting, Some(0));
        let own = format!("/{}/rust/", std::process::id());
        assert!(
            node.sharers
                .iter()
                .all(|sharer| sharer.owner.contains(&own))
        );
        assert!(
            node.sharers
                .iter()
                .all(|sharer| !sharer.remaining.is_zero())
        );
    }
    guard.release().await.expect("held");
}

#[tokio::test]
#[ignore = "long: slow"]
async fn lock_is_still_renewed_after_each_upgrade_and_downgrade() {
    let client = client("renewal", 3);
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_200));
    let guard = client
        .rwlock("a")
        .upgradeable()
        .acquire(short)
        .await
        .expect("free");
    for _ in 0..2 {
        sleep(Duration::from_millis(1_500)).await;
        guard.upgrade(()).await.expect("no readers");
        sleep(Duration::from_millis(1_500)).await;
        assert!(guard.is_held(), "{:?}", guard.loss());
        guard.downgrade().await.expect("held");
        sleep(Duration::from_millis(1_500)).await;
        assert!(guard.is_held(), "{:?}", guard.loss());
    }
}

#[tokio::test]
async fn writer_never_overlaps_with_another_holder_among_12_concurrent_clients() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    let inside = Arc::new(AtomicI64::new(0));
    let mut tasks = Vec::new();
    for number in 0..12 {
        let (client, inside) = (client("crowd", 5), Arc::clone(&inside));
        tasks.push(tokio::spawn(async move {
            for round in 0..8 {
                let lock = client.rwlock("a");
                if (number + round) % 4 == 0 {
                    let guard = lock
                        .write()
                        .acquire(waiting(30_000))
                        .await
                        .expect("is served");
                    assert_eq!(inside.swap(-1, Ordering::SeqCst), 0);
                    sleep(Duration::from_millis(1)).await;
                    inside.store(0, Ordering::SeqCst);
                    guard.release().await.expect("held");
                } else {
                    let guard = lock
                        .read()
                        .acquire(waiting(30_000))
                        .await
                        .expect("is served");
                    assert!(inside.fetch_add(1, Ordering::SeqCst) >= 0);
                    sleep(Duration::from_millis(1)).await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    guard.release().await.expect("held");
                }
            }
        }));
    }
    for task in tasks {
        task.await.expect("no panic");
    }
}

#[tokio::test(start_paused = true)]
async fn lease_is_renewed_while_its_upgrade_waits() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let short = || AcquireOptions::new().ttl(Duration::from_secs(3));
    let lock = client.rwlock("page");
    let reader = lock.read().acquire(short()).await.expect("free");
    let writer = lock
        .upgradeable()
        .acquire(short())
        .await
        .expect("compatible");
    let leaves = async {
        tokio::time::sleep(Duration::from_millis(3_500)).await;
        reader.release().await.expect("held");
    };
    let (upgraded, ()) = tokio::join!(writer.upgrade(()), leaves);
    upgraded.expect("the reader has left");
    writer.check().expect("still held");
}
