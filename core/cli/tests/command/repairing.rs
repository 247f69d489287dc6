//! Tests `quorlock forget` and `quorlock free-queued`.

use std::io::Write;
use std::time::Duration;

use quorlock::blocking::Client;
use quorlock::{Error, ListOptions, PublishOptions, Ticket, TicketState};
use quorlock_test_support::{
    Cluster, CodeBlock, Server, ServerKind, ServerOptions, Servers, eventually,
};
use serde_json::{Value, json};

use crate::listing_terminal::Session;
use crate::rig::{ALL_NODES, LONG, bare, has_key, is_locked, ran, run_on_all, servers, signal};

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a client that is connected to all shared servers. `detach` stores no note on a server that is connecting.
fn client(label: &str) -> Client {
    let client = crate::listing::client(label);
    eventually(LONG, "all nodes can vote", || {
        let health = client.health().expect("a report");
        health.nodes.iter().all(|node| node.votes())
    });
    client
}

fn connect(url: &str, key_prefix: &str) -> Client {
    let builder = quorlock::Client::builder().key_prefix(key_prefix);
    Client::from(builder.ttl(LONG).connect([url]).expect("valid"))
}

fn for_an_hour() -> PublishOptions {
    PublishOptions::new().ticket_ttl(HOUR)
}

fn publish(client: &Client, name: &str) -> Option<Ticket> {
    let job = client.once(name, HOUR);
    job.publish(for_an_hour(), Ok::<_, Error>).expect("sent")
}

fn complete(client: &Client, name: &str) {
    let guard = client.once(name, HOUR).begin(()).expect("free");
    guard.expect("not done").complete().expect("recorded");
}

fn record_key(name: &str) -> String {
    format!("quorlock:{{{name}}}:spent:once")
}

fn store_record(server: &Server, name: &str) {
    server.expect_ok(&["SET", &record_key(name), "spent", "PX", "3600000"]);
}

/// Waits until `server` has `count` ticket notes for names with `prefix`. A publisher does not wait for them.
fn wait_for_notes(server: &Server, prefix: &str, count: usize) {
    let pattern = format!("*{prefix}*:ticket:*");
    eventually(LONG, "the notes", || {
        server.command(&["KEYS", &pattern]).items().len() >= count
    });
}

/// Runs a subcommand with `--yes --json`, and returns its exit code and output.
fn repair(args: &[&str]) -> (Option<i32>, Value) {
    let ran = run_on_all(&[args, &["--yes", "--json"]].concat());
    let output = serde_json::from_str(&ran.out);
    (ran.code, output.unwrap_or_else(|_| panic!("{ran:?}")))
}

fn changed(count: usize) -> (Option<i32>, Value) {
    let output = json!({
        "total": count, "changed": count, "unchanged": 0, "left": 0, "has_more": false, "results": []
    });
    (Some(0), output)
}

fn ask(args: &[&str]) -> Session {
    let session = Session::start(&[args, &[ALL_NODES]].concat());
    session.wait_until(|session| session.output().contains("? [y/N] "));
    session
}

#[test]
fn forget_reports_each_name() {
    let client = client("forget");
    complete(&client, "named:*");
    complete(&client, "named:other");
    let _running = client.once("named:running", HOUR).begin(()).expect("free");

    let forgot = run_on_all(&["forget", "named:*", "named:new", "named:running"]);
    assert_eq!(forgot.code, Some(75), "{forgot:?}");
    assert_eq!(
        forgot.out,
        "named:*: forgotten\nnamed:new: not recorded as done, so nothing was changed\n"
    );
    assert!(
        forgot
            .err
            .contains("named:running: the job is being sent, queued or running"),
        "{forgot:?}"
    );
    assert!(publish(&client, "named:*").is_some());
    assert!(publish(&client, "named:other").is_none());

    let (code, output) = repair(&["forget", "named:new"]);
    let results = json!([{"resource": "named:new", "outcome": "not_done", "reason": null}]);
    assert_eq!((code, &output["results"]), (Some(77), &results));
}

#[test]
fn the_preview_shows_the_first_and_the_last_names() {
    let names = (10..22).map(|number| format!("ends:payment:{number}"));
    for name in names.chain(["ends:payout:1".to_owned()]) {
        store_record(&servers()[0], &name);
    }
    let ran = run_on_all(&["forget", "--prefix", "ends:pay"]);
    for text in ["ends:payment:10\n", "... 3 more ...", "ends:payout:1\n"] {
        assert!(ran.err.contains(text), "{ran:?}");
    }
}

#[test]
fn forget_by_prefix_needs_confirmation_and_finds_a_record_on_one_node() {
    let client = client("forget");
    let names = ["done[*]:\x1b[2J", "done[*]:{tag}", "done[*]:lonely"];
    complete(&client, names[0]);
    complete(&client, names[1]);
    store_record(&servers()[2], names[2]);
    for other in ["done*:1", "not-done[*]:1"] {
        complete(&client, other);
    }

    let unconfirmed = run_on_all(&["forget", "--prefix", "done[*]:"]);
    assert_eq!((unconfirmed.code, &*unconfirmed.out), (Some(2), ""));
    for text in [
        "found 3 completion records",
        r"$'done[*]:\x1b[2J'",
        "Pass --yes",
    ] {
        assert!(unconfirmed.err.contains(text), "{unconfirmed:?}");
    }
    for args in [&["--prefix="][..], &["--prefix=done", "done*:1"], &[]] {
        assert_eq!(
            run_on_all(&[&["forget", "--yes"], args].concat()).code,
            Some(2)
        );
    }

    assert_eq!(repair(&["forget", "--prefix", "done[*]:"]), changed(3));
    assert_eq!(repair(&["forget", "--prefix", "done["]), changed(0));
    for name in names {
        assert!(publish(&client, name).is_some(), "{name:?}");
    }
    for other in ["done*:1", "not-done[*]:1"] {
        assert!(publish(&client, other).is_none(), "{other}");
    }
}

#[test]
fn only_forget_needs_every_node() {
    let servers = Servers::start(3, ServerKind::Valkey);
    let nodes = format!("--nodes={}", servers.urls().join(","));
    for server in &servers {
        store_record(server, "job:done");
    }
    assert_eq!(
        run_on_all(&["ticket", "job:queued", "--ticket-ttl=1h", &nodes]).code,
        Some(0)
    );
    servers[1].kill();

    for args in [&["job:done"][..], &["--prefix=job:", "--yes"]] {
        let failed = run_on_all(&[&["forget", &nodes], args].concat());
        assert_eq!(failed.code, Some(69), "{failed:?}");
        assert!(failed.err.matches("job:done").count() <= 1, "{failed:?}");
        assert!(
            failed.err.contains(&servers[1].addr().to_string()),
            "{failed:?}"
        );
    }
    assert_eq!(
        repair(&["free-queued", "--prefix=job:", &nodes]),
        changed(1)
    );
}

#[test]
fn free_queued_frees_every_kind_of_ticket_and_no_holder() {
    let client = client("free");
    let send = Ok::<Ticket, Error>;
    let single = publish(&client, "lost:single").expect("new");
    let bulk = [(client.once("lost:bulk", HOUR), ())];
    let bulk = client.publish_many(bulk, for_an_hour(), |ticket, ()| send(ticket));
    bulk.expect("open");
    let failed = client.adopt(&publish(&client, "lost:retry").expect("new"));
    let retry = failed
        .expect("queued")
        .publish(for_an_hour().retry(true), send);
    let others = [
        client.mutex("lost:mutex").publish(for_an_hour(), send),
        client
            .multi(["lost:a", "lost:b"])
            .publish(for_an_hour(), send),
        client
            .semaphore("lost:permit", 3)
            .publish(for_an_hour(), send),
        client
            .rwlock("lost:reader")
            .read()
            .publish(for_an_hour(), send),
    ];
    let mut tickets = vec![single, retry.expect("sent")];
    tickets.extend(others.map(|sent| sent.expect("sent").expect("new")));

    let running = client.adopt(&publish(&client, "lost:running").expect("new"));
    let holders = [
        running.expect("queued"),
        client.mutex("lost:plain").acquire(()).expect("free"),
        client
            .semaphore("lost:permit", 3)
            .acquire(())
            .expect("free"),
    ];
    publish(&client, "not-lost:1").expect("new");
    let free_while_sending = |ticket| {
        assert_eq!(repair(&["free-queued", "--prefix=lost:"]), changed(7));
        assert!(is_locked("lost:sending"));
        send(ticket)
    };
    let sending = client.once("lost:sending", HOUR);
    sending.publish((), free_while_sending).expect("sent");

    for holder in holders {
        holder.extend().expect("still held");
        holder.complete().expect("released");
    }
    assert!(publish(&client, "not-lost:1").is_none());
    assert!(publish(&client, "lost:bulk").is_some());
    // The broker still has these jobs. Each runs once, and a run-once job needs no `relock`.
    for ticket in &tickets {
        assert!(!has_key(ticket.resource()), "{ticket:?}");
        let options = quorlock::AcquireOptions::new().relock(!ticket.is_once());
        let worker = client.adopt_with(ticket, options).expect("runs");
        worker.complete().expect("done");
        let again = client.adopt(ticket).expect_err("done");
        assert_eq!(again.ticket_state(), Some(TicketState::Spent), "{ticket:?}");
    }
}

#[test]
fn freed_mutex_ticket_is_expired_and_not_adopted_by_the_next_holder() {
    let client = client("free");
    let lock = client.mutex("expired:1");
    let publish = || {
        let sent = lock.publish(for_an_hour(), Ok::<_, Error>);
        sent.expect("sent").expect("new")
    };
    let freed = publish();
    for server in servers() {
        wait_for_notes(server, "expired:", 1);
    }
    assert_eq!(repair(&["free-queued", "--prefix=expired:"]), changed(1));
    let state = || client.adopt(&freed).expect_err("freed").ticket_state();
    let copy = publish();
    assert_eq!(state(), Some(TicketState::Expired));
    let worker = client.adopt(&copy).expect("queued");
    assert_eq!(state(), Some(TicketState::Expired));
    worker.complete().expect("done");
    let options = quorlock::AcquireOptions::new().relock(true);
    let worker = client.adopt_with(&freed, options).expect("runs");
    worker.complete().expect("done");
}

#[test]
fn freed_ticket_does_not_lengthen_the_next_one() {
    let client = client("free");
    let job = client.once("hints:1", HOUR);
    let ttl_of_next = || {
        let ticket = job.publish((), Ok::<_, Error>).expect("sent");
        ticket.expect("new").ttl()
    };
    for server in servers() {
        server.expect_ok(&["SET", "quorlock:{hints:1}:expiries", "2", "PX", "3600000"]);
    }
    assert!(ttl_of_next() > Duration::from_secs(600));
    for server in servers() {
        wait_for_notes(server, "hints:", 1);
    }
    // A key on a minority is found too.
    for server in servers().iter().skip(1) {
        server.command(&["DEL", "hints:1"]);
    }
    assert_eq!(repair(&["free-queued", "--prefix=hints:"]), changed(1));
    assert_eq!(ttl_of_next(), Duration::from_secs(600));
}

#[test]
fn only_what_was_shown_and_confirmed_is_changed() {
    let client = client("prompt");
    let [adopted, replaced, _] = ["shown:adopted", "shown:replaced", "shown:lost"]
        .map(|name| publish(&client, name).expect("new"));
    complete(&client, "shown:done");
    wait_for_notes(&servers()[0], "shown:", 3);
    let free = ["free-queued", "--prefix=shown:"];

    let mut declined = ask(&free);
    declined.keyboard.write_all(b"\n").expect("typed");
    assert_eq!(declined.wait_for_exit().code(), Some(1));
    let mut interrupted = ask(&free);
    signal(interrupted.child.id(), "TERM");
    assert_eq!(interrupted.wait_for_exit().code(), Some(143));

    let sessions = [ask(&free), ask(&["forget", "--prefix=shown:"])];
    let worker = client.adopt(&adopted).expect("queued");
    client.adopt(&replaced).expect("queued").abandon();
    publish(&client, "shown:replaced").expect("failed before");
    publish(&client, "shown:later").expect("new");
    complete(&client, "shown:done-later");
    let summaries = [
        "freed 1 queued job, 2 already gone\r\n",
        "forgot 1 completion record\r\n",
    ];
    for (mut session, summary) in sessions.into_iter().zip(summaries) {
        session.keyboard.write_all(b"y\n").expect("typed");
        assert_eq!(session.wait_for_exit().code(), Some(0));
        session.wait_until(|session| session.output().contains(summary));
    }

    worker.extend().expect("still held");
    for name in ["adopted", "replaced", "later", "done-later", "lost", "done"] {
        let is_published = publish(&client, &format!("shown:{name}")).is_some();
        assert_eq!(is_published, ["lost", "done"].contains(&name), "{name}");
    }
}

#[test]
fn interrupted_run_shows_progress_leaves_no_lock_and_can_be_repeated() {
    let server = Server::start(ServerKind::Valkey);
    let mut fill = vec!["MSET".to_owned()];
    for number in 0..4500 {
        fill.extend([record_key(&format!("job:{number}")), "spent".to_owned()]);
    }
    assert!(server.command(&fill).is_ok());
    let count = |pattern| server.command(&["KEYS", pattern]).items().len();
    let nodes = format!("--nodes={}", server.url());
    let forget = ["forget", "--prefix=job:", &nodes];

    let mut session = ask(&forget);
    server.pause();
    session.keyboard.write_all(b"yes\n").expect("typed");
    session.wait_until(|session| session.output().contains("\rforgot 0 of 4500"));
    signal(session.child.id(), "TERM");
    server.resume();
    assert_eq!(session.wait_for_exit().code(), Some(143));
    let left = count("*:spent:once");
    session.wait_until(|session| session.output().contains(&format!(" {left} left. Run")));
    assert_eq!(count("job:*"), 0);

    let client = quorlock::Client::connect([server.url()]).expect("valid");
    let limited = client.start_find_done("job:", 10, ListOptions::new());
    let limited = limited.wait().expect("scanned");
    assert_eq!((limited.found.len(), limited.has_more), (10, true));

    assert_eq!(repair(&forget), changed(left));
    assert_eq!(count("*:spent:once"), 0);
}

/// Repairs 10 queued and 10 completed jobs under a key prefix, while the same names also exist without a prefix.
fn repair_through(url: &str) {
    let (own, other) = (connect(url, "a*p:"), connect(url, ""));
    let names = |state| (0..10).map(move |number| format!("job:{state}:{number}"));
    for client in [&own, &other] {
        names("queued").for_each(|name| drop(publish(client, &name)));
        names("done").for_each(|name| complete(client, &name));
    }
    for subcommand in ["free-queued", "forget"] {
        let args = [
            subcommand,
            "--prefix=job:",
            "--key-prefix=a*p:",
            "--nodes",
            url,
        ];
        assert_eq!(repair(&args), changed(10), "{subcommand}");
    }
    for name in names("queued").chain(names("done")) {
        assert!(publish(&own, &name).is_some(), "{name}");
        assert!(publish(&other, &name).is_none(), "{name}");
    }
}

#[test]
fn repairs_cover_every_shard_of_a_cluster() {
    let cluster = Cluster::start(ServerKind::Valkey, 3, 0);
    repair_through(&cluster.url(""));
}

#[test]
fn repairs_reach_the_primary_of_a_sentinel_group() {
    let primary = Server::start(ServerKind::Valkey);
    let sentinel = ServerOptions::new(ServerKind::Valkey).sentinel("main", &primary, 1);
    let sentinel = sentinel.start().expect("starts");
    repair_through(&format!("redis+sentinel://{}/main", sentinel.addr()));
}

#[test]
#[ignore = "long: needs Valkey, or Redis 7.2 or later"]
fn the_documented_acl_rule_allows_both_repairs() {
    let server = Server::start(ServerKind::Valkey);
    let blocks = CodeBlock::of_page("docs/operations/connecting.md");
    let mut lines = blocks.iter().flat_map(|block| block.code.lines());
    let rule = lines.find(|line| line.starts_with("ACL SETUSER operator"));
    server.expect_ok(&rule.expect("a rule").split(' ').collect::<Vec<_>>());
    let client = connect(&server.url(), "app:");
    publish(&client, "job:queued").expect("new");
    complete(&client, "job:done");
    for subcommand in ["free-queued", "forget"] {
        let mut command = bare();
        command.env("QUORLOCK_NODES", server.url_as("operator", "PASSWORD"));
        command.args([subcommand, "--prefix=job:", "--key-prefix=app:", "--yes"]);
        let ran = ran(command.output().expect("it starts"));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    assert!(publish(&client, "job:queued").is_some() && publish(&client, "job:done").is_some());
}
