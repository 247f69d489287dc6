//! Servers that have reached `maxmemory` reject new jobs, and let workers finish the queued jobs.

use std::time::Duration;

use quorlock::{AcquireOptions, Client, Error, ErrorKind, Guard, PublishOptions, Ticket};
use quorlock_test_support::{Server, ServerKind, Servers, eventually};

use crate::helpers::{LONG, assert_nothing_held, client, patient_with_ttl};

const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const LOCK_TYPES: [&str; 6] = ["once", "mutex", "multi", "permit", "read", "write"];

fn set_full(servers: &[Server], is_full: bool) {
    for server in servers {
        server.expect_ok(&[
            "CONFIG",
            "SET",
            "maxmemory",
            if is_full { "1" } else { "0" },
        ]);
    }
}

/// Publishes a job with one of the [`LOCK_TYPES`], and calls `during_send` in place of a broker.
pub(crate) async fn publish(
    client: &Client,
    name: &str,
    during_send: impl FnOnce(),
) -> Result<Ticket, Error> {
    let options = PublishOptions::new().ticket_ttl(HOUR);
    let send = async |ticket| {
        during_send();
        Ok::<_, Error>(ticket)
    };
    let published = match name {
        "once" => client.once(name, HOUR).publish(options, send).await,
        "mutex" => client.mutex(name).publish(options, send).await,
        "multi" => client.multi(["a", "b"]).publish(options, send).await,
        "permit" => client.semaphore(name, 2).publish(options, send).await,
        "read" => client.rwlock(name).read().publish(options, send).await,
        _ => client.rwlock(name).write().publish(options, send).await,
    };
    Ok(published?.expect("not a duplicate"))
}

/// Delivers `ticket`. Returns false if its job was skipped as done.
pub(crate) async fn runs(worker: &Client, ticket: &Ticket) -> bool {
    let work = async |guard: &Guard| guard.extend().await;
    let handled = worker.handle(ticket, AcquireOptions::new().wait(LONG), work);
    handled.await.expect("the job has its lock").is_some()
}

#[tokio::test]
async fn queued_jobs_drain_on_full_servers_and_new_jobs_are_rejected() {
    for (kind, size) in ServerKind::tested()
        .into_iter()
        .flat_map(|kind| [(kind, 1), (kind, 3)])
    {
        let servers = Servers::start(size, kind);
        let publisher = client(&servers.urls());
        let mut tickets = Vec::new();
        for name in LOCK_TYPES {
            tickets.push(publish(&publisher, name, || ()).await.expect("free"));
        }
        publisher.close(LONG).await.expect("open");
        set_full(&servers, true);
        // The restart markers must record this worker's longer TTL.
        let worker = patient_with_ttl(2 * LONG)
            .connect(servers.urls())
            .expect("valid");
        for ticket in &tickets {
            let guard = worker.adopt(ticket).await.expect("adopted");
            let options = PublishOptions::new().retry(true);
            let retry = guard.publish(options, async |ticket| Ok::<_, Error>(ticket));
            let retry = retry.await.expect("sent");
            // The retry fails too, so its redelivery must acquire the lock again.
            let fail = async |_: &Guard| Err::<(), Box<dyn std::error::Error>>("declined".into());
            let error = worker.handle(&retry, (), fail).await.expect_err("declined");
            assert_eq!(error.to_string(), "declined");
            assert!(runs(&worker, &retry).await, "{kind:?} {ticket:?}");
            assert!(!runs(&worker, ticket).await, "{kind:?} {ticket:?}");
        }
        assert_nothing_held(&servers);
        for name in LOCK_TYPES {
            let sent = publish(&worker, name, || panic!("{kind:?}: {name} was sent"));
            let error = sent.await.expect_err("no memory");
            assert_eq!(error.kind(), ErrorKind::QuorumUnavailable, "{error}");
            assert!(error.to_string().contains("OOM"), "{error}");
        }
    }
}

#[tokio::test]
async fn job_that_fills_the_server_is_queued_and_can_be_taken_over() {
    for kind in ServerKind::tested() {
        let servers = Servers::start(1, kind);
        let client = client(&servers.urls());
        let is_confirmed = || servers[0].command(&["PTTL", "once"]).int() > Some(3_000_000);
        let expired = publish(&client, "once", || ()).await.expect("free");
        eventually(LONG, "the first confirmation", is_confirmed);
        servers[0].command(&["DEL", "once"]);
        let monitor = servers[0].monitor();
        let queued = publish(&client, "once", || set_full(&servers, true));
        let queued = queued.await.expect("free");
        eventually(LONG, "the second confirmation", is_confirmed);
        // With `EVALSHA`, a flushed script cache could let the ticket's TTL overtake its note.
        let mut commands = monitor.tcp_commands().into_iter();
        let note = commands.find(|command| command.args.contains(&queued.encode()));
        assert_eq!(note.expect("sent").name(), "EVAL");
        assert!(runs(&client, &expired).await, "{kind:?}");
        assert!(!runs(&client, &queued).await, "{kind:?}");
    }
}
