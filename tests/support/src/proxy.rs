//! A TCP proxy that injects network faults.

mod acceptor;
mod flow;
mod forward;
mod interceptor;
mod scope;
mod state;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::PortReservation;

pub use acceptor::NewConnections;
pub use flow::Flow;
use interceptor::Interceptor;
pub use interceptor::Verdict;
pub use scope::Scope;
use scope::Selection;
pub use state::Mark;
use state::ProxyState;

/// A TCP proxy for one server, with a dedicated loopback port and thread. Initially it forwards all traffic. A test can
/// set and remove faults at any time, and they apply to the traffic from then on.
///
/// A [`Scope`] selects the affected connections: [`Proxy::all`], [`Proxy::existing`] or [`Proxy::new_connections`]. The
/// proxy does not parse RESP. It delays or drops chunks, each of which is the result of one socket read.
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<ProxyState>,
    port: PortReservation,
    policy: Option<watch::Sender<NewConnections>>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy for one server. Random delays use the seed 0.
    pub fn start(upstream: SocketAddr) -> Proxy {
        Proxy::start_seeded(upstream, 0)
    }

    /// Starts a proxy with a seed. Each connection and direction gets the same random delays in every run.
    pub fn start_seeded(upstream: SocketAddr, seed: u64) -> Proxy {
        Proxy::try_start(upstream, seed)
            .unwrap_or_else(|error| panic!("cannot start a proxy for {upstream}: {error}"))
    }

    fn try_start(upstream: SocketAddr, seed: u64) -> io::Result<Proxy> {
        let (port, listener) = PortReservation::listen()?;
        listener.set_nonblocking(true)?;
        let shared = Arc::new(ProxyState::new(upstream, seed));
        let (policy, policies) = watch::channel(NewConnections::Accept);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let serving = acceptor::serve(Arc::clone(&shared), listener, port.addr(), policies);
        let thread = thread::Builder::new()
            .name("proxy".to_owned())
            // The connections are tasks of this runtime, so they close when it shuts down.
            .spawn(move || runtime.block_on(serving))?;
        Ok(Proxy {
            shared,
            port,
            policy: Some(policy),
            thread: Some(thread),
        })
    }

    /// Returns the address that clients connect to.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// `redis://127.0.0.1:port` of the proxy.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr())
    }

    /// Connections accepted from now on go to another server.
    pub fn redirect(&self, upstream: SocketAddr) {
        self.shared.redirect(upstream);
    }

    /// Calls `decide` before it forwards each chunk of a client's bytes. The proxy forwards nothing during the call.
    /// Panics if the proxy already has an interceptor.
    pub fn intercept(&self, decide: impl Fn(&[u8]) -> Verdict + Send + Sync + 'static) {
        let result = self.shared.interceptor.set(Interceptor(Box::new(decide)));
        assert!(result.is_ok(), "the proxy already has an interceptor");
    }

    /// Selects all current and future connections.
    pub fn all(&self) -> Scope {
        Scope::new(&self.shared, Selection::All)
    }

    /// Selects only the current connections. Keep the value to remove their faults later.
    pub fn existing(&self) -> Scope {
        Scope::new(&self.shared, Selection::These(self.shared.links()))
    }

    /// Calls `connect`. Returns its result, and the connections that were opened during the call and are still open.
    pub fn opened_by<T>(proxies: &[Proxy], connect: impl FnOnce() -> T) -> (T, Vec<Scope>) {
        let before: Vec<_> = proxies.iter().map(|proxy| proxy.shared.links()).collect();
        let connected = connect();
        let scopes = proxies.iter().zip(before).map(|(proxy, before)| {
            let mut links = proxy.shared.links();
            links.retain(|link| before.iter().all(|old| old.id != link.id));
            Scope::new(&proxy.shared, Selection::These(links))
        });
        (connected, scopes.collect())
    }

    /// Selects only future connections.
    pub fn new_connections(&self) -> Scope {
        Scope::new(&self.shared, Selection::New)
    }

    /// [`Scope::requests`] of [`Proxy::all`].
    pub fn requests(&self, flow: Flow) {
        self.all().requests(flow);
    }

    /// [`Scope::replies`] of [`Proxy::all`].
    pub fn replies(&self, flow: Flow) {
        self.all().replies(flow);
    }

    /// [`Scope::both`] of [`Proxy::all`].
    pub fn both(&self, flow: Flow) {
        self.all().both(flow);
    }

    /// Removes all faults and accepts new connections. Held bytes are forwarded in order. Discarded bytes stay lost,
    /// and delayed bytes keep their delay.
    pub fn pass(&self) {
        self.all().pass();
        self.on_connect(NewConnections::Accept);
    }

    /// [`Scope::cut`] of [`Proxy::existing`].
    pub fn cut(&self) {
        self.existing().cut();
    }

    /// [`Scope::hold_replies_then_cut`] of [`Proxy::existing`].
    pub fn hold_replies_then_cut(&self) {
        self.existing().hold_replies_then_cut(Duration::ZERO);
    }

    /// Sets how new connections are handled, and waits until the setting is in effect.
    pub fn on_connect(&self, new: NewConnections) {
        if let Some(policy) = &self.policy {
            policy.send_replace(new);
            self.shared.wait_for_policy(new);
        }
    }

    /// Returns the total number of accepted connections, including those that were reset. The proxy cannot count the
    /// attempts that the kernel rejects for [`NewConnections::Refuse`]. Use [`NewConnections::Reset`] to count
    /// attempts.
    pub fn connections(&self) -> usize {
        self.shared.dial_times().len()
    }

    /// How many connections are open now.
    pub fn open_connections(&self) -> usize {
        self.shared.links().len()
    }

    /// When each connection was accepted.
    pub fn dial_times(&self) -> Vec<Instant> {
        self.shared.dial_times()
    }

    /// How many bytes clients have sent.
    pub fn request_bytes(&self) -> u64 {
        self.shared.counts().requests.read
    }

    /// How many bytes the server has sent.
    pub fn reply_bytes(&self) -> u64 {
        self.shared.counts().replies.read
    }

    /// Returns the number of request bytes that are currently delayed or held.
    pub fn requests_waiting(&self) -> u64 {
        self.shared.counts().requests.waiting
    }

    /// Returns the number of reply bytes that are currently delayed or held. Above zero, the server has run a command.
    pub fn replies_waiting(&self) -> u64 {
        self.shared.counts().replies.waiting
    }

    /// Returns the arrival time and connection of the last 65,536 request chunks.
    pub fn request_marks(&self) -> Vec<Mark> {
        self.shared.request_marks()
    }

    /// Clears [`Proxy::request_marks`].
    pub fn clear_request_marks(&self) {
        self.shared.clear_request_marks();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Closing the channel makes the acceptor exit.
        self.policy.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
