//! The lock: one type for whatever can be locked, and one way to take it. A description without state; the
//! guard has the state.

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;

use futures_util::future::{Either, select};

use crate::acquire::{LockRequest, acquire, try_acquire};
use crate::client::Client;
use crate::config::{AcquireOptions, LeaseOptions};
use crate::error::Result;
use crate::guard::Guard;
use crate::runtime::{CallStyle, Pending};
use crate::types::{Keys, Mode, RwState};

/// A lock that is to be taken, over all processes that use the same nodes and key prefix.
///
/// [`Mutex`], [`Multi`], [`Semaphore`](crate::Semaphore) and [`ModeLock`](crate::ModeLock) are this type with
/// a [`kind`], so all of them are taken alike. `Lock` without a kind is any of them; [`Lock::into_any`] gives it.
///
/// Making one does no I/O and keeps nothing: make it where you need it, or keep it. What is out of bounds, such
/// as an empty name or one over 1 KiB, is reported by the first call.
#[derive(Clone)]
pub struct Lock<K = ()> {
    pub(super) client: Client,
    name: String,
    pub(super) target: Target,
    kind: PhantomData<fn() -> K>,
}

/// A lock that one holder has at a time.
///
/// ```
/// # use quorlock::blocking::Client;
/// # let client = Client::connect(["memory://mutex-doc"])?;
/// let invoice = client.mutex("invoice:42");
/// let guard = invoice.acquire(())?;
/// assert!(invoice.try_acquire(())?.is_none());
/// # Ok::<(), quorlock::Error>(())
/// ```
pub type Mutex = Lock<kind::Mutex>;

/// A lock on several resources that are taken and given back together.
///
/// Each is the very lock that the [`Mutex`] of its name is, and excludes it. All of them are asked for in one
/// round, and have one guard, one renewal and one fencing token, which is larger than every earlier one of each
/// resource. A caller that has to wait stands in the queue of the one that another holds, and of the next where
/// that is another's by then. It holds nothing meanwhile, so that callers which name the same resources in
/// different orders never block each other.
///
/// No name, more than 64, one twice, or one out of bounds is reported by the first call, as `InvalidArgument`
/// of the field `names`.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// let client = quorlock::Client::connect(["memory://multi-using-doc"])?;
/// let both = client.multi(["account:1", "account:2"]);
/// let moved = both.using((), async |guard| {
///     assert_eq!(guard.resources().len(), 2);
///     100
/// }).await?;
/// assert_eq!(moved, 100);
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
pub type Multi = Lock<kind::Multi>;

/// What a [`Lock`] is of, as its type says it: names for the compiler, without values.
pub mod kind {
    /// Of a [`Mutex`](crate::Mutex).
    #[derive(Debug, Clone, Copy)]
    pub enum Mutex {}

    /// Of a [`Multi`](crate::Multi).
    #[derive(Debug, Clone, Copy)]
    pub enum Multi {}

    /// Of a [`Semaphore`](crate::Semaphore).
    #[derive(Debug, Clone, Copy)]
    pub enum Semaphore {}

    /// Of a [`ModeLock`](crate::ModeLock).
    #[derive(Debug, Clone, Copy)]
    pub enum ReadWrite {}
}

/// What is to be locked beside a name.
#[derive(Clone)]
pub(crate) enum Target {
    /// The name alone.
    One,
    /// All of these names.
    Multi(Vec<String>),
    /// Permits of a semaphore that has so many.
    Permits(u32),
    /// A read/write lock in this mode.
    Shared(Mode),
}

impl<K> Lock<K> {
    pub(crate) fn new(client: Client, name: String, target: Target) -> Self {
        Lock {
            client,
            name,
            target,
            kind: PhantomData,
        }
    }

    /// The resource's name; of several, all of them.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The resources' names as they were given: one, but for a [`Multi`].
    pub fn names(&self) -> &[String] {
        match &self.target {
            Target::Multi(names) => names,
            _ => std::slice::from_ref(&self.name),
        }
    }

    /// The same lock without its kind in its type, for code that takes locks of every kind.
    pub fn into_any(self) -> Lock {
        Lock::new(self.client, self.name, self.target)
    }

    /// Takes the lock, waiting for it: first in, first out over all processes.
    ///
    /// Takes [`AcquireOptions`], or `()` for the client's own settings. Cancelled (dropped) at any
    /// point, it leaves nothing behind.
    ///
    /// # Errors
    /// `Timeout` where somebody else has it for all the wait (`Contended` where the wait is zero),
    /// `QuorumUnavailable` where too few nodes answered, `InvalidArgument`, `Config`, `Closed`.
    pub async fn acquire(&self, options: impl Into<AcquireOptions>) -> Result<Guard> {
        self.begin_acquire(options.into(), CallStyle::Await).await
    }

    /// Takes the lock if it can be had at once; `None` where somebody else has it, or waits for it and
    /// goes first.
    ///
    /// # Errors
    /// Those of [`Lock::acquire`] but `Timeout` and `Contended`.
    pub async fn try_acquire(&self, options: impl Into<AcquireOptions>) -> Result<Option<Guard>> {
        self.begin_try_acquire(options.into(), CallStyle::Await)
            .await
    }

    /// Runs `work` under the lock and releases it whatever comes of it. If the lock is lost
    /// meanwhile, `work` is dropped and the result is `LeaseLost`.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    /// # runtime.block_on(async {
    /// let client = quorlock::Client::connect(["memory://using-doc"])?;
    /// let sum = client.mutex("sum").using((), async |guard| {
    ///     assert!(guard.is_held());
    ///     1 + 1
    /// }).await?;
    /// assert_eq!(sum, 2);
    /// # Ok::<(), quorlock::Error>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`Lock::acquire`], and `LeaseLost`.
    pub async fn using<T>(
        &self,
        options: impl Into<AcquireOptions>,
        work: impl AsyncFnOnce(&Guard) -> T,
    ) -> Result<T> {
        let guard = self.acquire(options).await?;
        let done = while_held(&guard, "using", work).await;
        // Whatever becomes of the release, the engine sees it through.
        let _ = guard.release().await;
        done
    }

    /// Begins [`Lock::acquire`]: the same, to be waited for, awaited or delivered.
    pub fn start_acquire(&self, options: AcquireOptions) -> Pending<Guard> {
        self.begin_acquire(options, CallStyle::Start)
    }

    fn begin_acquire(&self, options: AcquireOptions, caller: CallStyle) -> Pending<Guard> {
        let call = ("acquire", Some(self.name()));
        let ready = self.request(options);
        self.client
            .start_call(call, ready, |engine, (request, terms)| {
                engine
                    .clone()
                    .calls
                    .run_eager((caller, terms.ttl), acquire(engine, request, terms))
            })
    }

    /// Begins [`Lock::try_acquire`].
    pub fn start_try_acquire(&self, options: AcquireOptions) -> Pending<Option<Guard>> {
        self.begin_try_acquire(options, CallStyle::Start)
    }

    fn begin_try_acquire(
        &self,
        options: AcquireOptions,
        caller: CallStyle,
    ) -> Pending<Option<Guard>> {
        let call = ("try_acquire", Some(self.name()));
        let ready = self.request(options);
        self.client
            .start_call(call, ready, |engine, (request, terms)| {
                engine
                    .clone()
                    .calls
                    .run_eager((caller, terms.ttl), try_acquire(engine, request, terms))
            })
    }

    /// What the engine is asked for, once it is checked.
    pub(super) fn request(
        &self,
        mut options: AcquireOptions,
    ) -> Result<(LockRequest, LeaseOptions)> {
        let settings = self.client.settings();
        let (prefix, name) = (&settings.key_prefix, &self.name);
        let request = match &self.target {
            Target::One => Keys::new(prefix, name)?.into(),
            Target::Multi(names) => Keys::multi(prefix, names)?.into(),
            Target::Permits(limit) => {
                let (others, wanted) = options.split_permits();
                options = others;
                Keys::semaphore(prefix, name, *limit, wanted)?.into()
            }
            Target::Shared(mode) => {
                let keys = Keys::rwlock(prefix, name)?;
                LockRequest::for_rwlock(keys, Some(RwState::initial(*mode)))
            }
        };
        Ok((request, options.resolve(settings)?))
    }
}

impl<K> fmt::Debug for Lock<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match &self.target {
            Target::One => "Mutex",
            Target::Multi(_) => "Multi",
            Target::Permits(_) => "Semaphore",
            Target::Shared(_) => "ModeLock",
        };
        let mut shown = f.debug_struct(noun);
        match &self.target {
            Target::One => shown.field("name", &self.name),
            Target::Multi(names) => shown.field("names", names),
            Target::Permits(limit) => shown.field("name", &self.name).field("permits", limit),
            Target::Shared(mode) => shown.field("name", &self.name).field("mode", mode),
        };
        shown.finish_non_exhaustive()
    }
}

/// What `work` comes to under a lock that is held; `LeaseLost` where the lock is lost before, and `work` is
/// dropped then.
pub(super) async fn while_held<T>(
    guard: &Guard,
    operation: &'static str,
    work: impl AsyncFnOnce(&Guard) -> T,
) -> Result<T> {
    let (work, lost) = (pin!(work(guard)), pin!(guard.lost()));
    match select(work, lost).await {
        Either::Left((value, _)) => Ok(value),
        Either::Right((loss, _)) => {
            let error = guard.lost_error(loss).with_operation(operation);
            Err(error.with_resource(guard.resource()))
        }
    }
}
