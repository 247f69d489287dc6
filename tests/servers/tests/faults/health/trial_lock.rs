//! `health` runs the commands and scripts of a real lock, and fails if one of them fails.

use quorlock_test_support::{Decision, Rule, Server, ServerKind, Service};

use crate::helpers::{assert_nothing_held, blocking, within};

/// Makes every script fail whose source contains `text`. The handshake's own scripts still work.
fn failing_script(text: &'static str) -> Rule {
    Rule::new(move |command| {
        let source = command.get(1).map(|word| String::from_utf8_lossy(word));
        match source.is_some_and(|source| source.contains(text)) {
            true => Decision::reject("ERR Error running script: value is not a valid float"),
            false => Decision::Pass,
        }
    })
}

#[test]
#[ignore = "long: needs another server version"]
fn health_fails_if_the_acquire_renewal_or_release_script_fails() {
    for (script, text) in [
        ("acquire", "local looked_at"),
        ("extend", "fills_in"),
        ("release", "local gone, taken"),
    ] {
        let server = Server::start(ServerKind::Redis62);
        let service = Service::start(&server, failing_script(text));
        let client = blocking(&[service.url()]);
        // The second report must not fall back to the check without writes.
        for _ in 0..2 {
            let health = client.health().expect("a report");
            assert!(!health.has_quorum(), "{script}: {health:?}");
        }
    }
}

#[test]
fn health_fails_if_the_fencing_counters_are_unusable() {
    for kind in ServerKind::tested() {
        let server = Server::start(kind);
        server.command(&["SET", "quorlock:fence", "not a sorted set"]);
        let client = blocking(&[server.url()]);
        assert!(client.mutex("a").acquire(within(0)).is_err(), "{kind:?}");
        assert!(!client.health().expect("a report").has_quorum(), "{kind:?}");
        server.command(&["DEL", "quorlock:fence"]);
        assert!(client.health().expect("a report").has_quorum(), "{kind:?}");
        assert_nothing_held(&[server]);
    }
}
