//! Tests `Client::change_nodes`, which switches a client to another node list while it holds locks.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorlock::{
    AcquireOptions, Client, ErrorKind, FencingToken, Guard, Mode, Released, RestartGuard,
};

const HOUR: Duration = Duration::from_secs(3600);

fn list(test: &str, nodes: &[u32]) -> Vec<String> {
    let url = |node: &u32| format!("memory://relisting-{test}-{node}");
    nodes.iter().map(url).collect()
}

fn client(test: &str, nodes: &[u32]) -> Client {
    Client::connect(list(test, nodes)).expect("valid")
}

fn within(ms: u64) -> AcquireOptions {
    AcquireOptions::new().wait(Duration::from_millis(ms))
}

/// The steps that replace all three nodes, adding or removing one node at a time.
const STEPS: [&[u32]; 6] = [
    &[0, 1, 2, 3],
    &[1, 2, 3],
    &[1, 2, 3, 4],
    &[4, 2, 3],
    &[5, 4, 2, 3],
    &[3, 5, 4],
];

/// Returns true if another client with the same `nodes` cannot acquire the lock.
async fn is_held_for_others(test: &str, nodes: &[u32], name: &str) -> bool {
    let others = client(test, nodes);
    let tried = others.mutex(name).try_acquire(()).await;
    tried.expect("nodes respond").is_none()
}

#[tokio::test]
async fn every_lock_type_stays_held_while_change_nodes_replaces_all_nodes() {
    let ours = client("kinds", &[0, 1, 2]);

    let mutex = ours.mutex("a").acquire(()).await.expect("free");
    let several = ours.multi(["b", "c"]).acquire(()).await.expect("free");
    let permits = ours.semaphore("d", 2).acquire(()).await.expect("free");
    let reader = ours.rwlock("e").read().acquire(()).await.expect("free");
    let unrenewed = AcquireOptions::new().ttl(HOUR).renew(false);
    let unrenewed = ours.mutex("g").acquire(unrenewed).await.expect("free");
    let token = mutex.fencing_token();
    for nodes in STEPS {
        let until = unrenewed.remaining();
        let changed = ours.change_nodes(list("kinds", nodes), HOUR).await;
        changed.unwrap_or_else(|error| panic!("{nodes:?}: {error}"));
        for guard in [&mutex, &several, &permits, &reader, &unrenewed] {
            assert!(guard.is_held(), "{nodes:?} {guard:?}");
        }
        let later = unrenewed.remaining().saturating_sub(until);
        assert!(later < Duration::from_millis(100), "renewed: {later:?}");
        for name in ["a", "b", "c", "g"] {
            assert!(
                is_held_for_others("kinds", nodes, name).await,
                "{nodes:?} {name}"
            );
        }
        let others = client("kinds", nodes);
        let spare = others.semaphore("d", 2).try_acquire(()).await;
        let spare = spare.expect("nodes respond").expect("one is free");
        assert!(
            others
                .semaphore("d", 2)
                .try_acquire(())
                .await
                .expect("nodes respond")
                .is_none()
        );
        drop(spare);
        let writer = others.rwlock("e").write().try_acquire(()).await;
        assert!(writer.expect("nodes respond").is_none(), "{nodes:?}");
        assert!(
            others
                .rwlock("e")
                .read()
                .try_acquire(())
                .await
                .expect("nodes respond")
                .is_some()
        );
    }
    assert_eq!(
        (mutex.fencing_token(), reader.mode()),
        (token, Some(Mode::Read))
    );
    let last = STEPS[STEPS.len() - 1];
    for guard in [mutex, several, permits, reader, unrenewed] {
        assert_eq!(
            guard.release().await.expect("held"),
            Released::Released,
            "{guard:?}"
        );
    }
    let next = client("kinds", last).mutex("a").try_acquire(()).await;
    let next = next.expect("nodes respond").expect("free");
    assert!(next.fencing_token() > token, "{next:?}");
}

#[tokio::test]
async fn upgraded_write_lock_stays_held_while_change_nodes_replaces_all_nodes() {
    let ours = client("upgraded", &[0, 1, 2]);
    let guard = ours
        .rwlock("a")
        .upgradeable()
        .acquire(())
        .await
        .expect("free");
    guard.upgrade(()).await.expect("no readers");
    for nodes in STEPS {
        ours.change_nodes(list("upgraded", nodes), None)
            .await
            .expect("a valid change");
        let reader = client("upgraded", nodes)
            .rwlock("a")
            .read()
            .try_acquire(())
            .await;
        assert!(guard.is_held() && reader.expect("nodes respond").is_none());
    }
}

#[tokio::test]
async fn waiter_is_served_after_the_node_list_changes() {
    let (holder, waiter) = (client("waits", &[0, 1, 2]), client("waits", &[0, 1, 2]));
    let mut guard = holder.mutex("a").acquire(()).await.expect("free");
    let mut token: Option<FencingToken> = None;
    for nodes in STEPS {
        let waiting = tokio::spawn({
            let lock = waiter.mutex("a");
            async move { lock.acquire(within(20_000)).await }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        for client in [&waiter, &holder] {
            let changed = client.change_nodes(list("waits", nodes), None).await;
            changed.expect("a valid change");
        }
        assert!(guard.is_held() && !waiting.is_finished());
        guard.release().await.expect("held");
        let next: Guard = waiting.await.expect("no panic").expect("is served");
        assert!(next.fencing_token() > token);
        token = next.fencing_token();
        next.release().await.expect("held");
        guard = holder
            .mutex("a")
            .acquire(within(20_000))
            .await
            .expect("free");
    }
}

#[tokio::test]
async fn running_job_and_ticket_survive_the_removal_of_a_node() {
    let ours = client("marks", &[0, 1, 2]);
    let job = ours.once("job", HOUR);
    let guard = job
        .begin(())
        .await
        .expect("nodes respond")
        .expect("not done");
    let ticket = ours
        .mutex("a")
        .acquire(())
        .await
        .expect("free")
        .detach()
        .await;
    ours.change_nodes(list("marks", &[1, 2]), None)
        .await
        .expect("a valid change");
    guard.complete().await.expect("held");
    assert!(job.is_done().await.expect("nodes respond"));
    let adopted = client("marks", &[1, 2]).adopt(&ticket.expect("held")).await;
    assert!(
        adopted
            .expect("a majority has the ticket's keys")
            .is_adopted()
    );
}

#[tokio::test]
async fn change_of_more_than_one_node_is_rejected_without_effect() {
    let ours = client("refused", &[0, 1, 2]);
    let guard = ours.mutex("a").acquire(()).await.expect("free");
    let cases: [&[u32]; 5] = [&[0, 1, 3], &[0], &[0, 1, 2, 3, 4], &[], &[0, 1, 2, 2]];
    for nodes in cases {
        let error = ours.change_nodes(list("refused", nodes), None).await;
        let error = error.expect_err("an invalid change");
        assert_eq!(error.kind(), ErrorKind::Config, "{nodes:?} {error}");
        assert_eq!(error.operation(), Some("change_nodes"));
    }
    let error = ours.change_nodes(list("refused", &[0, 1, 3]), None).await;
    let text = error.expect_err("two nodes").to_string();
    assert!(
        text.contains("First add memory://relisting-refused-3"),
        "{text}"
    );
    let long = Duration::from_secs(8 * 24 * 3600);
    let error = ours
        .change_nodes(list("refused", &[0, 1]), long)
        .await
        .expect_err("too long");
    assert_eq!(error.field(), Some("wait_ms"), "{error}");
    // The same nodes in another order are not a change.
    ours.change_nodes(list("refused", &[2, 0, 1]), None)
        .await
        .expect("nothing to do");
    let nodes = ours.health().await.expect("a report").nodes;
    assert!(guard.is_held() && nodes.len() == 3);
    assert!(is_held_for_others("refused", &[0, 1, 2], "a").await);
}

#[tokio::test]
async fn two_nodes_grow_to_three_with_either_restart_guard_setting() {
    for guard in [RestartGuard::On, RestartGuard::Off] {
        let builder = Client::builder().restart_guard(guard);
        let two = builder.connect(list("guard", &[0, 1])).expect("valid");
        let changed = two.change_nodes(list("guard", &[0, 1, 2]), None).await;
        changed.expect("one node is added");
    }
}

#[tokio::test]
async fn change_nodes_fails_on_a_closed_client() {
    let ours = client("closed", &[0, 1, 2]);
    assert!(
        ours.close(Duration::from_secs(5))
            .await
            .expect("client is open")
    );
    let began = Instant::now();
    let error = ours
        .change_nodes(list("closed", &[0, 1]), None)
        .await
        .expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    assert!(began.elapsed() < Duration::from_secs(5));
}

/// The thread has read the old node list, but has not sent a request yet.
#[tokio::test(flavor = "multi_thread")]
async fn change_nodes_times_out_while_a_paused_acquire_still_uses_the_old_node_list() {
    static IS_ARMED: AtomicBool = AtomicBool::new(false);
    static MAY_CONTINUE: AtomicBool = AtomicBool::new(false);
    let ours = crate::lease::clocks::client_with_hook(|| {
        if IS_ARMED.swap(false, Ordering::SeqCst) {
            tokio::task::block_in_place(|| {
                while !MAY_CONTINUE.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        }
    });
    let _connected = ours.mutex("first").acquire(()).await.expect("free");
    IS_ARMED.store(true, Ordering::SeqCst);
    let acquiring = ours.mutex("a").start_acquire(AcquireOptions::new());
    while IS_ARMED.load(Ordering::SeqCst) {
        tokio::task::yield_now().await;
    }
    let fewer = ["memory://node-0", "memory://node-1"];
    let early = ours.change_nodes(fewer, Duration::from_millis(300)).await;
    MAY_CONTINUE.store(true, Ordering::SeqCst);
    assert_eq!(
        early
            .expect_err("an attempt still uses the old list")
            .kind(),
        ErrorKind::Timeout
    );
    let guard = acquiring.await.expect("free");
    ours.change_nodes(fewer, HOUR)
        .await
        .expect("the lock moves to the new list");
    assert!(guard.is_held());
}
