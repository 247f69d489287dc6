//! Tests the touches that a holder sends every 3 s for a lease with a long TTL. Time is virtual.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorlock::testing::protocol::Command;
use quorlock::{AcquireOptions, Client, Guard, Loss, PublishOptions};
use tokio::time::sleep;

use crate::quorum::slow_nodes::{Delivery, Servers};

const TTL: Duration = Duration::from_secs(300);

/// Slightly more than the time between two touches.
const INTERVAL: Duration = Duration::from_millis(3_100);

fn long() -> AcquireOptions {
    AcquireOptions::new().ttl(TTL)
}

/// The number of leases in each touch that the first node has received.
#[derive(Clone, Default)]
struct Touches(Arc<Mutex<Vec<usize>>>);

impl Touches {
    fn client(&self, servers: &Servers) -> Client {
        let touches = self.clone();
        servers.client(move |node, command| {
            if let (0, Command::Extend { leases, .. }) = (node, command)
                && leases[0].is_touch
            {
                touches.0.lock().expect("no panic").push(leases.len());
            }
            Delivery::Normal
        })
    }

    fn take(&self) -> Vec<usize> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

/// Returns eight guards. The last two come from tickets, and the last one has a worker lock.
async fn every_type(client: &Client, options: AcquireOptions) -> Vec<Guard> {
    let mut guards = Vec::new();
    for acquiring in [
        client.mutex("mutex").start_acquire(options.clone()),
        client.multi(["a", "b"]).start_acquire(options.clone()),
        client.semaphore("slots", 3).start_acquire(options.clone()),
        client.rwlock("r").read().start_acquire(options.clone()),
        client.rwlock("w").write().start_acquire(options.clone()),
        (client.rwlock("u").upgradeable()).start_acquire(options.clone()),
    ] {
        guards.push(acquiring.await.expect("free"));
    }
    for acquiring in [
        client.mutex("job").start_acquire(AcquireOptions::new()),
        client
            .semaphore("jobs", 3)
            .start_acquire(AcquireOptions::new()),
    ] {
        let ticket = acquiring.await.expect("free").detach().await;
        let guard = client.adopt(&ticket.expect("held")).await.expect("queued");
        guard.extend_for(TTL).await.expect("held");
        guards.push(guard);
    }
    guards
}

/// Deletes all keys on the first `count` servers.
fn wipe(servers: &Servers, count: usize) {
    let index = std::cell::Cell::new(0);
    servers.each_store(|store, _| {
        if index.replace(index.get() + 1) < count {
            store.wipe();
        }
    });
}

#[tokio::test(start_paused = true)]
async fn every_lock_type_is_touched_every_three_seconds() {
    let (servers, touches) = (Servers::start(), Touches::default());
    let guards = every_type(&touches.client(&servers), long()).await;
    let left = guards[0].remaining();
    for _ in 0..10 {
        sleep(INTERVAL).await;
        assert_eq!(touches.take().iter().sum::<usize>(), guards.len() + 1);
    }
    assert!(guards.iter().all(Guard::is_held));
    assert_eq!(guards[0].remaining(), left - INTERVAL * 10);
}

#[tokio::test(start_paused = true)]
async fn lease_ends_only_if_too_many_nodes_lack_its_keys() {
    for (size, wiped, is_lost) in [(1, 1, true), (2, 1, true), (3, 1, false), (3, 2, true)] {
        let mut servers = Servers::start();
        servers.size = size;
        let guards = every_type(&servers.healthy_client(), long().renew(false)).await;
        wipe(&servers, wiped);
        sleep(INTERVAL).await;
        for guard in guards {
            let expected = is_lost.then_some(Loss::Majority);
            assert_eq!(guard.loss(), expected, "{wiped} of {size}: {guard:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_touch_does_not_end_the_lease() {
    let servers = Servers::start();
    let client = servers.client(|node, command| match (node, command) {
        (1, Command::Extend { .. }) => Delivery::Lost,
        (2, Command::Extend { .. }) => Delivery::Rejected,
        _ => Delivery::Normal,
    });
    let guard = client.mutex("a").acquire(long()).await.expect("free");
    wipe(&servers, 1);
    sleep(INTERVAL * 10).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn touches_extend_no_lease_and_count_as_no_renewal() {
    for (options, lifetime, loss) in [
        (long().renew(false), TTL, Loss::Expired),
        (long(), TTL * 2, Loss::RenewalLimit),
    ] {
        let servers = Servers::start();
        let client = servers.configured_client(|settings| settings.renewals_max = Some(3));
        let other = servers.healthy_client();
        let guard = client.mutex("a").acquire(options).await.expect("free");
        sleep(lifetime - Duration::from_secs(5)).await;
        assert!(guard.is_held());
        sleep(Duration::from_secs(6)).await;
        assert_eq!(guard.loss(), Some(loss));
        assert!(other.inspect("a").await.expect("open").holder.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn only_long_attended_leases_are_touched_and_in_batches() {
    let (servers, touches) = (Servers::start(), Touches::default());
    let client = touches.client(&servers);
    let default = client.mutex("default").acquire(()).await.expect("free");
    let mut guards = Vec::new();
    for number in 0..131 {
        let lock = client.mutex(number.to_string());
        guards.push(lock.acquire(long()).await.expect("free"));
        sleep(Duration::from_millis(20)).await;
    }
    guards[0].set_unattended(true);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(touches.take(), [63, 64, 3]);

    drop(guards);
    sleep(INTERVAL * 3).await;
    assert_eq!(touches.take(), [0; 0]);
    default.extend_for(TTL).await.expect("held");
    sleep(INTERVAL).await;
    assert_eq!(touches.take(), [1]);
}

#[tokio::test(start_paused = true)]
async fn adoption_during_a_slow_send_is_not_a_loss() {
    let servers = Servers::start();
    let (publisher, worker) = (servers.healthy_client(), servers.healthy_client());
    let send = |ticket| async move {
        let guard = worker.adopt(&ticket).await?;
        sleep(INTERVAL * 2).await;
        guard.complete().await.map(drop)
    };
    let (lock, options) = (publisher.mutex("a"), PublishOptions::new().acquire(long()));
    lock.publish(options, send).await.expect("sent");
    assert_eq!(publisher.stats().expect("open").lost, 0);
}
