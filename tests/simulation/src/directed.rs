//! Fixed sequences of calls and faults, for situations that random seeds rarely reach. The ordinary oracles watch
//! them. A script panics if its situation does not occur.

mod left_key;
mod records;
mod short_pause;

use std::sync::Arc;
use std::time::Duration;

use quorlock::testing::nodes_of;
use quorlock::{AcquireOptions, Released};
use tokio::time::sleep;

use crate::broker::directed::QueuedJob;
use crate::counts::Count;
use crate::judge::causes::Demand;
use crate::net::faults::Trouble;
use crate::net::server::Kept;
use crate::operator::{Change, change};
use crate::replica::start_firing;
use crate::run::leftover;
use crate::scenario::{PublishScenario, Workload};
use crate::sockets::url;
use crate::user::{Stage, User};
pub use left_key::LeftKey;
pub use short_pause::{Grant, PauseCase};

/// The clients that receive a job, in order. An odd client renews its lease in `complete`.
const FIRST: usize = 1;
const SECOND: usize = 2;
const THIRD: usize = 0;

/// A fixed sequence of calls and faults.
#[derive(Debug, Clone, Copy)]
pub enum Script {
    /// `complete` succeeds after the lease has expired and a second worker has started the job.
    LateJob {
        /// Deletes the record after that, so that a third worker starts the job.
        loses_record: bool,
    },
    /// Like [`Script::LateJob`], for a schedule's firing.
    LateFiring {
        /// Deletes the record after that, so that a third replica starts the firing.
        loses_record: bool,
    },
    /// A job is delivered again after `handle` has succeeded.
    HandledJob {
        /// Delays the first worker's release until the second worker has started.
        is_unconfirmed: bool,
    },
    /// The broker discards a failed job's message, while `keep_queued` makes publishers skip the job.
    DiscardedMessage {
        /// Reports one more "duplicate" to the oracle after the `keep_queued` time.
        skips_too_long: bool,
    },
    /// A publisher confirms its ticket after `break_lock` has found no note, but before the break script runs.
    BreakDuringSend,
    /// The Leftover oracle sees a publisher's key after the job has completed.
    LeftKey(LeftKey),
    /// A guarded server that has the lock's key hangs during a write-back and the release.
    FailedWriteBack,
    /// A server is added while another server is guarded, and loses its data before the two can be compared.
    AddedServerLosesData,
    /// The only server loses a held lock, and a new client then asks for that lock.
    ShortPause(PauseCase),
    /// A client misses the grace of the only server, and its lock then gets a second holder.
    MissedGrace(Grant),
    /// One of the two servers with a completion record loses it, and the other server is unreachable.
    LostRecord,
    /// A run-once job ends while the ACL denies scripts. The operator then repairs the ACL.
    DeniedScripts,
    /// A lease with a TTL of 1.2 s needs a slow server, because a fast server lacks its key and cannot store it.
    SlowServer {
        /// The slow server's response time.
        round_trip_ms: u64,
        /// Deletes the key on the other fast server, without recording a fault, so that the lease is lost.
        loses_key: bool,
    },
}

impl Script {
    pub(crate) async fn play(self, stage: &Arc<Stage>) {
        // Let the clients connect.
        sleep_ms(200).await;
        match (self, stage.world.plan.scenario.workload) {
            (Script::LateJob { loses_record }, Workload::Publishing(scenario)) => {
                let job = QueuedJob::publish(stage, scenario).await;
                let start = |client| job.deliver_to(client);
                complete_late(stage, start, Count::JobCompleted, loses_record).await;
                job.acknowledge();
            }
            (Script::LateFiring { loses_record }, Workload::Schedule(scenario)) => {
                let start = |client| start_firing(stage, scenario, client);
                complete_late(stage, start, Count::FiringCompleted, loses_record).await;
            }
            (Script::HandledJob { is_unconfirmed }, Workload::Publishing(scenario)) => {
                let job = QueuedJob::publish(stage, scenario).await;
                handle_twice(stage, &job, is_unconfirmed).await;
            }
            (Script::DiscardedMessage { skips_too_long }, Workload::Publishing(scenario)) => {
                let job = QueuedJob::publish(stage, scenario).await;
                publish_after_discard(stage, &job, skips_too_long).await;
            }
            (Script::BreakDuringSend, Workload::Publishing(scenario)) => {
                break_during_send(stage, scenario).await;
            }
            (Script::LeftKey(key), Workload::Publishing(scenario)) => {
                key.play(stage, scenario).await
            }
            (Script::ShortPause(case), _) => case.play(stage).await,
            (Script::MissedGrace(grant), _) => grant.play(stage).await,
            (Script::LostRecord, _) => records::ask_paused_server(stage).await,
            (Script::DeniedScripts, _) => records::complete_without_scripts(stage).await,
            (Script::FailedWriteBack, _) => release_after_failed_write_back(stage).await,
            (Script::AddedServerLosesData, _) => wipe_added_server(stage).await,
            (
                Script::SlowServer {
                    round_trip_ms,
                    loses_key,
                },
                _,
            ) => {
                renew_on_slow_server(stage, round_trip_ms, loses_key).await;
            }
            (_, workload) => panic!("{self:?} cannot run with {workload:?}"),
        }
    }
}

async fn complete_late(stage: &Stage, start: impl Fn(usize), completed: Count, loses_record: bool) {
    let world = &stage.world;
    start(FIRST);
    let is_completing = || {
        world
            .judge()
            .calls
            .values()
            .any(|call| call.what == "complete")
    };
    wait_until("complete is called", is_completing).await;
    // The final renewal succeeds, but the release is delayed beyond the TTL.
    sleep_ms(5).await;
    partition(stage, FIRST, 500);
    // The release times out, and the process stops during its first poll for the record.
    sleep_ms(45).await;
    world.with_net(|net, now| net.freeze(FIRST, now + 475_000));
    sleep_ms(300).await;
    start(SECOND);
    wait_until("the second run starts", || is_holding(stage, SECOND)).await;
    assert!(is_completing(), "complete returned before the second run");
    wait_until("complete returns", || world.is_idle(FIRST)).await;
    assert!(is_holding(stage, SECOND), "the second run ended too early");
    assert_eq!(count(stage, completed), 1, "complete must succeed");
    if loses_record {
        world.with_net(|net, now| net.kill_process(now, SECOND));
        sleep(world.plan.ttl).await;
        wipe(stage, 0);
    }
    sleep(world.plan.ttl).await;
    start(THIRD);
    wait_until("the third call returns", || world.is_idle(THIRD)).await;
}

async fn handle_twice(stage: &Stage, job: &QueuedJob, is_unconfirmed: bool) {
    job.deliver_to(FIRST);
    wait_until("the job starts", || is_holding(stage, FIRST)).await;
    if is_unconfirmed {
        sleep_ms(240).await;
        partition(stage, FIRST, 800);
    }
    wait_until("handle succeeds", || job.is_acknowledged()).await;
    sleep(stage.world.plan.ttl).await;
    job.deliver_to(SECOND);
    wait_until("the redelivery ends", || stage.world.is_idle(SECOND)).await;
    job.acknowledge();
}

async fn publish_after_discard(stage: &Stage, job: &QueuedJob, skips_too_long: bool) {
    let (world, keep_queued) = (&stage.world, stage.world.plan.ticket_ttl);
    job.deliver_to(FIRST);
    wait_until("the job fails", || world.is_idle(FIRST)).await;
    assert!(count(stage, Count::Adopted) == 1 && !job.is_acknowledged());
    job.discard().await;
    sleep(keep_queued * 9 / 10).await;
    job.publish_copy().await;
    assert_eq!(
        count(stage, Count::Duplicate),
        1,
        "the job must stay queued"
    );
    sleep(keep_queued * 15 / 100).await;
    if skips_too_long {
        world
            .judge()
            .reported_duplicate(world.now(), 0, world.now(), 0);
    }
    job.publish_copy().await;
}

async fn break_during_send(stage: &Arc<Stage>, scenario: PublishScenario) {
    let start_break = async {
        User::new(stage, SECOND, 0)
            .start(|mut operator| Box::pin(async move { operator.break_lock().await }));
        // The server has read the lock once and the note twice. The last reply is delayed.
        sleep_ms(22).await;
        partition(stage, SECOND, 60);
    };
    let job = QueuedJob::publish_slowly(stage, scenario, start_break).await;
    wait_until("break_lock returns", || stage.world.is_idle(SECOND)).await;
    assert_eq!(
        count(stage, Count::HolderBroken),
        1,
        "the break must find a running holder"
    );
    job.deliver_to(FIRST);
    wait_until("the job is done", || job.is_acknowledged()).await;
    job.acknowledge();
}

async fn release_after_failed_write_back(stage: &Arc<Stage>) {
    let client = &stage.clients[FIRST];
    let lock = client.mutex(&stage.names[0]);
    let guard = lock.acquire(()).await.expect("the lock is free");
    restart(stage, 0, Kept::All);
    sleep_ms(2500).await;
    let nodes = nodes_of(client).expect("the client is open");
    assert!(!nodes.all[0].votes(), "the server must be guarded");
    stage.world.with_net(|net, now| {
        let (node, until) = (0, now + 5_000_000);
        net.trouble(now, &Trouble::Hang { node, until });
    });
    // The first renewal starts with a write-back, which the client does not send to a stalled server.
    // The connection then times out, so the release cannot be sent either.
    sleep_ms(2000).await;
    let released = guard.release().await;
    assert!(matches!(released, Ok(Released::Unknown(_))), "{released:?}");
    wait_until("the client has had time to reconnect", || {
        stage.world.now() > 9_000_000
    })
    .await;
    leftover(stage, "after the server's return", false);
}

async fn wipe_added_server(stage: &Arc<Stage>) {
    let (old, added, plan) = (1, 3, &stage.world.plan);
    // Use the servers first, so that an empty server is no longer assumed to be fresh.
    let lock = stage.clients[FIRST].mutex(&stage.names[0]);
    drop(lock.acquire(()).await.expect("the lock is free"));
    sleep_ms(3000).await;
    for client in 0..=plan.clients {
        let urls: Vec<_> = (0..=added).map(|node| url(plan, node, 0)).collect();
        User::new(stage, client, 0).start(|user| {
            Box::pin(async move { assert!(change(&user, &urls).await == Change::Done) })
        });
    }
    sleep_ms(7000).await;
    assert_eq!(
        count(stage, Count::Relisted),
        0,
        "the change ended too early"
    );
    wipe(stage, old);
    let is_added = || count(stage, Count::Relisted) > plan.clients as u64;
    wait_until("every client has the new list", is_added).await;
    sleep_ms(4000).await;
    let nodes = nodes_of(&stage.clients[FIRST]).expect("the client is open");
    assert!(!nodes.all[old].votes() && nodes.all[added].votes());
    wipe(stage, added);
    wait_until("the old server's guard ends", || nodes.all[old].votes()).await;
    assert!(nodes.aliases.suspends(&*nodes.all[old]));
    assert_eq!(nodes.all.iter().filter(|node| node.votes()).count(), 3);

    let (user, began, wait) = (User::new(stage, FIRST, 0), stage.world.now(), plan.ttl * 2);
    let acquiring = user.call(
        "acquire",
        wait,
        None,
        lock.acquire(AcquireOptions::new().wait(wait)),
    );
    let acquired = user
        .demand(Demand::name(0, wait), |_| false, acquiring)
        .await;
    assert!(matches!(acquired, Some(Ok(_))), "{acquired:?}");
    assert!(nodes.all[added].votes());
    assert!(
        stage.world.now() > began + 5_000_000,
        "the wait must exceed the limit of Progress"
    );
}

async fn renew_on_slow_server(stage: &Arc<Stage>, round_trip_ms: u64, loses_key: bool) {
    let (full, fast, slow, world) = (0, 1, 2, &stage.world);
    world.with_net(|net, now| {
        let (nodes, until) = (1 << full, now + 10_000_000);
        net.trouble(now, &Trouble::Fill { nodes, until });
    });
    let lock = stage.clients[FIRST].mutex(&stage.names[0]);
    let guard = Arc::new(lock.acquire(()).await.expect("the lock is free"));
    let mut user = User::new(stage, FIRST, 0);
    let holder = user.watch(&[0], &guard);
    let one_way = round_trip_ms * 500;
    world.net().wires[FIRST * world.plan.servers() + slow].delay = (one_way, one_way);
    sleep(world.plan.ttl * 3).await;
    if loses_key {
        assert!(guard.is_held(), "the lease must still be held");
        world.net().servers[fast].wipe();
    }
    sleep(world.plan.ttl * 2).await;
    user.release_guard(&[0], holder, guard).await;
}

async fn sleep_ms(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

/// Polls `condition` every millisecond, and panics after 30 s of virtual time.
async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..30_000 {
        if condition() {
            return;
        }
        sleep_ms(1).await;
    }
    panic!("timed out waiting until {what}");
}

fn count(stage: &Stage, count: Count) -> u64 {
    stage.world.judge().counts.of(count)
}

fn is_holding(stage: &Stage, client: usize) -> bool {
    let judge = stage.world.judge();
    let own = judge
        .holders
        .iter()
        .filter(|holder| holder.client == client);
    own.filter_map(|holder| holder.guard.upgrade())
        .any(|guard| guard.is_held())
}

/// Delays all messages of `client` until `ms` milliseconds from now.
fn partition(stage: &Stage, client: usize, ms: u64) {
    stage.world.with_net(|net, now| {
        let (nodes, until) = (u64::MAX, now + ms * 1000);
        net.trouble(
            now,
            &Trouble::Cut {
                client,
                nodes,
                until,
            },
        );
    });
}

/// Restarts `node` without its data.
fn wipe(stage: &Stage, node: usize) {
    restart(stage, node, Kept::Nothing);
}

/// Restarts `node` with the data that is `kept`.
fn restart(stage: &Stage, node: usize, kept: Kept) {
    stage.world.with_net(|net, now| {
        let until = now + 2000;
        net.trouble(now, &Trouble::Crash { node, until, kept });
    });
}
