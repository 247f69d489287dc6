//! Tests publishing while the job's name belongs to something else: a mutex, another library's lock or the
//! application's data. Each test uses a single call and a bulk call. Time is virtual.

use std::time::Duration;

use quorlock::testing::owner_of;
use quorlock::{
    AcquireOptions, Client, Error, ErrorKind, Guard, JobLock, PublishError, PublishOptions,
    PublishResult, Result, Ticket,
};
use tokio::time::{Instant, sleep};

use crate::quorum::slow_nodes::Servers;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(60 * 60);
/// The default wait.
const WAIT: Duration = Duration::from_secs(30);
const NAME: &str = "order:42";
const UUID: &str = "3f2b8c1e-7a4d-4e9b-9c55-0d6f1a2b3c4d";

async fn keep(ticket: Ticket) -> Result<Ticket> {
    Ok(ticket)
}

/// Returns whether the job was sent, and the whole seconds that the call took.
async fn publish(client: &Client, is_once: bool, is_bulk: bool) -> (Result<bool, ErrorKind>, u64) {
    let (once, mutex, start) = (client.once(NAME, HOUR), client.mutex(NAME), Instant::now());
    let sent = match (is_bulk, is_once) {
        (false, true) => once.publish((), keep).await.map(|sent| sent.is_some()),
        (false, false) => mutex.publish((), keep).await.map(|sent| sent.is_some()),
        (true, _) => {
            let lock: JobLock = if is_once { once.into() } else { mutex.into() };
            let call = client.publish_many([(lock, ())], (), |ticket, ()| keep(ticket));
            let results = call.await.map_err(PublishError::into_error);
            results.map(|results| matches!(results[0], PublishResult::Published(_)))
        }
    };
    (
        sent.map_err(|error| error.kind()),
        start.elapsed().as_secs(),
    )
}

fn store(servers: &Servers, value: &str, ttl: Option<Duration>) {
    let ttl_ms = ttl.map(|ttl| ttl.as_millis() as u64);
    servers.each_store(|store, now| store.set_foreign(now, NAME, value.as_bytes(), ttl_ms));
}

const OTHER_WORK: [&str; 5] = ["mutex", "multi", "detached", "queued", "running"];

/// Lets other work take the job's name. Returns the work's guard, or its ticket.
async fn start_other_work(client: &Client, work: &str) -> Result<Guard, Ticket> {
    let mutex = client.mutex(NAME);
    let queue = async || mutex.publish((), keep).await.expect("sent").expect("free");
    match work {
        "mutex" => Ok(mutex.acquire(()).await.expect("free")),
        "multi" => Ok(client.multi([NAME, "b"]).acquire(()).await.expect("free")),
        "detached" => Err(mutex
            .acquire(())
            .await
            .expect("free")
            .detach()
            .await
            .expect("held")),
        "queued" => Err(queue().await),
        _ => Ok(client.adopt(&queue().await).await.expect("valid")),
    }
}

#[tokio::test(start_paused = true)]
async fn run_once_job_waits_for_other_work_and_then_is_sent_or_times_out() {
    for (work, is_bulk) in OTHER_WORK
        .into_iter()
        .flat_map(|work| [(work, false), (work, true)])
    {
        let servers = Servers::start();
        let (other, client) = (servers.healthy_client(), servers.healthy_client());
        let holder = start_other_work(&other, work).await;
        assert_eq!(
            publish(&client, false, is_bulk).await,
            (Ok(false), 0),
            "{work}"
        );
        let timed_out = (Err(ErrorKind::Timeout), WAIT.as_secs());
        assert_eq!(publish(&client, true, is_bulk).await, timed_out, "{work}");
        let ending = async {
            sleep(2 * SECOND).await;
            match holder {
                Ok(guard) => drop(guard),
                Err(ticket) => drop(other.adopt(&ticket).await.expect(work)),
            }
        };
        let (published, ()) = tokio::join!(publish(&client, true, is_bulk), ending);
        assert_eq!(published, (Ok(true), 2), "{work}");
    }
}

#[tokio::test(start_paused = true)]
async fn run_once_job_without_a_wait_fails_immediately_while_a_mutex_has_its_name() {
    let client = Servers::start().healthy_client();
    let _edit = client.mutex(NAME).acquire(()).await.expect("free");
    let options = PublishOptions::new().acquire(AcquireOptions::new().wait(Duration::ZERO));
    let start = Instant::now();
    let error = client.once(NAME, HOUR).publish(options, keep).await;
    let error = error.expect_err("the job is not queued");
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert!(
        error.message().contains("mutex") && start.elapsed() < SECOND / 10,
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn run_once_job_is_sent_after_a_mutex_job_that_was_sent_and_completed_during_its_wait() {
    let servers = Servers::start();
    let (other, client) = (servers.healthy_client(), servers.healthy_client());
    let send = async |ticket| {
        sleep(SECOND).await;
        other.adopt(&ticket).await?.complete().await
    };
    let mutex = other.mutex(NAME);
    let waiting = async {
        sleep(SECOND / 10).await;
        publish(&client, true, false).await
    };
    let (sent, (published, _)) = tokio::join!(mutex.publish((), send), waiting);
    sent.expect("no faults");
    assert_eq!(published, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn run_once_job_is_an_immediate_duplicate_in_each_of_its_own_states() {
    for state in [
        "begun",
        "queued",
        "running",
        "retried",
        "kept",
        "done beside a mutex",
    ] {
        let servers = Servers::start();
        let client = servers.healthy_client();
        let job = client.once(NAME, HOUR);
        let queue = async || job.publish((), keep).await.expect("sent").expect("free");
        let run = async || client.adopt(&queue().await).await.expect("valid");
        let _holder = match state {
            "begun" => job.begin(()).await.expect("free"),
            "queued" => Some(queue().await).and(None),
            "running" => Some(run().await),
            "retried" => Some(run().await.publish((), keep).await.expect("sent")).and(None),
            "kept" => {
                let fail = async |_: &Guard| Err::<(), _>(Error::invalid("job", "has failed"));
                let options = AcquireOptions::new().keep_queued(HOUR);
                client
                    .handle(&queue().await, options, fail)
                    .await
                    .expect_err("fails");
                None
            }
            _ => {
                run().await.complete().await.expect("held");
                Some(client.mutex(NAME).acquire(()).await.expect("free"))
            }
        };
        for is_bulk in [false, true] {
            let published = publish(&servers.healthy_client(), true, is_bulk).await;
            assert_eq!(published, (Ok(false), 0), "{state}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn worker_of_the_previous_release_makes_a_run_once_job_a_duplicate() {
    let servers = Servers::start();
    let client = servers.healthy_client();
    let ordinary = owner_of(&client.mutex("other").acquire(()).await.expect("free"));
    let mut worker = ordinary.expose().to_owned();
    worker.replace_range(25..31, "10b5a7");
    store(&servers, &worker, Some(HOUR));
    for is_bulk in [false, true] {
        assert_eq!(publish(&client, true, is_bulk).await, (Ok(false), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn another_librarys_lock_is_held_for_a_mutex_and_delays_a_run_once_job() {
    let with_thread = format!("{UUID}:17");
    for token in [
        UUID,
        &with_thread,
        "Zm9v/2Jhcn+xdXV4MDEyMw==",
        "aBcDeFgHiJkLmNoP",
    ] {
        for is_bulk in [false, true] {
            let servers = Servers::start();
            let client = servers.healthy_client();
            store(&servers, token, Some(5 * SECOND));
            assert_eq!(
                publish(&client, false, is_bulk).await,
                (Ok(false), 0),
                "{token}"
            );
            assert_eq!(
                publish(&client, true, is_bulk).await,
                (Ok(true), 5),
                "{token}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cached_string_under_the_name_is_an_error() {
    for (value, ttl) in [
        (r#"{"total": 30}"#, None),
        (r#"{"total": 30}"#, Some(HOUR)),
        ("", Some(HOUR)),
        ("paid", Some(HOUR)),
        ("payment_confirmed_by_bank", Some(HOUR)),
        ("2027-01-05T10:00:00.123456Z", Some(HOUR)),
        ("https://example.com/orders/42", Some(HOUR)),
        (
            "https://cdn.example.com/4f3a9c1e77b24d0aa1/42.pdf",
            Some(HOUR),
        ),
        ("PaymentAuthorized", Some(HOUR)),
        ("PendingApproval2027", Some(HOUR)),
        ("1736098654123456", Some(HOUR)),
        ("20270105T173734Z", Some(HOUR)),
        (UUID, None),
        (UUID, Some(48 * HOUR)),
    ] {
        let servers = Servers::start();
        let client = servers.healthy_client();
        store(&servers, value, ttl);
        for (is_once, is_bulk) in [(false, false), (false, true), (true, false), (true, true)] {
            let published = publish(&client, is_once, is_bulk).await;
            assert_eq!(
                published,
                (Err(ErrorKind::Config), 0),
                "{value} for {ttl:?}"
            );
        }
        let error = client.multi(["a", NAME]).publish((), keep).await;
        let error = error.expect_err("not a lock");
        assert!(error.message().contains(NAME), "{error}");
    }
}
