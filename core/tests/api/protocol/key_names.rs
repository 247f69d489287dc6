//! Tests that every valid name is a separate lock, whose keys never collide with the keys of another lock.

use std::collections::BTreeMap;
use std::time::Duration;

use quorlock::testing::types::{Entropy, Keys, OwnerLabel, OwnerToken, TicketId};
use quorlock::{AcquireOptions, Client, ErrorKind, Fencing};

struct Ones;

impl Entropy for Ones {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(0x11);
    }
}

/// Returns the keys that belong only to this resource, starting with the lock key.
fn keys_of(keys: &Keys) -> Vec<String> {
    let token = OwnerToken::random(&Ones, &OwnerLabel::new("h", 1, "rust", ""));
    let spent = keys.ticket_mark(&TicketId::random(&Ones));
    let own = [keys.lock().to_string(), keys.queue().to_string()];
    let auxiliary = [keys.heartbeats().to_string(), keys.tombstone(&token), spent];
    own.into_iter().chain(auxiliary).collect()
}

/// No two resources share a key, and no valid name equals an auxiliary key of another resource.
#[test]
fn keys_of_different_names_never_collide() {
    for prefix in ["", "app:"] {
        let mut names: Vec<String> = [
            "a", "{a}", "{{a}", "a}", "{a}b", "a{b}", "{a}:x", "{}", "}{",
        ]
        .map(str::to_owned)
        .to_vec();
        // Add names that equal the auxiliary keys of these names, and repeat that once.
        for _ in 0..2 {
            for name in names.clone() {
                let Ok(keys) = Keys::new(prefix, &name) else {
                    continue;
                };
                let auxiliary = keys_of(&keys).into_iter().chain([keys.fence().to_string()]);
                names.extend(auxiliary.map(|key| key.trim_start_matches(prefix).to_owned()));
            }
        }
        names.sort();
        names.dedup();
        let mut owners: BTreeMap<String, String> = BTreeMap::new();
        for name in names {
            match Keys::new(prefix, &name) {
                Ok(keys) => {
                    for key in keys_of(&keys) {
                        let other = owners.insert(key.clone(), name.clone());
                        assert_eq!(other, None, "{key:?} also belongs to {name:?}");
                    }
                }
                Err(error) => {
                    let found = (error.kind(), error.field());
                    assert_eq!(
                        found,
                        (ErrorKind::InvalidArgument, Some("name")),
                        "{name:?}"
                    );
                    assert!(name.starts_with("quorlock:"), "{name:?}: {error}");
                }
            }
        }
    }
}

#[tokio::test]
async fn waiter_for_a_name_in_braces_does_not_block_the_plain_name() {
    let client = || Client::connect(["memory://names-queue"]).expect("valid");
    let (holder, waiting, other) = (client(), client(), client());
    let guard = holder.mutex("{a}").acquire(()).await.expect("free");
    let waiter = tokio::spawn(async move { waiting.mutex("{a}").acquire(()).await });
    while holder.inspect("{a}").await.expect("client is open").nodes[0].waiters != Some(1) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let found = other
        .mutex("a")
        .try_acquire(())
        .await
        .expect("nodes respond");
    assert!(found.is_some(), "\"a\" has no holder and no waiter");
    guard.release().await.expect("held");
    drop(waiter.await.expect("no panic").expect("is served"));
}

#[tokio::test]
async fn names_with_special_characters_are_separate_locks() {
    let long = "x".repeat(1024);
    let names = [
        "a",
        "A",
        " a",
        "a ",
        "a\0",
        "\0",
        "a\n",
        "\r\n$1\r\nx",
        "ü",
        "u\u{308}",
        "🔒",
        "%00",
        "*",
        "{}",
        "{a",
        "a}",
        "{a}",
        "a{b}c{d}",
        ":fence",
        "a:fence",
        "{a}:queue",
        "spent:",
        "'; --",
        &long,
        &long[1..],
    ];
    let (one, two) = (
        Client::connect(["memory://names-shapes"]).expect("valid"),
        Client::connect(["memory://names-shapes"]).expect("valid"),
    );
    let mut held = Vec::new();
    for name in names {
        let options = AcquireOptions::new().wait(Duration::ZERO);
        held.push(one.mutex(name).acquire(options).await.expect(name));
    }
    for name in names {
        let found = two.mutex(name).try_acquire(()).await.expect(name);
        assert!(found.is_none(), "{name:?}");
        let view = two.inspect(name).await.expect(name);
        assert!(view.holder.is_some() && view.resource == name, "{view:?}");
    }
    assert!(held.iter().all(|guard| guard.is_held()));
}

#[test]
fn key_prefix_over_256_bytes_or_prefixed_name_over_1024_bytes_is_rejected() {
    let prefixed = |bytes: usize| {
        Client::builder()
            .key_prefix("p".repeat(bytes))
            .fencing(Fencing::Auto)
            .connect(["memory://names-long"])
    };
    assert!(prefixed(256).is_ok());
    assert_eq!(
        prefixed(257).expect_err("too long").field(),
        Some("key_prefix")
    );
    let client = quorlock::blocking::Client::from(prefixed(256).expect("valid"));
    let name = |bytes: usize| client.mutex("n".repeat(bytes)).acquire(());
    name(768).expect("fits").release().expect("held");
    assert_eq!(name(769).expect_err("too long").field(), Some("name"));
}
