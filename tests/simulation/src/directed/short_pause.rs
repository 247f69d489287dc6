//! One sequence for each step of the restart guard's rule for one or two nodes, and for each of its limits. In each
//! sequence, only that step keeps a new client from acquiring a held lock.

use std::sync::Arc;
use std::time::Duration;

use quorlock::{AcquireOptions, Guard};

use crate::directed::{is_holding, restart, sleep_ms, wait_until, wipe};
use crate::judge::causes::Demand;
use crate::net::faults::Trouble;
use crate::net::server::Kept;
use crate::scenario::SlowReconnect;
use crate::user::{Stage, User};

const HOLDER: usize = 1;
/// A client that is not the holder and not the newcomer.
const OTHER: usize = 0;

/// The TTL of the lock's key in a snapshot.
const RESTORED_TTL: Duration = Duration::from_secs(15);

/// How the server loses a lock, and which clients are present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseCase {
    /// The server restarts from a snapshot. The holder is frozen, and an idle client reconnects.
    OldSnapshot,
    /// The server restarts empty. The holder is frozen, and an idle client reconnects.
    Witness,
    /// A lagging replica is promoted. The holder is frozen.
    PromotedReplica,
    /// An earlier run returns without a promotion. The holder is frozen.
    ReturnedRun,
    /// The server restarts empty after an outage of three seconds. The new client connects before the holder.
    Outage,
    /// The server restarts empty after 100 ms, and the holder's next connection takes a second.
    SlowReconnect(SlowReconnect),
    /// The server restarts empty, long before the first renewal of a long lease.
    RareRenewals,
    /// A proxy switches to a lagging replica just after a distant holder has acquired a long lease.
    HiddenFailover,
    /// The holder is frozen while a proxy switches to an empty server. An idle client uses its old connection during the
    /// grace.
    MovedConnection,
    /// The snapshot has an earlier owner's key, which expires after the pause and before the first renewal of a long
    /// lease.
    EarlierOwner,
    /// The snapshot has the holder's key, but with that early expiry.
    EarlierExpiry,
    /// The holder is frozen through an empty restart. Another new client opens the server, and the new client that
    /// asks for the lock has `assume_fresh = false`.
    StrictNewcomer,
    /// A limit: the holder is frozen through an empty restart, and only a new client arrives.
    NoWitness,
    /// A limit: the holder of a long lease is frozen for the whole pause.
    AbsentHolder,
    /// Like [`PauseCase::RareRenewals`], with a round trip of 40 ms. An idle client reconnects and starts a full pause.
    SlowHolderInPause,
    /// A limit: the server restarts empty, and the holder's round trip of 120 ms is too slow for the grace.
    SlowHolderInGrace,
}

impl PauseCase {
    /// The client that starts after the loss.
    pub(crate) const NEWCOMER: usize = 2;

    pub(crate) fn has_long_ttl(self) -> bool {
        matches!(
            self,
            Self::RareRenewals
                | Self::HiddenFailover
                | Self::AbsentHolder
                | Self::SlowHolderInPause
        ) || self.restores_key()
    }

    pub(crate) fn has_proxy(self) -> bool {
        matches!(self, Self::HiddenFailover | Self::MovedConnection)
    }

    pub(crate) fn slow_reconnects(self) -> &'static [SlowReconnect] {
        let found = SlowReconnect::ALL
            .chunks(1)
            .find(|cause| self == Self::SlowReconnect(cause[0]));
        found.unwrap_or_default()
    }

    fn restores_key(self) -> bool {
        matches!(self, Self::EarlierOwner | Self::EarlierExpiry)
    }

    fn keeps_lock(self) -> bool {
        matches!(
            self,
            Self::Outage
                | Self::SlowReconnect(_)
                | Self::RareRenewals
                | Self::HiddenFailover
                | Self::EarlierExpiry
                | Self::SlowHolderInPause
        )
    }

    fn freezes_holder(self) -> bool {
        !self.keeps_lock() && !matches!(self, Self::EarlierOwner | Self::SlowHolderInGrace)
    }

    /// Returns the holder's one-way latency in microseconds, if it differs from that of the other clients.
    fn holder_delay(self) -> Option<u64> {
        match self {
            // The round trip exceeds 35 ms, which must not excuse an overlap after a full pause.
            Self::HiddenFailover | Self::SlowHolderInPause => Some(20_000),
            Self::SlowHolderInGrace => Some(60_000),
            _ => None,
        }
    }

    pub(super) async fn play(self, stage: &Arc<Stage>) {
        self.prepare(stage).await;
        let guard = Arc::new(self.acquire_lock(stage).await);
        let mut holder = User::new(stage, HOLDER, 0);
        let number = holder.watch(&[0], &guard);
        if self.freezes_holder() {
            stage
                .world
                .with_net(|net, now| net.freeze(HOLDER, now + 20_000_000));
            sleep_ms(1).await;
        }
        self.lose_lock(stage).await;

        trouble(
            stage,
            &Trouble::Start {
                client: Self::NEWCOMER,
            },
        );
        if self == Self::MovedConnection {
            sleep_ms(50).await;
            let client = stage.clients[OTHER].clone();
            User::new(stage, OTHER, 0).start(|_| {
                Box::pin(async move { drop(client.mutex("unrelated").acquire(()).await) })
            });
        }
        let mut newcomer = User::new(stage, Self::NEWCOMER, 0);
        let second = self.ask_for_lock(&newcomer).await.map(Arc::new);
        let second = second.map(|guard| (newcomer.watch(&[0], &guard), guard));
        // An overlap ends the run here.
        stage.world.stop_if_violated();
        sleep_ms(100).await;
        assert_eq!(guard.is_held(), self.keeps_lock());
        assert_eq!(second.is_none(), self.keeps_lock());
        match second {
            Some((number, guard)) => newcomer.release_guard(&[0], number, guard).await,
            None => holder.release_guard(&[0], number, Arc::clone(&guard)).await,
        }
    }

    /// Starts the first clients, and saves a snapshot with a marker that is in use.
    async fn prepare(self, stage: &Arc<Stage>) {
        use PauseCase::{
            AbsentHolder, MovedConnection, OldSnapshot, ReturnedRun, SlowHolderInPause, Witness,
        };
        if matches!(
            self,
            OldSnapshot
                | Witness
                | AbsentHolder
                | ReturnedRun
                | MovedConnection
                | SlowHolderInPause
        ) {
            trouble(stage, &Trouble::Start { client: OTHER });
            sleep_ms(200).await;
        }
        if self == ReturnedRun {
            trouble(
                stage,
                &Trouble::Freeze {
                    client: OTHER,
                    until: u64::MAX / 4,
                },
            );
            sleep_ms(1).await;
            restart(stage, 0, Kept::All);
            sleep_ms(10).await;
        }
        if let Some(delay) = self.holder_delay() {
            stage.world.net().wires[HOLDER].delay = (delay, delay);
        }
        trouble(stage, &Trouble::Start { client: HOLDER });
        sleep_ms(2000).await;
        if self != MovedConnection {
            trouble(stage, &Trouble::Save { node: 0 });
        }
    }

    async fn acquire_lock(self, stage: &Stage) -> Guard {
        let lock = stage.clients[HOLDER].mutex(&stage.names[0]);
        if self.restores_key() {
            let guard = lock
                .acquire(AcquireOptions::new().ttl(RESTORED_TTL))
                .await
                .expect("the lock is free");
            trouble(stage, &Trouble::Save { node: 0 });
            if self == Self::EarlierExpiry {
                guard
                    .extend_for(stage.world.plan.ttl)
                    .await
                    .expect("the lock is held");
                return guard;
            }
            guard.release().await.expect("the lock is held");
        }
        lock.acquire(()).await.expect("the lock is free")
    }

    async fn lose_lock(self, stage: &Arc<Stage>) {
        let (node, now) = (0, stage.world.now());
        match self {
            Self::OldSnapshot | Self::EarlierOwner | Self::EarlierExpiry => {
                restart(stage, node, Kept::Saved)
            }
            Self::PromotedReplica => trouble(
                stage,
                &Trouble::FailOver {
                    node,
                    until: now + 2000,
                },
            ),
            Self::HiddenFailover | Self::MovedConnection => {
                return trouble(stage, &Trouble::Replace { node });
            }
            Self::ReturnedRun => {
                restart(stage, node, Kept::Saved);
                let mut net = stage.world.net();
                net.servers[node].return_to_run(0);
                net.short_pauses.see_returned_run(node);
            }
            Self::Outage | Self::SlowReconnect(_) => {
                let outage_ms = if self == Self::Outage { 3000 } else { 100 };
                let (until, kept) = (now + outage_ms * 1000, Kept::Nothing);
                trouble(stage, &Trouble::Crash { node, until, kept });
                return sleep_ms(outage_ms).await;
            }
            _ => wipe(stage, node),
        }
        // The grace starts when the new client arrives, so a slow holder must not have a head start.
        sleep_ms(if self == Self::SlowHolderInGrace {
            3
        } else {
            100
        })
        .await;
        if self == Self::StrictNewcomer {
            trouble(stage, &Trouble::Start { client: OTHER });
            let unrelated = stage.clients[OTHER].mutex("unrelated").acquire(()).await;
            drop(unrelated.expect("the server opens after the grace"));
            assert!(
                stage.world.now() < now + 500_000,
                "the opening must be early"
            );
        }
    }

    /// Asks for the lock. Even a call without a wait must outlast the short pause.
    async fn ask_for_lock(self, user: &User) -> Option<Guard> {
        let stage = &user.stage;
        let wait = match self {
            // An address with two writable servers is an error that a call reports immediately.
            Self::StrictNewcomer | Self::ReturnedRun => stage.world.plan.ttl * 2,
            _ if self.restores_key() => RESTORED_TTL + Duration::from_secs(2),
            _ => Duration::ZERO,
        };
        let lock = stage.clients[user.client].mutex(&stage.names[0]);
        let acquiring = user.call(
            "acquire",
            wait,
            None,
            lock.acquire(AcquireOptions::new().wait(wait)),
        );
        let acquired = user
            .demand(Demand::name(0, wait), |_| false, acquiring)
            .await?;
        let is_unavailable =
            |error: &quorlock::Error| error.kind() == quorlock::ErrorKind::QuorumUnavailable;
        assert!(
            !acquired.as_ref().is_err_and(is_unavailable),
            "{acquired:?}"
        );
        acquired.ok()
    }
}

/// When the server grants the lease of a client that misses the grace. In each case, the call starts before the loss and
/// returns after the grace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grant {
    /// The client is frozen while the reply is in flight.
    BeforeLoss,
    /// The same, but the server restarts twice, so the key is already missing at the loss whose grace the client misses.
    BeforeTwoLosses,
    /// The client is frozen while it waits for the lock. Its key is later deleted without a recorded fault.
    AfterLoss,
}

impl Grant {
    /// Lets a client miss the grace, and then gives its lock a second holder.
    pub(super) async fn play(self, stage: &Arc<Stage>) {
        let (world, node) = (&stage.world, 0);
        let lock = |client: usize| stage.clients[client].mutex(&stage.names[0]);
        trouble(stage, &Trouble::Start { client: HOLDER });
        sleep_ms(2000).await;
        let mut earlier_guards = Vec::new();
        if self == Self::AfterLoss {
            // A process dies with the lock, and the waiting client loses the key of another lock.
            trouble(stage, &Trouble::Start { client: OTHER });
            for lock in [lock(OTHER), stage.clients[HOLDER].mutex("earlier")] {
                earlier_guards.push(lock.acquire(()).await.expect("the lock is free"));
            }
            world.with_net(|net, now| net.kill_process(now, OTHER));
        }
        world.net().wires[HOLDER].delay = (5000, 5000);
        let wanted = lock(HOLDER);
        User::new(stage, HOLDER, 0).start(|user| {
            Box::pin(async move {
                let options = AcquireOptions::new().wait(Duration::from_secs(5));
                let guard = Arc::new(wanted.acquire(options).await.expect("the lock is granted"));
                user.watch(&[0], &guard);
                sleep_ms(5000).await;
            })
        });
        // The request has reached the server, and the reply is in flight.
        sleep_ms(8).await;
        world.with_net(|net, now| net.freeze(HOLDER, now + 1_000_000));
        sleep_ms(20).await;
        if self == Self::BeforeTwoLosses {
            wipe(stage, node);
            sleep_ms(20).await;
        }
        wipe(stage, node);
        sleep_ms(20).await;

        let client = PauseCase::NEWCOMER;
        trouble(stage, &Trouble::Start { client });
        let unrelated = stage.clients[client].mutex("unrelated").acquire(()).await;
        drop(unrelated.expect("the server opens after the grace"));
        assert!(!is_holding(stage, HOLDER), "the call returned too early");
        if self == Self::AfterLoss {
            wait_until("the call returns", || is_holding(stage, HOLDER)).await;
            world.net().servers[node].wipe();
        }
        let second = lock(client).acquire(()).await;
        let second = Arc::new(second.expect("the server has lost the lock"));
        User::new(stage, client, 0).watch(&[0], &second);
        // The overlap ends the run during this time.
        sleep_ms(3000).await;
        panic!("the lock never had two holders");
    }
}

fn trouble(stage: &Stage, trouble: &Trouble) {
    stage.world.with_net(|net, now| net.trouble(now, trouble));
}
