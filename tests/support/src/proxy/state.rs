//! The state that a `Proxy` shares with its connection tasks.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::interceptor::Interceptor;
use super::{Flow, NewConnections};
use crate::lock;

const MARKS_MAX: usize = 65_536;
/// The time limit for the proxy's thread to apply a change. On an idle machine, that takes about a millisecond.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A chunk of a client's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The connection's index, from 0 in order of acceptance.
    pub connection: u64,
    /// When the proxy read it.
    pub at: Instant,
    /// How many bytes it has.
    pub bytes: usize,
}

/// The direction of traffic on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Requests,
    Replies,
}

/// The controls of one connection.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) id: u64,
    pub(crate) requests: watch::Sender<Flow>,
    pub(crate) replies: watch::Sender<Flow>,
    pub(crate) cut: watch::Sender<bool>,
}

/// Byte counts of one direction, summed over all connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bytes {
    pub(crate) read: u64,
    pub(crate) waiting: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ByteCounts {
    pub(crate) requests: Bytes,
    pub(crate) replies: Bytes,
}

#[derive(Debug)]
pub(crate) struct ProxyState {
    pub(crate) seed: u64,
    pub(crate) interceptor: OnceLock<Interceptor>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    upstream: SocketAddr,
    /// The initial flows of a new connection.
    requests: Flow,
    replies: Flow,
    /// The setting that the acceptor has applied.
    policy: NewConnections,
    links: BTreeMap<u64, Arc<Link>>,
    dials: Vec<Instant>,
    counts: ByteCounts,
    marks: VecDeque<Mark>,
}

impl ProxyState {
    pub(crate) fn new(upstream: SocketAddr, seed: u64) -> ProxyState {
        let state = State {
            upstream,
            requests: Flow::Pass,
            replies: Flow::Pass,
            policy: NewConnections::Accept,
            links: BTreeMap::new(),
            dials: Vec::new(),
            counts: ByteCounts::default(),
            marks: VecDeque::new(),
        };
        ProxyState {
            seed,
            interceptor: OnceLock::new(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    pub(crate) fn redirect(&self, upstream: SocketAddr) {
        lock(&self.state).upstream = upstream;
    }

    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        lock(&self.state).links.values().cloned().collect()
    }

    pub(crate) fn dial_times(&self) -> Vec<Instant> {
        lock(&self.state).dials.clone()
    }

    pub(crate) fn counts(&self) -> ByteCounts {
        lock(&self.state).counts
    }

    pub(crate) fn request_marks(&self) -> Vec<Mark> {
        lock(&self.state).marks.iter().copied().collect()
    }

    pub(crate) fn clear_request_marks(&self) {
        lock(&self.state).marks.clear();
    }

    /// Sets the flow of new connections, and optionally of existing ones. One lock covers both, so that a connection
    /// that opens concurrently is not missed.
    pub(crate) fn set_for_new(&self, direction: Direction, flow: Flow, existing_too: bool) {
        let mut state = lock(&self.state);
        match direction {
            Direction::Requests => state.requests = flow,
            Direction::Replies => state.replies = flow,
        }
        if existing_too {
            state
                .links
                .values()
                .for_each(|link| link.set(direction, flow));
        }
    }

    /// Cuts these connections, and waits until they are closed.
    pub(crate) fn cut(&self, links: &[Arc<Link>]) {
        for link in links {
            link.cut.send_replace(true);
        }
        self.wait(|state| links.iter().all(|link| !state.links.contains_key(&link.id)));
    }

    pub(crate) fn wait_for_policy(&self, policy: NewConnections) {
        self.wait(|state| state.policy == policy);
    }

    fn wait(&self, done: impl Fn(&State) -> bool) {
        let state = lock(&self.state);
        let waited = self
            .changed
            .wait_timeout_while(state, APPLY_TIMEOUT, |state| !done(state));
        let (_state, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        assert!(
            !waited.timed_out(),
            "the proxy's thread did not apply the change"
        );
    }

    pub(crate) fn note_policy(&self, policy: NewConnections) {
        lock(&self.state).policy = policy;
        self.changed.notify_all();
    }

    /// Counts a connection that is reset immediately.
    pub(crate) fn note_dial(&self) {
        lock(&self.state).dials.push(Instant::now());
    }

    /// Registers a new connection. Returns its controls and the address of its server.
    pub(crate) fn open(&self) -> (Arc<Link>, SocketAddr) {
        let mut state = lock(&self.state);
        let id = state.dials.len() as u64;
        state.dials.push(Instant::now());
        let link = Arc::new(Link {
            id,
            requests: watch::Sender::new(state.requests),
            replies: watch::Sender::new(state.replies),
            cut: watch::Sender::new(false),
        });
        state.links.insert(id, Arc::clone(&link));
        (link, state.upstream)
    }

    pub(crate) fn note_closed(&self, id: u64) {
        lock(&self.state).links.remove(&id);
        self.changed.notify_all();
    }

    pub(crate) fn note_read(&self, link: &Link, direction: Direction, bytes: usize) {
        let at = Instant::now();
        let mut state = lock(&self.state);
        let counts = state.counts.of(direction);
        counts.read += bytes as u64;
        counts.waiting += bytes as u64;
        if direction == Direction::Requests {
            if state.marks.len() == MARKS_MAX {
                state.marks.pop_front();
            }
            state.marks.push_back(Mark {
                connection: link.id,
                at,
                bytes,
            });
        }
    }

    /// Records that buffered bytes were forwarded or discarded.
    pub(crate) fn note_drained(&self, direction: Direction, bytes: usize) {
        lock(&self.state).counts.of(direction).waiting -= bytes as u64;
    }
}

impl ByteCounts {
    fn of(&mut self, direction: Direction) -> &mut Bytes {
        match direction {
            Direction::Requests => &mut self.requests,
            Direction::Replies => &mut self.replies,
        }
    }
}

impl Link {
    pub(crate) fn set(&self, direction: Direction, flow: Flow) {
        match direction {
            Direction::Requests => self.requests.send_replace(flow),
            Direction::Replies => self.replies.send_replace(flow),
        };
    }

    pub(crate) fn watch(&self, direction: Direction) -> watch::Receiver<Flow> {
        match direction {
            Direction::Requests => self.requests.subscribe(),
            Direction::Replies => self.replies.subscribe(),
        }
    }
}
