//! A server as a service that is rented: other rules, and a front that may go on with another server.

mod frames;
mod kinds;
mod link;
mod rule;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::socket::ShutdownOnDrop;
use crate::{PortReservation, Reply, Server, TlsFiles, eventually, lock};

use frames::Frames;
pub use rule::{Change, Rule, Ruling};

/// Stands on a loopback port of its own before a real server, and answers as its [`Rule`]s say: each command is passed
/// on, answered here, or its answer is changed. The order of a pipeline is kept. It ends when it is dropped.
pub struct Service {
    shared: Arc<Shared>,
    port: PortReservation,
    is_tls: bool,
    quit: Option<watch::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// How a service is to be.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    upstreams: Vec<SocketAddr>,
    rules: Vec<Rule>,
    tls: Option<TlsFiles>,
    keeps_connections: bool,
    idle_max: Option<Duration>,
}

struct Shared {
    state: Mutex<State>,
    /// The number of the last order, for connections that wait for something.
    news: watch::Sender<u64>,
    keeps_connections: bool,
    idle_max: Option<Duration>,
}

struct State {
    upstreams: Vec<SocketAddr>,
    rules: Vec<Rule>,
    /// Counts what was ordered while it runs.
    orders: u64,
    /// The order by which the servers became others.
    moved: u64,
    connections: u64,
    /// Those that are open, with the last order that each follows.
    links: BTreeMap<u64, u64>,
    refusals: Vec<String>,
}

impl ServiceOptions {
    /// Before this server, and like it in everything.
    pub fn before(server: &Server) -> ServiceOptions {
        ServiceOptions {
            upstreams: vec![server.addr()],
            rules: Vec::new(),
            tls: None,
            keeps_connections: false,
            idle_max: None,
        }
    }

    /// Each new connection meets the next of these servers, as with active replicas behind one address.
    pub fn before_each_of(servers: &[Server]) -> ServiceOptions {
        let mut options = ServiceOptions::before(&servers[0]);
        options.upstreams = servers.iter().map(Server::addr).collect();
        options
    }

    /// One more rule.
    #[must_use]
    pub fn rule(mut self, rule: Rule) -> ServiceOptions {
        self.rules.push(rule);
        self
    }

    /// Clients speak TLS with it, whatever the server can. Their certificates are not asked for.
    #[must_use]
    pub fn tls(mut self, files: TlsFiles) -> ServiceOptions {
        self.tls = Some(files);
        self
    }

    /// Clients stay connected when the server ends: what they wait for fails, and what they send waits for a server.
    #[must_use]
    pub fn keeps_connections(mut self) -> ServiceOptions {
        self.keeps_connections = true;
        self
    }

    /// Connections end on which nothing is said for so long, as load balancers have it. Channels are no exception.
    #[must_use]
    pub fn ends_idle_connections(mut self, after: Duration) -> ServiceOptions {
        self.idle_max = Some(after);
        self
    }

    /// Starts it; panics with the reason if that fails.
    pub fn start(self) -> Service {
        Service::try_start(self).unwrap_or_else(|error| panic!("no service: {error}"))
    }
}

impl Service {
    /// Stands before this server with one rule.
    pub fn start(server: &Server, rule: Rule) -> Service {
        ServiceOptions::before(server).rule(rule).start()
    }

    fn try_start(options: ServiceOptions) -> io::Result<Service> {
        let acceptor = options.tls.as_ref().map(acceptor).transpose()?;
        let (port, listener) = PortReservation::listen()?;
        listener.set_nonblocking(true)?;
        let state = State {
            upstreams: options.upstreams,
            rules: options.rules,
            orders: 1,
            moved: 1,
            connections: 0,
            links: BTreeMap::new(),
            refusals: Vec::new(),
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            news: watch::Sender::new(1),
            keeps_connections: options.keeps_connections,
            idle_max: options.idle_max,
        });
        let (quit, end) = watch::channel(());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let is_tls = acceptor.is_some();
        let serving = accept(Arc::clone(&shared), listener, acceptor, end);
        let thread = thread::Builder::new()
            .name("service".to_owned())
            // The connections are tasks of this runtime and end with it.
            .spawn(move || runtime.block_on(serving))?;
        Ok(Service {
            shared,
            port,
            is_tls,
            quit: Some(quit),
            thread: Some(thread),
        })
    }

    /// Where clients connect.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// `redis://127.0.0.1:port`, or `rediss://` with TLS.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "rediss" } else { "redis" };
        format!("{scheme}://{}", self.addr())
    }

    /// Goes on with another server, as after a failover: new connections go there, and so do those that exist, of which
    /// clients notice nothing. What was sent before is answered by the old server first, if it still lives. When this
    /// returns, nobody talks to the old one any more.
    pub fn go_on_with(&self, server: &Server) {
        self.order(|state| {
            state.upstreams = vec![server.addr()];
            state.moved = state.orders;
        });
    }

    /// From now on other rules hold, on the connections that exist as well.
    pub fn follow(&self, rules: impl IntoIterator<Item = Rule>) {
        let rules = rules.into_iter().collect();
        self.order(|state| state.rules = rules);
    }

    fn order(&self, change: impl FnOnce(&mut State)) {
        let orders = {
            let mut state = lock(&self.shared.state);
            state.orders += 1;
            change(&mut state);
            state.orders
        };
        self.shared.news.send_replace(orders);
        eventually(Duration::from_secs(10), "the service goes on", || {
            let state = lock(&self.shared.state);
            state.links.values().all(|followed| *followed >= orders)
        });
    }

    /// How many connections were accepted: how often clients have dialled.
    pub fn connections(&self) -> u64 {
        lock(&self.shared.state).connections
    }

    /// Every error that clients were answered, by the rules or by the server.
    pub fn refusals(&self) -> Vec<String> {
        lock(&self.shared.state).refusals.clone()
    }
}

impl State {
    /// The server of a connection.
    fn upstream(&self, link: u64) -> SocketAddr {
        let turn = usize::try_from(link).expect("few connections");
        self.upstreams[turn % self.upstreams.len()]
    }

    /// The last order, and the rules of now for one connection.
    fn begin(&self) -> (u64, Vec<rule::Judge>) {
        (
            self.orders,
            self.rules.iter().flat_map(Rule::begin).collect(),
        )
    }
}

impl Shared {
    fn note_orders(&self, link: u64, orders: u64) {
        lock(&self.state).links.insert(link, orders);
    }

    fn note(&self, reply: &Reply) {
        if let Some(message) = reply.error() {
            lock(&self.state).refusals.push(message.to_owned());
        }
    }
}

fn acceptor(files: &TlsFiles) -> io::Result<TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(&files.certificate)
        .and_then(Iterator::collect)
        .map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_file(&files.key).map_err(io::Error::other)?;
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(io::Error::other)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Serves until nobody wants the service any more.
async fn accept(
    shared: Arc<Shared>,
    listener: std::net::TcpListener,
    acceptor: Option<TlsAcceptor>,
    mut end: watch::Receiver<()>,
) {
    let listener = TcpListener::from_std(listener).expect("a non-blocking listener");
    let listener = ShutdownOnDrop(listener);
    loop {
        let client = tokio::select! {
            _ = end.changed() => return,
            accepted = listener.0.accept() => match accepted {
                Ok((client, _)) => ShutdownOnDrop(client),
                Err(_) => continue,
            },
        };
        let (shared, acceptor) = (Arc::clone(&shared), acceptor.clone());
        let id = {
            let mut state = lock(&shared.state);
            state.connections += 1;
            state.connections - 1
        };
        tokio::spawn(async move {
            // How it ends is of no interest: one of the two has gone.
            let _ = welcome(&shared, id, client, acceptor).await;
            lock(&shared.state).links.remove(&id);
        });
    }
}

async fn welcome(
    shared: &Arc<Shared>,
    id: u64,
    client: ShutdownOnDrop<TcpStream>,
    acceptor: Option<TlsAcceptor>,
) -> io::Result<()> {
    client.0.set_nodelay(true)?;
    let client = match acceptor {
        Some(acceptor) => Frames::new(acceptor.accept(client).await?),
        None => Frames::new(client),
    };
    link::serve(Arc::clone(shared), id, client).await
}

impl Drop for Service {
    fn drop(&mut self) {
        self.quit.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("addr", &self.addr())
            .finish_non_exhaustive()
    }
}
