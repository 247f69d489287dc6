//! The same client for code that blocks: no async runtime needed, callable from any thread.
//!
//! Each call hands its work to the engine's thread and parks the caller. Inside an async runtime,
//! or in a callback on the engine's own thread, a call returns `InvalidArgument` instead of
//! blocking what it depends on.

mod guard;
mod locks;

use std::fmt;
use std::time::Duration;

use crate::client::ClientBuilder;
use crate::config::AcquireOptions;
use crate::error::Result;
use crate::report::{FullInspection, Health, Inspection, Stats};
use crate::runtime::{Pending, check_may_block};
use crate::types::Ticket;

pub use guard::Guard;
pub use locks::{Election, Lock, ModeLock, Multi, Mutex, Once, RwLock, Semaphore};

/// A client whose calls block the calling thread. Cloning it is cheap and shares everything.
///
/// ```
/// use quorlock::blocking::Client;
/// let client = Client::connect(["memory://blocking-doc"])?;
/// let guard = client.mutex("invoice:42").acquire(())?;
/// println!("fencing token {:?}", guard.fencing_token());
/// guard.release()?;
/// # Ok::<(), quorlock::Error>(())
/// ```
///
/// *Fork*: a client made before `fork` works in the child, with an engine and connections of its
/// own; the parent's guards are inert there.
#[derive(Clone)]
pub struct Client {
    inner: crate::client::Client,
}

impl Client {
    /// See [`crate::Client::connect`].
    ///
    /// # Errors
    /// `Config`, naming the node as `nodes[i]`.
    pub fn connect<S: AsRef<str>>(nodes: impl IntoIterator<Item = S>) -> Result<Self> {
        crate::client::Client::connect(nodes).map(Self::from)
    }

    /// Options first, then [`ClientBuilder::connect`], and `Client::from` around it.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// The mutex of this name. No I/O.
    pub fn mutex(&self, name: impl Into<String>) -> Mutex {
        let inner = self.inner.mutex(name);
        Lock { inner }
    }

    /// See [`crate::Client::rwlock`].
    pub fn rwlock(&self, name: impl Into<String>) -> RwLock {
        let inner = self.inner.rwlock(name);
        RwLock { inner }
    }

    /// See [`crate::Client::once`].
    pub fn once(&self, name: impl Into<String>, retention: Duration) -> Once {
        let inner = self.inner.once(name, retention);
        Once { inner }
    }

    /// See [`crate::Client::multi`].
    pub fn multi<S: Into<String>>(&self, names: impl IntoIterator<Item = S>) -> Multi {
        let inner = self.inner.multi(names);
        Lock { inner }
    }

    /// See [`crate::Client::semaphore`].
    pub fn semaphore(&self, name: impl Into<String>, limit: u32) -> Semaphore {
        let inner = self.inner.semaphore(name, limit);
        Lock { inner }
    }

    /// See [`crate::Client::elect`].
    ///
    /// # Errors
    /// Those of [`crate::Client::elect`].
    pub fn elect(
        &self,
        name: impl AsRef<str>,
        options: impl Into<AcquireOptions>,
    ) -> Result<Election> {
        let inner = self.inner.elect(name, options)?;
        Ok(Election { inner })
    }

    /// See [`crate::Client::adopt`].
    ///
    /// # Errors
    /// Those of [`crate::Client::adopt`].
    pub fn adopt(&self, ticket: &Ticket) -> Result<Guard> {
        self.adopt_with(ticket, ())
    }

    /// See [`crate::Client::adopt_with`].
    ///
    /// # Errors
    /// Those of [`crate::Client::adopt_with`]; `InvalidArgument` inside an async runtime.
    pub fn adopt_with(&self, ticket: &Ticket, options: impl Into<AcquireOptions>) -> Result<Guard> {
        wait(|| self.inner.start_adopt(ticket, &options.into())).map(Guard::new)
    }

    /// See [`crate::Client::inspect`].
    ///
    /// # Errors
    /// Those of [`crate::Client::inspect`]; `InvalidArgument` inside an async runtime.
    pub fn inspect(&self, name: &str) -> Result<Inspection> {
        wait(|| self.inner.start_inspect(name))
    }

    /// See [`crate::Client::inspect_all`].
    ///
    /// # Errors
    /// Those of [`crate::Client::inspect_all`]; `InvalidArgument` inside an async runtime.
    pub fn inspect_all(&self, name: &str) -> Result<FullInspection> {
        wait(|| self.inner.start_inspect_all(name))
    }

    /// See [`crate::Client::health`].
    ///
    /// # Errors
    /// Those of [`crate::Client::health`]; `InvalidArgument` inside an async runtime.
    pub fn health(&self) -> Result<Health> {
        wait(|| self.inner.start_health())
    }

    /// See [`crate::Client::admit`].
    ///
    /// # Errors
    /// Those of [`crate::Client::admit`]; `InvalidArgument` inside an async runtime.
    pub fn admit(&self, node: &str) -> Result<()> {
        wait(|| self.inner.start_admit(node))
    }

    /// See [`crate::Client::change_nodes`].
    ///
    /// # Errors
    /// Those of [`crate::Client::change_nodes`]; `InvalidArgument` inside an async runtime.
    pub fn change_nodes<S: AsRef<str>>(
        &self,
        nodes: impl IntoIterator<Item = S>,
        wait: impl Into<Option<Duration>>,
    ) -> Result<()> {
        self::wait(|| self.inner.start_change_nodes(nodes, wait))
    }

    /// See [`crate::Client::stats`].
    ///
    /// # Errors
    /// Those of [`crate::Client::stats`].
    pub fn stats(&self) -> Result<Stats> {
        self.inner.stats()
    }

    /// See [`crate::Client::close`].
    ///
    /// # Errors
    /// Those of [`crate::Client::close`]; `InvalidArgument` inside an async runtime.
    pub fn close(&self, limit: Duration) -> Result<bool> {
        wait(|| self.inner.start_close(limit))
    }
}

/// Begins a call and waits for its result, where this thread may block.
fn wait<T>(begin: impl FnOnce() -> Pending<T>) -> Result<T> {
    check_may_block()?;
    begin().wait()
}

impl From<crate::client::Client> for Client {
    fn from(inner: crate::client::Client) -> Self {
        Client { inner }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
