//! User actions that test eager start and caller polling.
//!
//! Each action uses a mutex that no other user knows. In a run without faults, the result of every call on that mutex
//! is therefore certain. Other users of the same client decide on which thread the engine places each call.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use quorlock::testing::owner_of;
use quorlock::{AcquireOptions, Guard, Mutex};
use tokio::time::sleep;

use crate::counts::Count;
use crate::judge::Oracle;
use crate::user::User;

/// How long a caller blocks. The engine reclaims a call within 10 ms, and the release then needs one network delay.
const BLOCKED_FOR: Duration = Duration::from_millis(20);

impl User {
    /// Performs one action on a private mutex.
    pub(crate) async fn use_private_mutex(&mut self) {
        let name = format!("private-{:x}", self.rng.draw());
        let mutex = self.stage.clients[self.client].mutex(name);
        match self.rng.below(4) {
            0 => self.acquire_after_cancelling(&mutex, true).await,
            1 => self.acquire_after_cancelling(&mutex, false).await,
            2 => self.acquire_after_releasing(&mutex).await,
            _ => self.block_while_releasing(&mutex).await,
        }
    }

    /// Cancels an attempt and immediately tries again. The first attempt is either awaited or only started.
    async fn acquire_after_cancelling(&mut self, mutex: &Mutex, is_awaited: bool) {
        let mut first: Pin<Box<dyn Future<Output = _> + Send>> = match is_awaited {
            true => Box::pin(mutex.try_acquire(())),
            false => Box::pin(mutex.start_try_acquire(AcquireOptions::new())),
        };
        if poll_once(first.as_mut()).await.is_none() && self.rng.chance(500) {
            sleep(self.some_ms((1, 3))).await;
        }
        drop(first);
        self.expect_free(mutex, "cancellation").await;
    }

    /// Starts a release and tries to acquire the mutex again, without waiting for the release.
    async fn acquire_after_releasing(&mut self, mutex: &Mutex) {
        if let Some(Some(guard)) = self.try_private(mutex).await {
            let releasing = guard.start_release();
            self.expect_free(mutex, "release").await;
            let _ = self.call("release", Duration::ZERO, None, releasing).await;
        }
    }

    /// Polls a release once and then stops polling it, like a caller whose runtime is blocked.
    async fn block_while_releasing(&mut self, mutex: &Mutex) {
        let Some(Some(guard)) = self.try_private(mutex).await else {
            return;
        };
        let mut releasing = pin!(guard.release());
        if poll_once(releasing.as_mut()).await.is_some() {
            return;
        }
        sleep(BLOCKED_FOR).await;
        let world = &self.stage.world;
        world.judge().count(Count::CallerBlocked);
        if world.plan.calm {
            world.returned(self.client, owner_of(&guard));
        }
        let _ = self.call("release", Duration::ZERO, None, releasing).await;
    }

    /// Reports a violation if an attempt finds `mutex` held, although the `earlier` call has already freed it.
    async fn expect_free(&self, mutex: &Mutex, earlier: &str) {
        let (result, world) = (self.try_private(mutex).await, &self.stage.world);
        world.judge().count(Count::CallOrderChecked);
        if world.plan.calm && matches!(result, Some(None)) {
            let client = self.client;
            let what = format!("an attempt of client {client} overtook its caller's {earlier}");
            world
                .judge()
                .report_violation(world.now(), Oracle::CallOrder, what);
        }
    }

    /// Returns the result of `try_acquire`, or `None` if the call failed.
    async fn try_private(&self, mutex: &Mutex) -> Option<Option<Guard>> {
        let attempt = mutex.try_acquire(());
        let result = self.call("try_acquire", Duration::ZERO, None, attempt);
        result.await?.ok()
    }
}

/// Polls `future` once, and returns its output if it is ready.
async fn poll_once<F: Future + ?Sized>(mut future: Pin<&mut F>) -> Option<F::Output> {
    match poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}
