//! The client: what users call. Its rooms, and which may import which, are in `docs/architecture.md`.

mod builder;
mod spans;

pub use builder::ClientBuilder;
pub use spans::{span_from_ms, span_from_seconds};

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use crate::config::{AcquireOptions, NodeAddress, Settings, node_change_wait, parse_nodes};
use crate::engine::{Engine, HostHooks};
use crate::error::{Error, ErrorKind, Result};
use crate::guard::Guard;
use crate::node::check_urls;
use crate::protocol::{Command, MarkerOp, Reply};
use crate::quorum::{NodeSet, Round};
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

    /// Goes on to another list of nodes, while locks are held and waited for: `nodes` is the whole new list, as
    /// [`Client::connect`] takes it, with one node more or one less than before. The order does not matter.
    ///
    /// Ends once every lock of this client stands on the new list. **Only when that is so in every process may any of them
    /// take the next step**: a majority of one list and one of the next share a node, and two steps apart they need
    /// not. A node that is added has no vote for the longest ttl in use, as after a restart. The client goes on with its
    /// old list until then, and where that takes longer than `wait`, nothing has changed. `None` waits for as long as
    /// [`ClientBuilder::wait`](crate::ClientBuilder::wait) says.
    ///
    /// To rename a server, replace its address in one call, or add the new address and then remove the old one. The client
    /// verifies that both addresses reach the same server. The server keeps its locks and has one vote throughout.
    ///
    /// The list that it has already is no error: it ends once every lock stands on it.
    ///
    /// ```
    /// # use quorlock::blocking::Client;
    /// let client = Client::connect(["memory://change-a", "memory://change-b"])?;
    /// let guard = client.mutex("invoice:42").acquire(())?;
    /// client.change_nodes(["memory://change-b"], None)?;
    /// assert!(guard.is_held());
    /// # Ok::<(), quorlock::Error>(())
    /// ```
    ///
    /// # Errors
    /// `Config` where the list is wrong, differs by more than one node, or another change is under way: the old list stays.
    /// `QuorumUnavailable` where the new list cannot serve in time: the old one stays. `Timeout` where the new list is in
    /// use and some locks do not stand on it yet: call again with the same list. `InvalidArgument` for a `wait` above
    /// seven days, `Closed`.
    pub async fn change_nodes<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: impl Into<Option<Duration>>,
    ) -> Result<()> {
        self.start_change_nodes(nodes, wait).await
    }

    /// Begins [`Client::change_nodes`]. Dropped before the new list is in use, the old one stays.
    pub fn start_change_nodes<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: impl Into<Option<Duration>>,
    ) -> Pending<()> {
        let ready = self.validate_node_change(nodes, wait.into());
        let listed = Arc::clone(&self.shared.nodes);
        self.start_call(("change_nodes", None), ready, |engine, (wanted, wait)| {
            let changing = Arc::clone(&engine);
            engine.calls.run(async move {
                let keep = |nodes: &[NodeAddress]| listed.store(Arc::new(nodes.to_vec()));
                changing.change_nodes(wanted, wait, keep).await
            })
        })
    }

    fn validate_node_change<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: Option<Duration>,
    ) -> Result<(Vec<NodeAddress>, Duration)> {
        let wanted = parse_nodes(nodes)?;
        check_urls(&self.settings().sources, &wanted)?;
        let wait = node_change_wait(self.settings(), wait)?;
        self.engine()?.validate_change(&wanted)?;
        Ok((wanted, wait))
    }

    /// Lets a node vote that is kept from voting because it came back without its data. Every client
    /// counts its answers from then on.
    ///
    /// Only where no lease from before the restart can be valid any more, or none matters: a lease that
    /// the node forgot may be given to a second holder.
    ///
    /// # Errors
    /// `InvalidArgument` where `node` is none of the client's nodes, as `health` names them, or where no
    /// node is kept from voting (`restart_guard`); `QuorumUnavailable` where it does not answer, `Closed`.
    pub async fn admit(&self, node: &str) -> Result<()> {
        self.start_admit(node).await
    }

    /// Begins [`Client::admit`].
    pub fn start_admit(&self, node: &str) -> Pending<()> {
        self.start_call(
            ("admit", None),
            self.resolve_node(node),
            |engine, (nodes, index)| engine.calls.run(async move { admit(&nodes, index).await }),
        )
    }

    fn resolve_node(&self, node: &str) -> Result<(Arc<NodeSet>, usize)> {
        // Also one that is being added to the list.
        let nodes = Arc::clone(&self.engine()?.membership.newest().borrow());
        if nodes.env.markers.is_none() {
            let message = "no node is kept from voting: restart_guard is off, or auto with fewer than three nodes";
            return Err(Error::invalid("node", message));
        }
        // However it is written, with a password or without.
        let wanted = NodeAddress::parse("node", node).map(|address| address.to_string());
        let index = nodes.all.iter().position(|one| {
            one.address() == node
                || wanted
                    .as_deref()
                    .is_ok_and(|wanted| wanted == one.address())
        });
        let unknown = || Error::invalid("node", "is none of the nodes of this client");
        Ok((nodes, index.ok_or_else(unknown)?))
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

async fn admit(nodes: &Arc<NodeSet>, index: usize) -> Result<()> {
    let timeout = nodes.env.settings.connect_timeout;
    nodes.wait_connected(Instant::now() + timeout).await;
    let Some(terms) = &nodes.env.markers else {
        return Ok(());
    };
    let mut round = Round::new(nodes, timeout);
    let mark = terms.mark(MarkerOp::Admit, &*nodes.env.entropy);
    round.send(index, &Command::Marker(mark).into());
    match round.next().await.map(|answered| answered.result) {
        Some(Ok(Reply::Marker(_))) => Ok(()),
        _ => {
            let error = Error::new(
                ErrorKind::QuorumUnavailable,
                "the node did not admit itself",
            );
            Err(error
                .with_operation("admit")
                .with_outcomes(round.outcomes()))
        }
    }
}
