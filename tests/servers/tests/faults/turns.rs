//! Turns and schedules on real servers. The tests of clusters and of the documented ACL rule also call these checks.

use std::time::{Duration, SystemTime};

use quorlock::testing::types::Keys;
use quorlock::{Turn, blocking};
use quorlock_test_support::{Server, ServerKind, eventually};

use crate::rig::{LONG, blocking, value, within};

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

/// Checks that each firing runs once, with and without takeover.
pub(crate) fn check_schedules(client: &blocking::Client) {
    for (name, takeover) in [("report", true), ("{report}:once", false)] {
        let (schedule, now) = (client.schedule(name).takeover(takeover), SystemTime::now());
        for due in [now, now + Duration::from_secs(1)] {
            let run = || schedule.run(Some(due), (), |_, _| Ok::<(), quorlock::Error>(()));
            assert_eq!(run().expect("responds"), Some(()));
            assert_eq!(run().expect("responds"), None);
        }
    }
}

#[test]
fn smallest_acl_rule_keeps_the_limit_without_turn_numbers() {
    let server = Server::start(ServerKind::Valkey);
    // The smaller rule of the ACL page, with the permission that the page adds for jobs that run once.
    let rule = "ACL SETUSER app on >hunter2 ~* -@all +set +get +del +pexpire +eval +evalsha +pttl";
    assert!(server.command(&rule.split(' ').collect::<Vec<_>>()).is_ok());
    let client = blocking(&[server.url_as("app", "hunter2")]);
    check_schedules(&client);
    let lock = client.semaphore("customer:7", 1);
    let running = acquire(&lock, None);
    let (turn, delay) = requeue(&lock, None);
    assert_eq!(turn, 0);
    assert!((500..=1500).contains(&delay.as_millis()), "{delay:?}");
    running.release().expect("held");
    assert!(acquire(&lock, Some(turn)).is_held());
}
