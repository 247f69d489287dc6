//! `publish` of a run-once job returns once its confirmation is sent to every node, and otherwise waits for replies.

use std::sync::mpsc;
use std::time::Duration;

use quorlock::{ClientBuilder, Error, EventKind, PublishOptions, Ticket, blocking};
use quorlock_test_support::{Flow, Observed, Proxy, Server, ServerKind, Servers, eventually};

use crate::helpers::{LONG, impatient, mark_as_used, patient, proxies, urls};

const HOUR: Duration = Duration::from_secs(3600);
const WARNING: &str = "ticket_not_confirmed";

fn options() -> PublishOptions {
    PublishOptions::new().ticket_ttl(HOUR)
}

/// Returns a builder whose requests do not time out during a test.
fn without_timeouts() -> ClientBuilder {
    patient().ttl(10 * LONG).node_timeout(2 * LONG)
}

/// Returns a client that is connected to all nodes, and its events about the lock `job`.
fn connect(
    builder: ClientBuilder,
    proxies: &[Proxy],
) -> (blocking::Client, mpsc::Receiver<String>) {
    let (sender, events) = mpsc::channel();
    let builder = builder.on_event(move |event| {
        let _ = match event.kind {
            EventKind::Failed => sender.send("failed".to_owned()),
            EventKind::Warned if event.detail == WARNING => sender.send(WARNING.to_owned()),
            _ => Ok(()),
        };
    });
    let client = blocking::Client::from(builder.connect(urls(proxies)).expect("valid"));
    client.health().expect("a report");
    (client, events)
}

/// Publishes the job `job`, and causes `fault` during the send.
fn publish(client: &blocking::Client, fault: impl FnOnce()) {
    let send = |_: Ticket| {
        fault();
        Ok::<_, Error>(())
    };
    let published = client.once("job", HOUR).publish(options(), send);
    published.expect("the job is sent").expect("free");
}

fn is_confirmed(server: &Server) -> bool {
    server.command(&["PTTL", "job"]).int() > Some(3_000_000)
}

#[test]
fn job_is_confirmed_although_the_engine_stops_when_publish_returns() {
    for size in [1, 3] {
        let servers = Servers::start(size, ServerKind::Valkey);
        let proxies = proxies(&servers);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        let builder = without_timeouts().runtime(runtime.handle().clone());
        let client = builder.connect(urls(&proxies)).expect("valid");
        let send = async |_| {
            proxies.iter().for_each(|proxy| proxy.replies(Flow::Hold));
            Ok::<_, Error>(())
        };
        let published = runtime.block_on(async {
            client.health().await.expect("a report");
            // The client must not rely on a script that it has sent before.
            let first = client.once("first", HOUR);
            first
                .publish(options(), async |_| Ok::<_, Error>(()))
                .await
                .expect("the job is sent");
            client.start_flush().await.expect("open");
            servers
                .iter()
                .for_each(|server| server.expect_ok(&["SCRIPT", "FLUSH"]));
            let job = client.once("job", HOUR);
            tokio::time::timeout(LONG, job.publish(options(), send)).await
        });
        let published = published.expect("the call does not wait for replies");
        published.expect("the job is sent").expect("free");
        eventually(LONG, "the confirmation", || {
            servers.iter().all(is_confirmed)
        });
    }
}

#[test]
fn confirmation_that_fails_after_publish_has_returned_emits_a_warning() {
    let server = Servers::start(1, ServerKind::Valkey);
    mark_as_used(&server);
    let proxies = proxies(&server);
    let (client, events) = connect(without_timeouts(), &proxies);
    publish(&client, || proxies[0].requests(Flow::Hold));
    assert!(events.try_recv().is_err());
    server[0].kill();
    proxies[0].cut();
    for expected in ["failed", WARNING] {
        assert_eq!(events.recv_timeout(3 * LONG).as_deref(), Ok(expected));
    }
}

#[test]
fn close_waits_for_the_replies_to_a_confirmation() {
    let server = Servers::start(1, ServerKind::Valkey);
    mark_as_used(&server);
    let proxies = proxies(&server);
    let (client, events) = connect(without_timeouts(), &proxies);
    let slow = Flow::delay(Duration::from_millis(200));
    publish(&client, || proxies[0].requests(slow));
    assert!(client.close(LONG).expect("open"));
    assert!(is_confirmed(&server[0]));
    assert!(events.try_recv().is_err());
}

#[test]
fn publish_with_a_mutex_returns_only_after_the_server_has_stored_the_confirmation() {
    let server = Servers::start(1, ServerKind::Valkey);
    mark_as_used(&server);
    let proxies = proxies(&server);
    let (client, _events) = connect(without_timeouts(), &proxies);
    let send = |_: Ticket| {
        proxies[0].requests(Flow::delay(Duration::from_millis(200)));
        Ok::<_, Error>(())
    };
    let published = client.mutex("job").publish(options(), send);
    published.expect("the job is sent").expect("free");
    assert!(is_confirmed(&server[0]));
}

#[test]
fn publish_waits_for_the_result_if_a_node_is_down_or_stalled() {
    for is_stalled in [false, true] {
        let servers = Servers::start(3, ServerKind::Valkey);
        let proxies = proxies(&servers);
        let (client, events) = connect(impatient(), &proxies);
        publish(&client, || {
            match is_stalled {
                true => servers[0].pause(),
                false => servers[0].kill(),
            }
            eventually(LONG, "the client notices the fault", || {
                client.health().expect("a report").nodes[0].fault.is_some()
            });
            proxies[1].requests(Flow::Hold);
        });
        assert_eq!(client.stats().expect("open").failed, 1);
        client.close(Duration::ZERO).expect("open");
        assert!(events.try_iter().all(|event| event != WARNING));
    }
}

#[test]
fn new_job_costs_five_commands_on_one_server() {
    let server = Server::start(ServerKind::Valkey);
    let startup = server.monitor();
    // The restart guard checks its marker at intervals, which is not part of a job's cost.
    let builder = patient().restart_guard(quorlock::RestartGuard::Off);
    let client = blocking::Client::from(builder.connect([server.url()]).expect("valid"));
    client.health().expect("a report");
    // A new client checks the server's settings once in the background, which is not part of a job's cost.
    eventually(LONG, "the settings are checked", || {
        let is_check = |pair: &[Observed]| {
            pair[0].args == ["INFO", "memory"] && pair[1].args == ["INFO", "replication"]
        };
        startup.tcp_commands().windows(2).any(is_check)
    });
    let monitor = server.monitor();
    publish(&client, || ());
    assert!(client.close(LONG).expect("open"));
    let sent: Vec<_> = monitor.tcp_commands().iter().map(Observed::name).collect();
    let in_script = monitor.commands().len() - sent.len();
    assert_eq!(sent, ["SET", "ZADD", "EXISTS", "MGET", "EVAL"]);
    assert_eq!(in_script, 6);
}
