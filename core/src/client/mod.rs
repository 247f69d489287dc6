//! The client: what users call. Its rooms, and which may import which, are in `docs/architecture.md`.

mod admitting;
mod builder;
mod changing;
mod spans;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
pub use builder::ClientBuilder;
pub use spans::{span_from_ms, span_from_seconds};

use crate::config::{AcquireOptions, NodeAddress, Settings};
use crate::engine::{Engine, HostHooks};
use crate::error::{ErrorKind, Result};
use crate::guard::Guard;
use crate::report::{FullInspection, Health, Inspection, Stats};
use crate::runtime::{Pending, ProcessEpoch, ProcessLocal, current_epoch};
use crate::types::{Keys, PERMITS_MAX, Ticket};

/// A client of N independent servers. Cloning it is cheap and shares everything.
///
/// ```
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(async {
/// use quorlock::Client;
/// let client = Client::connect(["memory://client-doc"])?;
/// let guard = client.mutex("invoice:42").acquire(()).await?;
/// assert!(guard.is_held());
/// guard.release().await?;
/// # Ok::<(), quorlock::Error>(())
/// # }).unwrap();
/// ```
///
/// *Runtime*: calls may be awaited on any async runtime; the work runs on the engine's own thread,
/// one per process. *Fork*: a client made before `fork` works in the child, with an engine and
/// connections of its own.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    /// The list as it is now, also for children this process forks later.
    nodes: Arc<ArcSwap<Vec<NodeAddress>>>,
    settings: Settings,
    /// The caller's runtime and the process it runs in: a forked child has none of its threads.
    runtime: Option<(ProcessEpoch, tokio::runtime::Handle)>,
    host: HostHooks,
    /// Set for good, also for children this process forks later.
    closed: Arc<AtomicBool>,
    engine: ProcessLocal<Arc<Engine>>,
}

impl Client {
    /// A client with default options over these nodes: `redis://`, `rediss://`, `redis+sentinel://`, `redis+cluster://`, `unix://` or
    /// `memory://name` URLs. Connections are made in the background; nothing here waits.
    ///
    /// # Errors
    /// `Config`, naming the node as `nodes[i]`.
    pub fn connect<S: AsRef<str>>(nodes: impl IntoIterator<Item = S>) -> Result<Self> {
        Self::builder().connect(nodes)
    }

    /// Options first, then [`ClientBuilder::connect`].
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    fn start(
        nodes: Vec<NodeAddress>,
        settings: Settings,
        runtime: Option<tokio::runtime::Handle>,
        host: HostHooks,
    ) -> Result<Self> {
        let shared = Arc::new(Shared {
            nodes: Arc::new(ArcSwap::from_pointee(nodes)),
            settings,
            runtime: runtime.map(|handle| (current_epoch(), handle)),
            host,
            closed: Arc::default(),
            engine: ProcessLocal::empty(),
        });
        let client = Client { shared };
        // At once, so that the first call finds connections made.
        client.engine()?;
        Ok(client)
    }

    /// Takes over the lock that `ticket` stands for. Exactly one of all who try wins; renewal and
    /// a new, larger fencing token begin with it.
    ///
    /// # Errors
    /// `NotHeld` where the ticket is used up, in use, or has run out (the message tells which);
    /// `QuorumUnavailable`, `Contended` (several adopters at once, none won in time), `Closed`.
    pub async fn adopt(&self, ticket: &Ticket) -> Result<Guard> {
        self.start_adopt(ticket, &AcquireOptions::new()).await
    }

    /// Like [`Client::adopt`], with options. The ticket's ttl was how long the lock may wait for this call; from
    /// now on it is the client's, unless set, as for every lock.
    ///
    /// # Errors
    /// As [`Client::adopt`], and `InvalidArgument`.
    pub async fn adopt_with(
        &self,
        ticket: &Ticket,
        options: impl Into<AcquireOptions>,
    ) -> Result<Guard> {
        self.start_adopt(ticket, &options.into()).await
    }

    /// Begins [`Client::adopt_with`]: the same, to be waited for, awaited or delivered.
    pub fn start_adopt(&self, ticket: &Ticket, options: &AcquireOptions) -> Pending<Guard> {
        let ready = || {
            let keys = ticket.keys(&self.settings().key_prefix)?;
            let (terms, relock) = options.clone().resolve_for_adopt(self.settings())?;
            Ok(((keys, terms), ticket.clone(), relock))
        };
        let call = ("adopt", Some(ticket.resource()));
        self.start_call(call, ready(), |engine, (wanted, ticket, relock)| {
            let adopting = crate::acquire::adopt(engine.clone(), wanted, ticket, relock);
            engine.calls.run(adopting)
        })
    }

    /// Returns this client's counters and timings for the current process. Does no I/O, and also
    /// works after [`Client::close`].
    ///
    /// # Errors
    /// Fails only if the engine cannot be started in this process, for example after a fork.
    pub fn stats(&self) -> Result<Stats> {
        let engine = match self.engine() {
            Ok(engine) => Some(engine),
            // A child that was forked from a closed client has no engine, and has counted nothing.
            Err(error) if error.kind() == ErrorKind::Closed => self.shared.engine.get(),
            Err(error) => return Err(error.with_operation("stats")),
        };
        Ok(engine.map_or_else(Stats::default, |engine| engine.events.stats()))
    }

    /// Shows, node by node, who holds `name`: read-only.
    ///
    /// # Errors
    /// `InvalidArgument`, `Closed`. A node that does not answer is part of the result.
    pub async fn inspect(&self, name: &str) -> Result<Inspection> {
        self.start_inspect(name).await
    }

    /// Begins [`Client::inspect`].
    pub fn start_inspect(&self, name: &str) -> Pending<Inspection> {
        self.start_inspect_keys(name, Keys::new(&self.settings().key_prefix, name))
    }

    /// Inspects everything that can use `name`: the mutex, the read/write lock, the semaphore and the run-once job.
    /// Writes nothing. It reads all 1,000 possible permits, so it costs the nodes more than [`Client::inspect`].
    ///
    /// # Errors
    /// `InvalidArgument`, `Closed`. A node that does not respond is part of the result.
    pub async fn inspect_all(&self, name: &str) -> Result<FullInspection> {
        self.start_inspect_all(name).await
    }

    /// Begins [`Client::inspect_all`].
    pub fn start_inspect_all(&self, name: &str) -> Pending<FullInspection> {
        let prefix = &self.settings().key_prefix;
        let keys = Keys::new(prefix, name)
            .and_then(|mutex| Ok((mutex, Keys::semaphore(prefix, name, PERMITS_MAX, 1)?)));
        let call = ("inspect", Some(name));
        self.start_call(call, keys, |engine, (mutex, semaphore)| {
            let nodes = engine.membership.current();
            engine.calls.run(async move {
                Ok(crate::report::inspect_all(&nodes, &mutex, &semaphore).await)
            })
        })
    }

    /// Begins to look at what `keys` stand for.
    pub(crate) fn start_inspect_keys(&self, name: &str, keys: Result<Keys>) -> Pending<Inspection> {
        self.start_call(("inspect", Some(name)), keys, |engine, keys| {
            let nodes = engine.membership.current();
            let looking = async move { Ok(crate::report::inspect(&nodes, &keys).await) };
            engine.calls.run(looking)
        })
    }

    /// Checks the nodes before they are relied on: reach, role, version, persistence, eviction,
    /// the same server twice.
    ///
    /// # Errors
    /// `Closed`. Whatever is wrong with the nodes is part of the report.
    pub async fn health(&self) -> Result<Health> {
        self.start_health().await
    }

    /// Begins [`Client::health`].
    pub fn start_health(&self) -> Pending<Health> {
        self.start_call(("health", None), Ok(()), |engine, ()| {
            let (nodes, known) = (engine.membership.current(), Arc::clone(&engine.info_cache));
            let checking = async move { Ok(crate::report::check_health(&nodes, &known).await) };
            engine.calls.run(checking)
        })
    }

    /// Closes: later calls and callers that wait for a lock fail with `Closed`, every lock of this
    /// client is released and its guard told of the loss ([`crate::Loss::Closed`]), and what else is under way may
    /// finish within `limit`. True where all of it did.
    ///
    /// # Errors
    /// `Forked` where the process cannot make an engine.
    pub async fn close(&self, limit: Duration) -> Result<bool> {
        self.start_close(limit).await
    }

    /// Begins [`Client::close`].
    pub fn start_close(&self, limit: Duration) -> Pending<bool> {
        match self.shared.engine.get() {
            Some(engine) => {
                let closing = Arc::clone(&engine);
                engine
                    .calls
                    .run_untracked(async move { Ok(closing.close(limit).await) })
            }
            // Nothing was begun in this process, and nothing will be.
            None => {
                self.shared.closed.store(true, Ordering::SeqCst);
                Pending::ready(Ok(true))
            }
        }
    }

    /// Begins a call that was checked: `run` has the engine run it with what is `ready`. What keeps it from
    /// beginning names the operation, and the resource if there is one.
    pub(crate) fn start_call<R, T>(
        &self,
        (operation, resource): (&'static str, Option<&str>),
        ready: Result<R>,
        run: impl FnOnce(Arc<Engine>, R) -> Pending<T>,
    ) -> Pending<T> {
        match ready.and_then(|ready| Ok((self.engine()?, ready))) {
            Ok((engine, ready)) => run(engine, ready),
            Err(error) => {
                let error = error.with_operation(operation);
                Pending::ready(Err(match resource {
                    Some(resource) => error.with_resource(resource),
                    None => error,
                }))
            }
        }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    /// This process's engine, started if this is the first use here.
    pub(crate) fn engine(&self) -> Result<Arc<Engine>> {
        let shared = &self.shared;
        crate::runtime::usable(&shared.closed)?;
        crate::runtime::check_descriptors();
        shared.engine.get_or_try_init(|| {
            crate::engine::start_engine(
                &shared.nodes.load(),
                &shared.settings,
                shared.external_runtime(),
                shared.host.clone(),
                Arc::clone(&shared.closed),
            )
        })
    }
}

impl Shared {
    /// The caller's runtime, in its own process; a child goes on with an engine's thread of its own.
    fn external_runtime(&self) -> Option<&tokio::runtime::Handle> {
        let here = |(pid, _): &&(ProcessEpoch, _)| *pid == current_epoch();
        self.runtime.as_ref().filter(here).map(|(_, handle)| handle)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("nodes", &self.shared.nodes.load())
            .finish_non_exhaustive()
    }
}
