//! Sequences in which a completion record is hard to write or to read.

use std::sync::Arc;

use quorlock::Released;
use tokio::time::sleep;

use crate::counts::Count;
use crate::directed::{FIRST, SECOND, sleep_ms, wipe};
use crate::judge::Oracle;
use crate::judge::marks::Mark;
use crate::net::faults::Trouble;
use crate::sockets::ACL_RECOVERY;
use crate::user::{RETENTION, Stage};

/// Checks that a paused server's "not done" does not complete a majority.
pub(super) async fn ask_paused_server(stage: &Arc<Stage>) {
    let (world, name) = (&stage.world, &stage.names[0]);
    let (paused, unreachable, unaware) = (0, 1, 2);
    let reject = |client, node: usize| {
        let (nodes, until) = (1 << node, world.now() + 5_000_000);
        world.with_net(|net, now| {
            net.trouble(
                now,
                &Trouble::Reject {
                    client,
                    nodes,
                    until,
                },
            )
        });
    };
    reject(FIRST, unaware);
    let begun = stage.clients[FIRST].once(name, RETENTION).begin(()).await;
    let guard = begun
        .expect("the lock is free")
        .expect("the job is not done");
    assert!(matches!(guard.finish().await, Ok(Released::Released)));
    world.with_net(|net, now| net.kill_process(now, FIRST));
    reject(SECOND, unreachable);
    wipe(stage, paused);
    sleep_ms(1000).await;

    let job = stage.clients[SECOND].once(name, RETENTION);
    if job.is_done().await.is_ok_and(|is_done| !is_done) {
        let what = format!("{name}: a completed job is reported as not done");
        world
            .judge()
            .report_violation(world.now(), Oracle::Once, what);
        return world.stop_if_violated();
    }
    sleep_ms(6000).await;
    assert!(job.is_done().await.expect("one server has the record"));
}

/// Checks that a job completes with its record, and that the client uses scripts again in time.
pub(super) async fn complete_without_scripts(stage: &Arc<Stage>) {
    let (world, name, client) = (&stage.world, &stage.names[0], &stage.clients[FIRST]);
    let begun = client.once(name, RETENTION).begin(()).await;
    let guard = begun
        .expect("the lock is free")
        .expect("the job is not done");
    // The next connection finds that scripts are denied, and uses plain commands.
    world.with_net(|net, now| {
        net.deny_scripts(0, now + 1_000_000);
        net.trouble(now, &Trouble::Break { wire: FIRST });
    });
    sleep_ms(500).await;
    let has_record = || {
        let keys = world.with_net(|net, now| net.servers[0].contents(now));
        keys.keys().any(|key| Mark::Once(name).matches(key))
    };
    guard.complete().await.expect("the job is recorded");
    assert!(has_record(), "the job has completed without a record");
    world.judge().count(Count::JobCompleted);

    // A read/write lock needs scripts.
    let lock = client.rwlock("unrelated").write();
    assert!(
        lock.try_acquire(()).await.is_err(),
        "scripts must be denied"
    );
    sleep_ms(500).await;
    let allowed_at = tokio::time::Instant::now();
    while lock.try_acquire(()).await.is_err() {
        assert!(
            allowed_at.elapsed() < ACL_RECOVERY,
            "the client has not recovered"
        );
        sleep(ACL_RECOVERY / 10).await;
    }
    sleep_ms(2000).await;
    assert!(has_record(), "the job must be recorded after the repair");
}
