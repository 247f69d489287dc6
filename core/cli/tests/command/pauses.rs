//! Tests how `ls`, `break` and `free-queued` show and end the pauses of jobs that kill their workers.

use std::time::Duration;

use quorlock::Error;
use quorlock::blocking::{Client, Guard};
use quorlock_test_support::{Server, ServerKind, eventually};
use serde_json::Value;

use crate::rig::{LONG, bare, ran};

const HOUR: Duration = Duration::from_secs(3600);
const PAUSED: [&str; 3] = ["job:queued", "job:unheld", "other:queued"];

/// Returns a server with a job in each state, its client, and the guard of the running job.
fn jobs() -> (Server, Client, Guard) {
    let server = Server::start(ServerKind::Valkey);
    let builder = quorlock::Client::builder().ttl(LONG);
    let client = Client::from(builder.connect([server.url()]).expect("valid"));
    for name in [
        "job:queued",
        "job:healthy",
        "job:crashed-once",
        "other:queued",
    ] {
        client
            .once(name, HOUR)
            .publish((), Ok::<_, Error>)
            .expect("sent");
    }
    eventually(LONG, "the notes", || {
        server.command(&["KEYS", "*:ticket:*"]).items().len() == 4
    });
    let running = client.once("job:running", HOUR).begin(()).expect("free");
    // A crash record outlives its pause by ten minutes. A running job stores its pause in advance.
    let records = PAUSED.map(|name| (name, "1200")).into_iter();
    for (name, seconds) in records.chain([("job:running", "1200"), ("job:crashed-once", "600")]) {
        server.expect_ok(&["SET", &record(name), "1", "EX", seconds]);
    }
    (server, client, running.expect("not done"))
}

fn record(name: &str) -> String {
    format!("quorlock:{{{name}}}:unfinished")
}

fn output(url: &str, args: &[&str]) -> String {
    let mut command = bare();
    command.env("QUORLOCK_NODES", url).args(args);
    let ran = ran(command.output().expect("it starts"));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out
}

fn paused(server: &Server) -> Vec<String> {
    let json = output(&server.url(), &["ls", "--json", "--sort=name"]);
    let listing: Value = serde_json::from_str(&json).expect("JSON");
    let locks = listing["locks"].as_array().expect("a list").iter();
    let locks = locks.filter(|lock| lock["job_pause_ms"].is_u64());
    Vec::from_iter(locks.map(|lock| lock["resource"].as_str().expect("a name").to_owned()))
}

#[test]
fn ls_marks_only_the_paused_jobs() {
    let (server, client, _running) = jobs();
    assert_eq!(paused(&server), PAUSED);
    let table = output(&server.url(), &["ls", "--sort=name"]);
    let marked = table.lines().filter(|line| line.contains(" [paused: "));
    assert!(
        marked.filter_map(|line| line.split(' ').next()).eq(PAUSED),
        "{table}"
    );
    let short = output(&server.url(), &["ls", "--sort=name", "--limit=1"]);
    assert!(short.contains("paused jobs: 3."), "{short}");
    // Programs can rely on a free lock being absent.
    assert_eq!(client.locks("job:unheld", ()).expect("listed").locks, []);
}

#[test]
fn free_queued_and_break_end_pauses_and_report_them() {
    let (server, _client, _running) = jobs();
    let freed = output(&server.url(), &["free-queued", "--prefix=job:", "--yes"]);
    assert_eq!(freed, "freed 4 queued jobs, ended 2 pauses\n");
    assert_eq!(paused(&server), ["other:queued"]);
    assert_eq!(
        server
            .command(&["KEYS", &record("job:running")])
            .items()
            .len(),
        1
    );
    let broken = output(&server.url(), &["break", "other:queued", "--reason=fixed"]);
    assert!(broken.contains("freed. It is no longer paused"), "{broken}");
    assert!(paused(&server).is_empty());
}

#[test]
fn commands_work_if_the_acl_denies_the_crash_records() {
    let (server, _client, _running) = jobs();
    // The patterns exclude the helper keys that end with "ed", such as the crash record.
    let rule = "ACL SETUSER old on >secret +@all &* ~job:* ~other:* ~*[^d] ~*[^e]d ~*:ticket:* ~*:spent:* ~*:tomb:*";
    server.expect_ok(&Vec::from_iter(rule.split(' ')));
    let url = server.url_as("old", "secret");
    assert!(!output(&url, &["ls"]).contains("paused"));
    let freed = output(&url, &["free-queued", "--prefix=job:", "--yes"]);
    assert_eq!(freed, "freed 3 queued jobs\n");
    let broken = output(&url, &["break", "other:queued", "--reason=fixed"]);
    assert!(!broken.contains("paused"), "{broken}");
    assert_eq!(paused(&server), PAUSED);
}
