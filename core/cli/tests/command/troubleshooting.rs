//! Checks that the troubleshooting pages cover every error code and health warning of the engine.

use std::time::Duration;

use quorlock::option_schema::{ACQUIRE_OPTIONS, CLIENT_OPTIONS};
use quorlock::{ErrorKind, Fault, FaultClass, Loss, TicketState, Warning};
use quorlock_test_support::read_source;

const ERRORS: &str = "docs/troubleshooting/errors.md";
const WARNINGS: &str = "docs/troubleshooting/health-warnings.md";

/// Returns the text under the heading `name`. Panics unless the text has a message, causes and a fix.
fn entry<'a>(page: &'a str, name: &str) -> &'a str {
    let found = page.split_once(&format!("## `{name}`\n"));
    let (_, rest) = found.unwrap_or_else(|| panic!("{name} has no entry"));
    let entry = rest.split("\n#").next().unwrap_or_default();
    for part in ["**Message:** ", "**Likely causes:**", "**Fix:** "] {
        assert!(entry.contains(part), "the entry of {name} lacks {part}");
    }
    entry
}

#[test]
fn every_error_code_has_an_entry() {
    let page = read_source(ERRORS);
    for kind in ErrorKind::ALL {
        let code = kind.code();
        entry(&page, code);
        let start = format!("| [`{code}`]");
        let row = page.lines().find(|line| line.starts_with(&start));
        let cells: Vec<&str> = row.expect(code).split('|').map(str::trim).collect();
        assert_eq!(cells[3], kind.number().to_string(), "{code}");
        assert_eq!(cells[5] == "yes", kind.is_retryable(), "{code}");
    }
}

#[test]
fn every_fault_loss_and_ticket_state_has_a_row() {
    let page = read_source(ERRORS);
    let (_, faults) = page.split_once("## Node faults").expect("the section");
    for (section, names) in [
        (faults, FaultClass::NAMES),
        (entry(&page, "QUORLOCK_LEASE_LOST"), Loss::NAMES),
        (entry(&page, "QUORLOCK_NOT_HELD"), TicketState::NAMES),
    ] {
        for name in names {
            assert!(section.contains(&format!("\n| `{name}` |")), "{name}");
        }
    }
}

#[test]
fn every_field_that_differs_from_its_option_name_is_listed() {
    let page = read_source(ERRORS);
    let (_, section) = page.split_once("## The `field`").expect("the section");
    for option in CLIENT_OPTIONS.iter().chain(ACQUIRE_OPTIONS) {
        let field = option.field;
        let follows_rule = field.strip_suffix("_ms").unwrap_or(field) == option.name;
        assert!(
            follows_rule || section.contains(&format!("`{field}`")),
            "{field}"
        );
    }
}

/// Returns one warning of each kind, with the values that the page uses.
fn example_warnings() -> Vec<Warning> {
    let node = || "redis://127.0.0.1:7001".to_owned();
    let fault = || Fault::refused(FaultClass::Unreachable, "connection refused");
    let ms = Duration::from_millis;
    vec![
        Warning::SameServer(node(), "redis://localhost:7001".to_owned()),
        Warning::NotPrimary(node()),
        Warning::Mode(node(), "sentinel".to_owned()),
        Warning::Evicts(node(), "allkeys-lru".to_owned()),
        Warning::Guarded(node(), ms(8200)),
        Warning::FewRights(node(), true, true),
        Warning::NoChannels(node(), String::new()),
        Warning::Unguarded(node()),
        Warning::RunUnknown(node()),
        Warning::ActiveReplicas(node()),
        Warning::NoPersistence(node()),
        Warning::WeakVote(node()),
        Warning::FewReplicas(node(), 0, 1),
        Warning::Unreachable(node(), fault()),
        Warning::RefusesWrites(node(), fault()),
        Warning::TooSlow(node(), ms(80), ms(50)),
        Warning::EvenNodes(4),
        Warning::NoSpare(1),
        Warning::HostnameUnchecked("rediss://127.0.0.1:7001".to_owned()),
        Warning::LowMemory(node(), 85),
        Warning::SlowFailover(
            node(),
            "down-after-milliseconds".to_owned(),
            ms(30_000),
            ms(51_000),
        ),
        Warning::AddressMismatch(node(), "redis://localhost:7001".to_owned()),
        Warning::WrongClock(node(), 7_200_000),
        Warning::PrefixWhitespace,
        Warning::UnreadableCa("rediss://127.0.0.1:7001".to_owned(), String::new()),
        Warning::SentinelAcl(node()),
        Warning::SentinelBypassed(node(), true),
        Warning::SentinelDown(node(), String::new()),
        Warning::SentinelUnwatched(node(), String::new()),
    ]
}

#[test]
fn every_health_warning_has_an_entry_with_its_message() {
    let page = read_source(WARNINGS);
    let examples = example_warnings();
    for name in Warning::NAMES {
        let quoted = entry(&page, name).split('`').nth(1).expect("a message");
        let example = examples.iter().find(|warning| warning.name() == *name);
        let message = example.expect(name).to_string();
        for part in quoted.split("...") {
            assert!(message.contains(part), "{name}: {message:?} lacks {part:?}");
        }
    }
}
