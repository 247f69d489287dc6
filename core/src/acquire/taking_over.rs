//! Getting a lock from another caller of the same client, which passes it on.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::acquire::acquiring::Acquisition;
use crate::config::LeaseOptions;
use crate::error::Result;
use crate::guard::Guard;
use crate::lease::{HandedLock, LocalWaiter};
use crate::quorum::{Acquired, ClaimFailure, Released};

/// How long a caller waits for the holder in its own client alone. Where that takes longer it stands in
/// the queue as well, behind the callers of other clients that came before.
const LOCAL_WAIT_MAX: Duration = Duration::from_millis(5);

/// Where a lock came from.
pub(super) enum LockSource {
    /// A majority of the nodes.
    Nodes(Acquired),
    /// Another caller of the client.
    LocalHolder(HandedLock),
}

/// The lock, where a caller of this client passes it on before `other` comes to something; else what that came to.
async fn race_with_handover<T, E>(
    local_waiter: &LocalWaiter,
    terms: LeaseOptions,
    other: impl Future<Output = Result<T, E>>,
) -> Result<HandedLock, Result<T, E>> {
    let mut other = pin!(other);
    let mut failed = None;
    loop {
        let mut coming = local_waiter.register_as_next(terms);
        let came = tokio::select! {
            biased;
            came = &mut coming => match came {
                Ok(handed) => Some(handed),
                // Another caller is the next one now.
                Err(_) => return Err(other.await),
            },
            done = &mut other => {
                let Err(error) = done else {
                    return Err(done);
                };
                failed = Some(error);
                // Whoever passed it on until now was told that it was given back: what came in the last moment is
                // taken, and not dropped.
                coming.close();
                coming.try_recv().ok()
            }
        };
        if let Some(handed) = came
            && let Some(handed) = accept_handover(handed).await
        {
            return Ok(handed);
        }
        if let Some(error) = failed {
            return Err(Err(error));
        }
    }
}

/// The lock with a fencing token of its own. Without one, or lost meanwhile, it is dropped: the servers have the next
/// word.
async fn accept_handover(handed: HandedLock) -> Option<HandedLock> {
    let HandedLock {
        mut share,
        held_for: held,
    } = handed;
    if let (Ok(fence), true) = (share.lease.next_token().await, share.lease.is_held()) {
        share.fence = fence;
        return Some(HandedLock {
            share,
            held_for: held,
        });
    }
    // Passed on, it would come back here at once, and again.
    share.lease.disable_handover();
    None
}

impl Acquisition {
    /// The lock, where a caller of this client has it now and passes it on soon.
    pub(super) async fn wait_briefly_for_handover(
        &self,
        local_waiter: &LocalWaiter,
    ) -> Option<HandedLock> {
        let seen = local_waiter.releases();
        let by = self.deadline.min(Instant::now() + LOCAL_WAIT_MAX);
        if !local_waiter.is_held_locally() || by == self.deadline {
            return None;
        }
        let alone = async {
            tokio::select! {
                biased;
                () = local_waiter.released_since(seen) => {}
                () = sleep_until(by) => {}
            }
            Err::<Infallible, _>(())
        };
        race_with_handover(local_waiter, self.options, alone)
            .await
            .ok()
    }

    /// Waits as [`Acquisition::wait`] does, and for a caller of this client that passes the lock on.
    pub(super) async fn wait_with_handover(
        &mut self,
        local_waiter: &LocalWaiter,
        last: Option<ClaimFailure>,
    ) -> Result<LockSource> {
        if !self.accepts_handover() {
            return self.wait(local_waiter, last).await.map(LockSource::Nodes);
        }
        let terms = self.options;
        match race_with_handover(local_waiter, terms, self.wait(local_waiter, last)).await {
            Ok(handed) => Ok(LockSource::LocalHolder(handed)),
            Err(won) => won.map(LockSource::Nodes),
        }
    }

    /// The lock has come from another caller of this client.
    pub(super) fn take_over(&self, handed: HandedLock, local_waiter: LocalWaiter) -> Guard {
        let HandedLock {
            share,
            held_for: held,
        } = handed;
        share.lease.set_local_waiter(local_waiter);
        share.lease.check_remote_waiters();
        let (events, keys) = (&self.engine.events, &self.request.keys);
        events.released(keys, &Released::Released, Duration::ZERO, held);
        let waited = self.engine.env.clock.now().since(self.started);
        events.acquired(keys, waited, self.attempts);
        Guard::new(&self.engine, share)
    }
}
