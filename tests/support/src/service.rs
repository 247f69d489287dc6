//! Emulates a managed Redis service with a proxy that rewrites commands and can switch to another server.

mod frames;
mod link;
mod presets;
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
pub use rule::{Change, Decision, Rule};

/// A proxy that makes a real server behave like a managed service. Its [`Rule`]s decide whether it forwards a command,
/// answers the command itself, or changes the reply. Pipelined replies stay in order. Dropping the service stops it.
pub struct Service {
    shared: Arc<Shared>,
    port: PortReservation,
    is_tls: bool,
    quit: Option<watch::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// Options for starting a [`Service`].
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    upstreams: Vec<SocketAddr>,
    rules: Vec<Rule>,
    tls: Option<TlsFiles>,
    keeps_connections: bool,
}

struct Shared {
    state: Mutex<State>,
    /// Notifies the connections of each new configuration version.
    versions: watch::Sender<u64>,
    keeps_connections: bool,
}

struct State {
    upstreams: Vec<SocketAddr>,
    rules: Vec<Rule>,
    idle_max: Option<Duration>,
    /// The configuration version, which increases with each change.
    version: u64,
    /// The configuration version in which the upstream servers last changed.
    switched_at: u64,
    connections: u64,
    /// The configuration version that each open connection has applied.
    links: BTreeMap<u64, u64>,
    errors: Vec<String>,
}

impl ServiceOptions {
    /// Returns options for a proxy in front of `server`, without any rules.
    pub fn new(server: &Server) -> ServiceOptions {
        ServiceOptions {
            upstreams: vec![server.addr()],
            rules: Vec::new(),
            tls: None,
            keeps_connections: false,
        }
    }

    /// Assigns new connections to these servers in turn, like active replicas behind one address.
    pub fn round_robin(servers: &[Server]) -> ServiceOptions {
        let mut options = ServiceOptions::new(&servers[0]);
        options.upstreams = servers.iter().map(Server::addr).collect();
        options
    }

    /// Adds a rule.
    #[must_use]
    pub fn rule(mut self, rule: Rule) -> ServiceOptions {
        self.rules.push(rule);
        self
    }

    /// Terminates TLS in the proxy, so the server needs no TLS support. Client certificates are not requested.
    #[must_use]
    pub fn tls(mut self, files: TlsFiles) -> ServiceOptions {
        self.tls = Some(files);
        self
    }

    /// Keeps clients connected if the server exits. Pending commands fail, and new commands wait for a server.
    #[must_use]
    pub fn keeps_connections(mut self) -> ServiceOptions {
        self.keeps_connections = true;
        self
    }

    /// Starts the service. Panics if that fails.
    pub fn start(self) -> Service {
        Service::try_start(self).unwrap_or_else(|error| panic!("cannot start the service: {error}"))
    }
}

impl Service {
    /// Starts a service in front of `server`, with one rule.
    pub fn start(server: &Server, rule: Rule) -> Service {
        ServiceOptions::new(server).rule(rule).start()
    }

    fn try_start(options: ServiceOptions) -> io::Result<Service> {
        let acceptor = options.tls.as_ref().map(acceptor).transpose()?;
        let (port, listener) = PortReservation::listen()?;
        listener.set_nonblocking(true)?;
        let state = State {
            upstreams: options.upstreams,
            rules: options.rules,
            idle_max: None,
            version: 1,
            switched_at: 1,
            connections: 0,
            links: BTreeMap::new(),
            errors: Vec::new(),
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            versions: watch::Sender::new(1),
            keeps_connections: options.keeps_connections,
        });
        let (quit, end) = watch::channel(());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let is_tls = acceptor.is_some();
        let serving = accept(Arc::clone(&shared), listener, acceptor, end);
        let thread = thread::Builder::new()
            .name("service".to_owned())
            // The connections are tasks of this runtime, so they close when it shuts down.
            .spawn(move || runtime.block_on(serving))?;
        Ok(Service {
            shared,
            port,
            is_tls,
            quit: Some(quit),
            thread: Some(thread),
        })
    }

    /// Returns the address that clients connect to.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// `redis://127.0.0.1:port`, or `rediss://` with TLS.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "rediss" } else { "redis" };
        format!("{scheme}://{}", self.addr())
    }

    /// Switches all connections to another server without disconnecting the clients, as in a failover. The old server
    /// first answers the pending commands, if it is still running. When this returns, no connection uses the old
    /// server.
    pub fn switch_to(&self, server: &Server) {
        self.reconfigure(|state| {
            state.upstreams = vec![server.addr()];
            state.switched_at = state.version;
        });
    }

    /// Replaces the rules, for existing connections too.
    pub fn set_rules(&self, rules: impl IntoIterator<Item = Rule>) {
        let rules = rules.into_iter().collect();
        self.reconfigure(|state| state.rules = rules);
    }

    /// Closes connections that are idle for `after`, as a load balancer does. This includes subscribed connections.
    pub fn set_idle_timeout(&self, after: Duration) {
        self.reconfigure(|state| state.idle_max = Some(after));
    }

    fn reconfigure(&self, change: impl FnOnce(&mut State)) {
        let version = {
            let mut state = lock(&self.shared.state);
            state.version += 1;
            change(&mut state);
            state.version
        };
        self.shared.versions.send_replace(version);
        eventually(
            Duration::from_secs(10),
            "all connections apply the change",
            || {
                let state = lock(&self.shared.state);
                state.links.values().all(|followed| *followed >= version)
            },
        );
    }

    /// Returns the total number of accepted connections.
    pub fn connections(&self) -> u64 {
        lock(&self.shared.state).connections
    }

    /// Returns all error replies that clients received, from the rules or from the server.
    pub fn errors(&self) -> Vec<String> {
        lock(&self.shared.state).errors.clone()
    }
}

impl State {
    /// Returns the upstream server for a connection.
    fn upstream(&self, link: u64) -> SocketAddr {
        let turn = usize::try_from(link).expect("few connections");
        self.upstreams[turn % self.upstreams.len()]
    }

    /// Returns the configuration version, and new handlers of the current rules for one connection.
    fn begin(&self) -> (u64, Vec<rule::Handler>) {
        (
            self.version,
            self.rules.iter().flat_map(Rule::begin).collect(),
        )
    }
}

impl Shared {
    fn note_version(&self, link: u64, version: u64) {
        lock(&self.state).links.insert(link, version);
    }

    fn note(&self, reply: &Reply) {
        if let Some(message) = reply.error() {
            lock(&self.state).errors.push(message.to_owned());
        }
    }
}

fn acceptor(files: &TlsFiles) -> io::Result<TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(&files.certificate)
        .and_then(Iterator::collect)
        .map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_file(&files.key).map_err(io::Error::other)?;
    #[allow(deprecated, reason = "the engine also uses ring")]
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(io::Error::other)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Accepts connections until the service is dropped.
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
            // An error means that the client or the server disconnected.
            let _ = serve_client(&shared, id, client, acceptor).await;
            lock(&shared.state).links.remove(&id);
        });
    }
}

async fn serve_client(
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
