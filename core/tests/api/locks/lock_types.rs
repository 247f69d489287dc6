//! All locks are one type: its names stay types of their own, with their methods, and `Lock` is any of them.

use std::fmt::Debug;

use quorlock::{AcquireOptions, Lock, Mode, ModeLock, Multi, Mutex, Semaphore, blocking};

/// What a program may implement for each lock by itself.
trait Noun: Clone + Debug + Send + Sync + 'static {
    const NOUN: &str;
}

macro_rules! nouns {
    ($($lock:ty: $noun:literal)*) => { $(
        impl Noun for $lock {
            const NOUN: &str = $noun;
        }
    )* };
}

nouns! {
    Mutex: "Mutex"
    Multi: "Multi"
    Semaphore: "Semaphore"
    ModeLock: "ModeLock"
    blocking::Mutex: "Mutex"
    blocking::Multi: "Multi"
    blocking::Semaphore: "Semaphore"
    blocking::ModeLock: "ModeLock"
}

fn assert_shows_its_noun<L: Noun>(lock: &L) {
    let shown = format!("{lock:?}");
    assert!(shown.contains(L::NOUN), "{shown}");
}

#[test]
fn each_name_is_a_type_of_its_own_with_its_methods() {
    let client = blocking::Client::connect(["memory://kinds"]).expect("a client");
    let mutex = client.mutex("a");
    let multi = client.multi(["a", "b"]);
    let semaphore = client.semaphore("a", 3);
    let reader = client.rwlock("a").read();
    assert_shows_its_noun(&mutex);
    assert_shows_its_noun(&multi);
    assert_shows_its_noun(&semaphore);
    assert_shows_its_noun(&reader);

    assert_eq!(blocking::Mutex::name(&mutex), "a");
    assert_eq!(blocking::Multi::names(&multi), ["a", "b"]);
    assert_eq!(blocking::Semaphore::name(&semaphore), "a");
    assert_eq!(blocking::Semaphore::permits(&semaphore), 3);
    assert_eq!(blocking::ModeLock::mode(&reader), Mode::Read);
    for held in [
        blocking::Mutex::acquire(&mutex, ()),
        blocking::Semaphore::acquire(&semaphore, ()),
        blocking::ModeLock::acquire(&reader, ()),
    ] {
        held.expect("free").release().expect("ours");
    }
    let sum = blocking::Multi::using(&multi, (), |guard| guard.resources().len());
    assert_eq!(sum.expect("free"), 2);
    assert_eq!(
        blocking::Semaphore::inspect(&semaphore)
            .expect("open")
            .quorum,
        1
    );
}

#[tokio::test]
async fn locks_of_every_kind_go_into_one_list() {
    let client = quorlock::Client::connect(["memory://kinds-any"]).expect("a client");
    let locks: [Lock; 4] = [
        client.mutex("a").into_any(),
        client.multi(["b", "c"]).into_any(),
        client.semaphore("a", 2).into_any(),
        client.rwlock("a").write().into_any(),
    ];
    let names: Vec<&str> = locks.iter().map(Lock::name).collect();
    assert_eq!(names, ["a", "b, c", "a", "a"]);
    let mut held = Vec::new();
    for lock in &locks {
        held.push(lock.acquire(()).await.expect("free"));
    }
    assert_eq!(held[1].resources(), ["b", "c"]);
    assert_eq!(held[2].slots().len(), 1);
    assert_eq!(held[3].mode(), Some(Mode::Write));

    let permits = AcquireOptions::new().permits(2);
    let refused = locks[0].acquire(permits).await.expect_err("no permits");
    assert_eq!(refused.field(), Some("permits"));
}
