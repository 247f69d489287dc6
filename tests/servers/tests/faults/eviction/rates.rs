//! An eviction never resets a partly used rate.

use std::time::Duration;

use quorlock::blocking;
use quorlock_test_support::{Reply, Server, ServerKind, ServerOptions};

use super::cache::{self, assert_explains, turn_over};
use crate::health::warnings::documented_rule;
use crate::helpers::patient;
use crate::lock_types::rate::{HOUR, granted};

fn rate_keys(server: &Server) -> Vec<String> {
    let keys = server.command(&["KEYS", "*:rate*"]);
    keys.items().iter().filter_map(Reply::text).collect()
}

#[test]
fn evicted_starts_still_count_with_the_documented_permissions() {
    let rule = documented_rule()[3..].join(" ");
    for kind in ServerKind::tested() {
        let config = "maxmemory 100mb\nmaxmemory-policy volatile-lru";
        let options = ServerOptions::new(kind).config(config).user("app", &rule);
        let server = options.start().expect("starts");
        let url = server.url_as("app", "hunter2");
        let client = patient().key_prefix("app:").connect([url]).expect("valid");
        let client = blocking::Client::from(client);
        let rate = client.rate("api", 100, HOUR);
        for (attempts, expected) in [(70, 70), (40, 30), (1, 0)] {
            assert_eq!(granted(&rate, attempts), expected);
            for key in rate_keys(&server) {
                assert_eq!(server.command(&["DEL", &key]).error(), None);
            }
        }
    }
}

#[test]
fn full_allkeys_cache_rejects_a_rate_with_a_long_period() {
    let server = cache::start(ServerKind::Valkey, "allkeys-lru");
    let client = blocking::Client::from(patient().connect([server.url()]).expect("valid"));
    let rate = client.rate("api", 2, HOUR);
    assert_eq!(granted(&rate, 3), 2);
    turn_over(&server);
    for key in rate_keys(&server)
        .iter()
        .map(String::as_str)
        .chain(["quorlock:fence"])
    {
        server.command(&["DEL", key]);
    }
    let error = rate.acquire(Some(Duration::ZERO)).expect_err("evicted");
    assert_explains(&error, "a rate could be exceeded");
}

#[test]
fn grant_that_a_full_allkeys_cache_discards_uses_no_start() {
    let server = cache::start(ServerKind::Valkey, "allkeys-lru");
    turn_over(&server);
    let connect = |url| blocking::Client::from(patient().connect([url]).expect("valid"));
    let client = connect(server.url());
    for _ in 0..3 {
        let error = client.rate("api", 2, HOUR).acquire(Some(Duration::ZERO));
        assert_explains(&error.expect_err("evicted"), "a rate could be exceeded");
    }
    // The inspection follows the last rollback on the same connection.
    assert_eq!(client.inspect_all("api").expect("open").rates, []);
    let tolerant = connect(format!("{}?allow_eviction", server.url()));
    assert_eq!(granted(&tolerant.rate("api", 2, HOUR), 3), 2);
}

#[test]
fn evicted_pause_lasts_until_a_break_with_the_documented_permissions() {
    let rule = documented_rule()[3..].join(" ");
    for kind in ServerKind::tested() {
        let config = "maxmemory 100mb\nmaxmemory-policy volatile-lru";
        let options = ServerOptions::new(kind).config(config).user("app", &rule);
        let server = options.start().expect("starts");
        let url = server.url_as("app", "hunter2");
        let client = patient().key_prefix("app:").connect([url]).expect("valid");
        let client = blocking::Client::from(client);
        let rate = client.rate("api", 2, HOUR);
        assert!(rate.pause(HOUR).expect("open"));
        for key in rate_keys(&server) {
            assert_eq!(server.command(&["DEL", &key]).error(), None);
        }
        assert_eq!(granted(&rate, 3), 0);
        assert!(client.break_lock("api", "test").expect("open").pause_ended);
        assert_eq!(granted(&rate, 3), 2);
    }
}
