//! Tests `Client::locks`, which lists locks with their holders and waiters.
//!
//! A ticket is a string in a job's message that passes a held lock from the publisher to a worker.
//! A broken lock is a lock that an operator has revoked with `break_lock`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorlock::{AcquireOptions, Client, HolderState, ListOptions, ListedLock};
use tokio::time::{sleep, timeout};

use crate::acquire::break_lock::{
    KINDS, MINUTE, break_options, client, client_of, renew_until_lost, try_acquire,
};

async fn list(client: &Client, prefix: &str) -> Vec<ListedLock> {
    let listing = client.locks(prefix, ListOptions::new()).await;
    listing.expect("nodes respond").locks
}

fn names(locks: &[ListedLock]) -> Vec<&str> {
    let mut names = Vec::from_iter(locks.iter().map(|lock| lock.resource.as_str()));
    names.sort_unstable();
    names
}

#[tokio::test]
async fn listing_shows_every_lock_type_with_its_holder_but_not_the_secret_owner_token() {
    let (holder, operator) = (client("kinds", "worker"), client("kinds", "alice"));
    let mut guards = Vec::new();
    for kind in KINDS {
        guards.push(try_acquire(&holder, kind).await.expect(kind));
    }
    let mut locks = list(&operator, "").await;
    locks.sort_by(|a, b| a.resource.cmp(&b.resource));
    let kinds = Vec::from_iter(
        locks
            .iter()
            .map(|lock| (lock.resource.as_str(), lock.kind.name())),
    );
    let expected = [
        ("multi", "multi"),
        ("mutex", "mutex"),
        ("permit", "semaphore"),
        ("read", "rwlock"),
        ("second", "multi"),
        ("upgradeable", "rwlock"),
        ("write", "rwlock"),
    ];
    assert_eq!(kinds, expected);
    for lock in &locks {
        let [holder] = &lock.holders[..] else {
            panic!("{lock:?}");
        };
        assert_eq!(
            (holder.label.as_str(), holder.state),
            ("worker", HolderState::Held)
        );
        assert_eq!(holder.pid, Some(std::process::id().into()));
        assert_eq!(holder.slot.is_some(), lock.resource == "permit");
        let mode = holder.mode.map(|mode| mode.name());
        assert_eq!(mode.is_some(), lock.kind.name() == "rwlock");
        assert!(mode.is_none_or(|mode| mode == lock.resource), "{lock:?}");
        assert!(
            holder.held_for.is_some_and(|time| time < MINUTE),
            "{lock:?}"
        );
        assert!(
            holder.remaining.is_some_and(|time| time > MINUTE),
            "{lock:?}"
        );
    }
    let shown = format!("{locks:?}");
    for guard in guards {
        assert!(!shown.contains(&guard.value()[3..43]));
        guard.release().await.expect("held");
    }
    assert_eq!(names(&list(&holder, "").await), [""; 0]);
}

#[tokio::test]
async fn prefix_is_not_a_glob_and_the_held_over_option_omits_recent_locks() {
    let client = client("prefix", "worker");
    let all = ["a*", "a?[b]\\", "ab", "b", "{a}:c"];
    let mut guards = Vec::new();
    for name in all {
        guards.push(client.mutex(name).acquire(()).await.expect("free"));
        guards.push(
            client
                .semaphore(format!("s:{name}"), 2)
                .acquire(())
                .await
                .expect("free"),
        );
    }
    assert_eq!(names(&list(&client, "a").await), all[..3]);
    assert_eq!(names(&list(&client, "a*").await), ["a*"]);
    assert_eq!(names(&list(&client, "a?[b]\\").await), [all[1]]);
    assert_eq!(names(&list(&client, "s:{").await), ["s:{a}:c"]);
    assert_eq!(list(&client, "s:").await.len(), all.len());

    let has_progressed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_progressed);
    let options = ListOptions::new().held_over(MINUTE * 10);
    let options = options.on_progress(move |_| flag.store(true, Ordering::Relaxed));
    assert!(
        client
            .locks("", options)
            .await
            .expect("nodes respond")
            .locks
            .is_empty()
    );
    assert!(has_progressed.load(Ordering::Relaxed));
}

#[tokio::test]
async fn listing_is_sorted_by_number_of_waiters_in_descending_order() {
    let holder = client("waiters", "worker");
    let (mut guards, mut waiters) = (Vec::new(), Vec::new());
    for (name, count) in [("a", 0), ("b", 2), ("c", 1)] {
        guards.push(holder.mutex(name).acquire(()).await.expect("free"));
        for _ in 0..count {
            let waiter = client("waiters", "waiter");
            let waiting = waiter
                .mutex(name)
                .start_acquire(AcquireOptions::new().wait(MINUTE * 2));
            waiters.push((waiter, waiting));
        }
    }
    let queued = async {
        loop {
            let locks = list(&holder, "").await;
            if locks.iter().map(|lock| lock.waiters).eq([2, 1, 0]) {
                return locks;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    let locks = timeout(MINUTE, queued).await.expect("all waiters queue");
    let waits = locks
        .iter()
        .map(|lock| (lock.resource.as_str(), lock.longest_wait.is_some()));
    assert_eq!(
        Vec::from_iter(waits),
        [("b", true), ("c", true), ("a", false)]
    );
}

#[tokio::test]
async fn listing_shows_holder_state_ticket_broken_or_unconfirmed_if_only_on_a_minority() {
    let (holder, operator) = (client("states", "worker"), client("states", "alice"));
    let publisher = holder.mutex("ticket").acquire(()).await.expect("free");
    let ticket = publisher.detach().await.expect("held");
    let broken = holder.mutex("broken").acquire(()).await.expect("free");
    let _breaking = operator.start_break_lock("broken", break_options("it hangs"));
    renew_until_lost(&broken).await;
    let one_node = client_of("states", "stray", &[0]);
    let _stray = one_node.mutex("minority").acquire(()).await.expect("free");

    let only = async |name| list(&operator, name).await.remove(0);
    let lock = only("ticket").await;
    assert_eq!(
        (lock.holders[0].state, lock.nodes_disagree),
        (HolderState::Ticket, false)
    );
    assert!(!format!("{lock:?}").contains(ticket.id()));
    let lock = only("minority").await;
    assert_eq!(
        (lock.holders[0].state, lock.nodes_disagree),
        (HolderState::Unconfirmed, true)
    );
    let shown = only("broken").await.holders.remove(0);
    assert_eq!(
        (shown.state, shown.label.as_str()),
        (HolderState::Broken, "alice")
    );
    assert_eq!(shown.reason.as_deref(), Some("it hangs"));

    let _worker = operator.adopt(&ticket).await.expect("unused");
    assert_eq!(only("ticket").await.holders[0].state, HolderState::Held);
}
