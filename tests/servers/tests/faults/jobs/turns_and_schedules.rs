//! Tests turns and schedules on real servers. The tests of clusters and of the documented ACL rule also call these
//! checks.
//!
//! A "turn number" records the position of a requeued job among the jobs that wait for the same lock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorlock::testing::types::{Keys, TicketId};
use quorlock::{Error, ErrorKind, ListOptions, RunOutcome, Turn, blocking};
use quorlock_test_support::{Server, ServerKind, eventually};

use crate::helpers::{LONG, blocking, value, within};

fn requeue(lock: &blocking::Semaphore, turn: Option<u64>) -> (u64, Duration) {
    match lock.acquire_in_turn(turn, within(0)).expect("responds") {
        Turn::Later { turn, delay } => (turn, delay),
        acquired => panic!("{acquired:?}"),
    }
}

fn acquire(lock: &blocking::Semaphore, turn: Option<u64>) -> blocking::Guard {
    match lock.acquire_in_turn(turn, ()).expect("responds") {
        Turn::Acquired(guard) => guard,
        later => panic!("{later:?}"),
    }
}

/// Checks that requeued jobs get turn numbers, and that the start and the end of a job reach the stored line.
pub(crate) fn check_turns(client: &blocking::Client, servers: &[Server], prefix: &str) {
    for name in ["customer:7", "{customer:8}:import"] {
        let lock = client.semaphore(name, 1);
        let running = acquire(&lock, None);
        // The client stops waiting for the hint after a short time, which a busy machine can exceed.
        let mut turn = 0;
        eventually(LONG, "a turn number", || {
            turn = requeue(&lock, None).0;
            turn != 0
        });
        running.release().expect("held");
        acquire(&lock, Some(turn)).release().expect("held");
        let key = Keys::semaphore(prefix, name, 1, 1).expect("valid").turns();
        eventually(LONG, "one start and two ends", || {
            let mut lines = servers.iter().filter_map(|server| value(server, &key));
            lines.any(|line| {
                let fields: Vec<u64> = line.split(' ').filter_map(|n| n.parse().ok()).collect();
                matches!(fields[..], [_, started, dropped, 2, ..] if started == dropped + 1)
            })
        });
    }
}

/// Checks that a free lock with a requeued job is listed with its backlog.
pub(crate) fn check_backlog(client: &blocking::Client) {
    for name in ["tenant:7", "{tenant:8}:import"] {
        let lock = client.semaphore(name, 1);
        let running = acquire(&lock, None);
        eventually(LONG, "a turn number", || requeue(&lock, None).0 != 0);
        running.release().expect("held");
        let listing = client.locks(name, ListOptions::new()).expect("responds");
        let is_listed = matches!(&listing.locks[..], [lock] if lock.backlog > 0);
        assert!(is_listed, "{listing:?}");
    }
}

/// Checks that each firing runs once, with and without takeover.
pub(crate) fn check_schedules(client: &blocking::Client) {
    for (name, takeover) in [("report", true), ("{report}:once", false)] {
        let (schedule, now) = (client.schedule(name).takeover(takeover), SystemTime::now());
        for due in [now, now + Duration::from_secs(1)] {
            let run = || schedule.run(Some(due), (), |_, _| Ok::<(), Error>(()));
            assert_eq!(run().expect("responds"), Some(()));
            assert_eq!(run().expect("responds"), None);
        }
    }
}

/// Runs the firing `due`, and returns true if it ran here.
fn fire(schedule: &blocking::Schedule, due: SystemTime, fails: bool) -> bool {
    let firing = schedule.firing(Some(due)).expect("valid");
    let Some(guard) = firing.begin(()).expect("responds") else {
        return false;
    };
    if fails {
        guard.mark_failed();
    }
    guard.complete().expect("held");
    true
}

/// Checks that an abandoned firing is resumed, and that its failure and its retry are recorded.
pub(crate) fn check_run_history(client: &blocking::Client) {
    for name in ["backup", "{backup}:eu"] {
        let (schedule, due) = (client.schedule(name).retry_failed(true), SystemTime::now());
        let outcome = || Some(schedule.last_run().expect("responds")?.outcome);
        assert_eq!(outcome(), None);
        let begun = schedule.firing(Some(due)).expect("valid").begin(());
        begun.expect("responds").expect("not done").abandon();
        assert_eq!(schedule.unfinished(()).expect("responds").len(), 1);
        assert!(fire(&schedule, due, true));
        assert_eq!(outcome(), Some(RunOutcome::Failed));
        assert!(fire(&schedule, due, false));
        assert_eq!(outcome(), Some(RunOutcome::Succeeded));
        assert!(!fire(&schedule, due, false));
    }
}

#[test]
fn schedule_trims_its_run_history_but_keeps_entries_in_an_unknown_format() {
    let server = Server::start(ServerKind::Valkey);
    let keys = Keys::new("", "report").expect("valid");
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ms = 1000 * now.expect("after 1970").as_secs();
    let due = |index| UNIX_EPOCH + Duration::from_millis(now_ms + index);
    let unknown = [
        "v2".to_owned(),
        format!("{now_ms} planned {} paused 0 0 a", 2 * now_ms),
        "5 planned 7 paused 0 0 a".to_owned(),
    ];
    for entry in &unknown {
        server.command(&["ZADD", &keys.runs(), "5", entry]);
    }
    let client = blocking(&[server.url()]);
    let schedule = client.schedule("report").retry_failed(true);
    assert_eq!(schedule.last_run().expect("responds"), None);
    assert!(schedule.unfinished(()).expect("responds").is_empty());

    assert!(fire(&schedule, due(0), true));
    assert!(fire(&schedule, due(0), false));
    let retry_mark = keys.ticket_mark(&TicketId::firing(now_ms + (1 << 62)));
    assert_eq!(value(&server, &retry_mark).as_deref(), Some("spent"));

    // These runs make the history delete its oldest entries.
    assert!((1..20).all(|index| fire(&schedule, due(index), false)));
    let first = schedule.firing(Some(due(0))).expect("valid");
    assert_eq!(first.last_run().expect("responds"), None);
    for entry in &unknown {
        let score = server.command(&["ZSCORE", &keys.runs(), entry]).text();
        assert_eq!(score.as_deref(), Some("5"), "{entry}");
    }
    let days = server.command(&["TTL", &keys.runs()]).int();
    let days = days.map(|seconds| (seconds + 3600) / (24 * 3600));
    assert_eq!(days, Some(35));
}

#[test]
fn semaphore_with_the_minimum_acl_requeues_excess_jobs_without_turn_numbers() {
    let server = Server::start(ServerKind::Valkey);
    // The smaller rule of the ACL page, with the permission that the page adds for jobs that run once.
    let rule = "ACL SETUSER app on >hunter2 ~* -@all +set +get +del +pexpire +eval +evalsha +pttl";
    assert!(server.command(&rule.split(' ').collect::<Vec<_>>()).is_ok());
    let client = blocking(&[server.url_as("app", "hunter2")]);
    check_schedules(&client);
    let denied = client.schedule("report").last_run().expect_err("denied");
    assert_eq!(denied.kind(), ErrorKind::Config, "{denied}");
    let lock = client.semaphore("customer:7", 1);
    let running = acquire(&lock, None);
    let (turn, delay) = requeue(&lock, None);
    assert_eq!(turn, 0);
    assert!((500..=1500).contains(&delay.as_millis()), "{delay:?}");
    running.release().expect("held");
    assert!(acquire(&lock, Some(turn)).is_held());
}
