//! A client goes on to another list of nodes while its locks are held, over embedded nodes.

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

/// From three nodes to three others: no majority of the last list has a node of the first.
const STEPS: [&[u32]; 6] = [
    &[0, 1, 2, 3],
    &[1, 2, 3],
    &[1, 2, 3, 4],
    &[4, 2, 3],
    &[5, 4, 2, 3],
    &[3, 5, 4],
];

/// Somebody else on the same list finds the lock taken.
async fn is_held_for_others(test: &str, nodes: &[u32], name: &str) -> bool {
    let others = client(test, nodes);
    let tried = others.mutex(name).try_acquire(()).await;
    tried.expect("they answer").is_none()
}

#[tokio::test]
async fn locks_of_every_kind_follow_from_list_to_list() {
    let ours = client("kinds", &[0, 1, 2]);
    let short = AcquireOptions::new().ttl(Duration::from_millis(1_500));
    let mutex = ours.mutex("a").acquire(short.clone()).await.expect("free");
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
        let spare = spare.expect("they answer").expect("one is free");
        assert!(
            others
                .semaphore("d", 2)
                .try_acquire(())
                .await
                .expect("they answer")
                .is_none()
        );
        drop(spare);
        let writer = others.rwlock("e").write().try_acquire(()).await;
        assert!(writer.expect("they answer").is_none(), "{nodes:?}");
        assert!(
            others
                .rwlock("e")
                .read()
                .try_acquire(())
                .await
                .expect("they answer")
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
    let next = next.expect("they answer").expect("free");
    assert!(next.fencing_token() > token, "{next:?}");
}

#[tokio::test]
async fn upgraded_writer_moves_to_each_new_node_list() {
    let ours = client("upgraded", &[0, 1, 2]);
    let guard = ours
        .rwlock("a")
        .upgradeable()
        .acquire(())
        .await
        .expect("free");
    guard.upgrade(()).await.expect("nobody reads");
    for nodes in STEPS {
        ours.change_nodes(list("upgraded", nodes), None)
            .await
            .expect("one step");
        let reader = client("upgraded", nodes)
            .rwlock("a")
            .read()
            .try_acquire(())
            .await;
        assert!(guard.is_held() && reader.expect("they answer").is_none());
    }
}

#[tokio::test]
async fn whoever_waits_goes_on_waiting_and_is_served() {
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
            changed.expect("one step");
        }
        assert!(guard.is_held() && !waiting.is_finished());
        guard.release().await.expect("held");
        let next: Guard = waiting.await.expect("no panic").expect("its turn came");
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
async fn a_job_and_a_ticket_outlive_one_step() {
    let ours = client("marks", &[0, 1, 2]);
    let job = ours.once("job", HOUR);
    let guard = job.begin(()).await.expect("answered").expect("not done");
    let ticket = ours
        .mutex("a")
        .acquire(())
        .await
        .expect("free")
        .detach()
        .await;
    ours.change_nodes(list("marks", &[1, 2]), None)
        .await
        .expect("one step");
    assert_eq!(guard.release().await.expect("held"), Released::Released);
    assert!(job.is_done().await.expect("answered"));
    let adopted = client("marks", &[1, 2]).adopt(&ticket.expect("held")).await;
    assert!(adopted.expect("a majority has its keys").is_adopted());
}

#[tokio::test]
async fn more_than_one_node_at_a_time_is_refused_and_nothing_changes() {
    let ours = client("refused", &[0, 1, 2]);
    let guard = ours.mutex("a").acquire(()).await.expect("free");
    let cases: [&[u32]; 5] = [&[0, 1, 3], &[0], &[0, 1, 2, 3, 4], &[], &[0, 1, 2, 2]];
    for nodes in cases {
        let error = ours.change_nodes(list("refused", nodes), None).await;
        let error = error.expect_err("no step");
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
    // The list that it has, in another order, is none.
    ours.change_nodes(list("refused", &[2, 0, 1]), None)
        .await
        .expect("nothing to do");
    let nodes = ours.health().await.expect("a report").nodes;
    assert!(guard.is_held() && nodes.len() == 3);
    assert!(is_held_for_others("refused", &[0, 1, 2], "a").await);
}

/// With the guard off for two nodes and on for three, a client would trust nodes that others do not.
#[tokio::test]
async fn a_list_that_switches_the_restart_guard_on_is_refused() {
    let two = client("guard", &[0, 1]);
    let error = two
        .change_nodes(list("guard", &[0, 1, 2]), None)
        .await
        .expect_err("auto");
    assert_eq!(error.field(), Some("restart_guard"), "{error}");
    for guard in [RestartGuard::On, RestartGuard::Off] {
        let two = Client::builder()
            .restart_guard(guard)
            .connect(list("guard", &[0, 1]));
        let changed = two
            .expect("valid")
            .change_nodes(list("guard", &[0, 1, 2]), None)
            .await;
        changed.expect("said what it is");
    }
}

#[tokio::test]
async fn a_closed_client_changes_nothing() {
    let ours = client("closed", &[0, 1, 2]);
    assert!(ours.close(Duration::from_secs(5)).await.expect("open"));
    let began = Instant::now();
    let error = ours
        .change_nodes(list("closed", &[0, 1]), None)
        .await
        .expect_err("closed");
    assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    assert!(began.elapsed() < Duration::from_secs(5));
}

/// The thread has read the list, and has asked no node yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_a_thread_that_is_held_up_before_its_attempt() {
    static IS_ARMED: AtomicBool = AtomicBool::new(false);
    static GOES_ON: AtomicBool = AtomicBool::new(false);
    let ours = crate::lease::clocks::client_that(|| {
        if IS_ARMED.swap(false, Ordering::SeqCst) {
            tokio::task::block_in_place(|| {
                while !GOES_ON.load(Ordering::SeqCst) {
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
    GOES_ON.store(true, Ordering::SeqCst);
    assert_eq!(
        early.expect_err("an attempt counts on the old list").kind(),
        ErrorKind::Timeout
    );
    let guard = acquiring.await.expect("free");
    ours.change_nodes(fewer, HOUR).await.expect("it follows");
    assert!(guard.is_held());
}
