//! Building a client: options, then nodes, checked together before any I/O.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::client::Client;
#[cfg(feature = "testing")]
use crate::client::Shared;
use crate::config::{
    Credentials, CredentialsProvider, CredentialsReply, CredentialsRequest, RestartGuard, Settings,
    parse_nodes,
};
#[cfg(feature = "testing")]
use crate::engine::Engine;
use crate::engine::HostHooks;
#[cfg(feature = "testing")]
use crate::engine::Parts;
use crate::error::{Error, Result};
use crate::node::{check_identity, run_on_thread};
use crate::report::Event;
#[cfg(feature = "testing")]
use crate::runtime::ProcessLocal;
use crate::runtime::Pulse;
use crate::types::{Fencing, Ttl};

/// So many calls for credentials of one client may be under way that block.
const CALLS_MAX: usize = 64;
/// Their stack: whatever is asked may be another language's interpreter.
const CALL_STACK_BYTES: usize = 2 * 1024 * 1024;

/// Options of a [`Client`], with [`ClientBuilder::connect`] at the end. An option out of bounds is
/// reported there, by its name.
///
/// ```
/// use quorlock::Client;
/// use std::time::Duration;
/// let client = Client::builder()
///     .ttl(Duration::from_secs(20))
///     .key_prefix("billing:")
///     .label("invoice-worker")
///     .connect(["memory://builder-doc"])?;
/// # drop(client);
/// # Ok::<(), quorlock::Error>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct ClientBuilder {
    settings: Settings,
    hold_max: Option<Duration>,
    wrong: Option<Error>,
    /// The names by which options were given that have two.
    named: Vec<&'static str>,
    runtime: Option<tokio::runtime::Handle>,
    host: HostHooks,
}

impl ClientBuilder {
    /// How long a lease lives without renewal: 10 ms to 24 h, 10 s by default.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        match Ttl::from_duration("ttl_ms", ttl) {
            Ok(ttl) => {
                self.settings.ttl = ttl;
            }
            Err(error) => self.wrong = self.wrong.or(Some(error)),
        }
        self
    }

    /// How long `acquire` waits at most: 30 s by default.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.settings.wait = wait;
        self
    }

    /// Whether leases are renewed in the background: yes by default.
    pub fn renew(mut self, renew: bool) -> Self {
        self.settings.renew = renew;
        self
    }

    /// How long a lease may be held in all, renewals included: 1 h by default, or the ttl where that is
    /// longer. A dead-locked process would otherwise keep its lock for ever.
    pub fn hold_max(mut self, hold_max: Duration) -> Self {
        self.hold_max = Some(hold_max);
        self
    }

    /// How often a lease may be renewed: 100,000 times by default.
    pub fn renewals_max(mut self, renewals_max: u32) -> Self {
        self.settings.renewals_max = renewals_max;
        self
    }

    /// Sets a strict limit for the response of one node. By default a call waits for a node that the majority needs
    /// for half of the ttl, and for 5 s at most. Set this option to fail sooner when nodes hang.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.settings.node_timeout = Some(timeout);
        self
    }

    /// How long making a connection may take, each phase: 1 s by default.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.settings.connect_timeout = timeout;
        self
    }

    /// What every key begins with: nothing by default. At most 256 bytes, no `{` or `}`.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.settings.key_prefix = prefix.into();
        self
    }

    /// Whether leases carry a fencing token: where the nodes can count, by default.
    pub fn fencing(mut self, fencing: Fencing) -> Self {
        self.settings.fencing = fencing;
        self
    }

    /// How long the nodes remember that a ticket's work is done: 1 h by default. At least as long
    /// as a queue may deliver a job again. Servers that keep nothing on disk forget it when they restart:
    /// with those, let this time pass between two restarts.
    pub fn ticket_retention(mut self, retention: Duration) -> Self {
        self.settings.ticket_retention = retention;
        self
    }

    /// The most callers of this client that may wait at once: 10,000 by default and at most.
    pub fn waiters_max(mut self, waiters_max: usize) -> Self {
        self.settings.waiters_max = waiters_max;
        self
    }

    /// Free text that `inspect` shows beside host, process and language of a holder.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.settings.label = label.into();
        self.by_one_name("label", "owner", "label")
    }

    /// The older name of [`ClientBuilder::label`]. Both at once are an error.
    pub fn owner(mut self, label: impl Into<String>) -> Self {
        self.settings.label = label.into();
        self.by_one_name("owner", "owner", "label")
    }

    /// Notes that an option was given by the name `given`, of its two.
    fn by_one_name(mut self, given: &'static str, older: &'static str, name: &'static str) -> Self {
        self.named.push(given);
        if self.named.contains(&older) && self.named.contains(&name) {
            let error = Error::named_twice(older, older, name);
            self.wrong = self.wrong.or(Some(error));
        }
        self
    }

    /// The language that `inspect` shows; for bindings.
    #[doc(hidden)]
    pub fn language(mut self, language: impl Into<String>) -> Self {
        self.settings.language = language.into();
        self.settings.sources.machine_cas.is_node_js = self.settings.language == "node";
        self
    }

    /// A file with the password for all nodes, in place of one in their URLs. It is read anew for each connection, so
    /// that a password which is rotated is taken without a restart; a line break at its end is no part of it.
    pub fn password_file(self, path: impl Into<PathBuf>) -> Self {
        self.source("password_file", path)
    }

    /// A file with the user to log in as, read like [`ClientBuilder::password_file`].
    pub fn user_file(self, path: impl Into<PathBuf>) -> Self {
        self.source("user_file", path)
    }

    /// Asks `ask` for credentials for each connection, some time before they run out
    /// ([`Credentials::valid_for`]), and once more where a server has refused them: for tokens of a cloud service,
    /// and for secrets out of a vault. `None` says that there are none for now; the node is away then, and it is
    /// asked again soon, as where it takes longer than 10 s. Why there are none is the function's to log.
    ///
    /// The future runs on the engine's thread and must not block; see [`ClientBuilder::credentials_blocking`].
    /// Sentinels keep the login of the URL.
    ///
    /// ```
    /// # use quorlock::{Client, Credentials};
    /// # use std::time::Duration;
    /// # async fn fetch_token(user: &str) -> Option<String> { None }
    /// let builder = Client::builder().credentials(|_node| async {
    ///     let token = fetch_token("app").await?;
    ///     let credentials = Credentials::new().user("app").password(token);
    ///     Some(credentials.valid_for(Duration::from_secs(3600)))
    /// });
    /// # drop(builder);
    /// ```
    pub fn credentials<F, A>(mut self, ask: F) -> Self
    where
        F: Fn(CredentialsRequest) -> A + Send + Sync + 'static,
        A: Future<Output = Option<Credentials>> + Send + 'static,
    {
        let provider = CredentialsProvider::new(move |request| Box::pin(ask(request)));
        self.settings.sources.credentials = Some(provider);
        self
    }

    /// Like [`ClientBuilder::credentials`], with a plain function that may take its time: it is called on a thread of
    /// its own, also several times at once.
    pub fn credentials_blocking<F>(self, ask: F) -> Self
    where
        F: Fn(CredentialsRequest) -> Option<Credentials> + Send + Sync + 'static,
    {
        let (ask, calls) = (Arc::new(ask), Arc::new(Semaphore::new(CALLS_MAX)));
        self.credentials(move |request| {
            let (ask, calls) = (Arc::clone(&ask), Arc::clone(&calls));
            async move {
                // One that hangs keeps its thread.
                let permit = calls.acquire_owned().await.ok()?;
                let call = move || {
                    let given = ask(request);
                    drop(permit);
                    given
                };
                run_on_thread("quorlock-login", CALL_STACK_BYTES, call).await?
            }
        })
    }

    /// Like [`ClientBuilder::credentials`] for bindings: `ask` begins, must not block, and has the reply given later.
    #[doc(hidden)]
    pub fn credentials_later(
        self,
        ask: impl Fn(CredentialsRequest, CredentialsReply) + Send + Sync + 'static,
    ) -> Self {
        self.credentials(move |request| {
            let (reply, given) = CredentialsReply::new();
            ask(request, reply);
            async move { given.await.ok() }
        })
    }

    /// Adds CA certificates to trust for `rediss://`, in PEM. The bundled roots, the system's store, `SSL_CERT_FILE`
    /// and `SSL_CERT_DIR` are trusted too.
    pub fn tls_ca_pem(mut self, pem: impl Into<String>) -> Self {
        self.settings.tls.ca_pem = Some(pem.into());
        self
    }

    /// The certificate this client shows to servers that ask for one, as Redis and Valkey do by default
    /// (`tls-auth-clients`), in PEM, with those between it and its authority behind it. Needs
    /// [`ClientBuilder::tls_key_pem`].
    pub fn tls_cert_pem(mut self, pem: impl Into<String>) -> Self {
        self.settings.tls.cert_pem = Some(pem.into());
        self
    }

    /// The private key of [`ClientBuilder::tls_cert_pem`], in PEM (PKCS #8, PKCS #1 or SEC 1), not encrypted. It
    /// is never shown or logged.
    pub fn tls_key_pem(mut self, pem: impl Into<String>) -> Self {
        self.settings.tls.key_pem = Some(pem.into());
        self
    }

    /// [`ClientBuilder::tls_ca_pem`] in a file, which is read anew for each connection: a certificate that is renewed
    /// is taken without a restart.
    pub fn tls_ca_file(self, path: impl Into<PathBuf>) -> Self {
        self.source("tls_ca_file", path)
    }

    /// [`ClientBuilder::tls_cert_pem`] in a file, read like [`ClientBuilder::tls_ca_file`].
    pub fn tls_cert_file(self, path: impl Into<PathBuf>) -> Self {
        self.source("tls_cert_file", path)
    }

    /// [`ClientBuilder::tls_key_pem`] in a file, read like [`ClientBuilder::tls_ca_file`].
    pub fn tls_key_file(self, path: impl Into<PathBuf>) -> Self {
        self.source("tls_key_file", path)
    }

    fn source(mut self, option: &'static str, path: impl Into<PathBuf>) -> Self {
        self.settings.sources.set(option, path.into());
        self
    }

    /// Switches the checks of certificates off. Whoever can reach the network can then read and
    /// change everything; each such node is logged as a warning and told to [`ClientBuilder::on_event`].
    pub fn tls_verify(mut self, verify: bool) -> Self {
        self.settings.tls.verify = verify;
        self
    }

    /// Whether a mutex that is released goes straight to the next caller of this client, without a word to
    /// the servers: yes by default. For 10 ms at a time, and sixteen times at most while other clients
    /// wait; each holder has a fencing token of its own. False asks the servers for every holder.
    pub fn local_handover(mut self, local_handover: bool) -> Self {
        self.settings.local_handover = local_handover;
        self.by_one_name("local_handover", "cohort", "local_handover")
    }

    /// The older name of [`ClientBuilder::local_handover`]. Both at once are an error.
    pub fn cohort(mut self, local_handover: bool) -> Self {
        self.settings.local_handover = local_handover;
        self.by_one_name("cohort", "cohort", "local_handover")
    }

    /// Whether a node that came back without its data is kept from voting until no lease from before can
    /// be valid any more: with three nodes or more, by default.
    pub fn restart_guard(mut self, guard: RestartGuard) -> Self {
        self.settings.restart_guard = guard;
        self
    }

    /// Whether a cluster of which every node answers and none has ever been used may be used at once: yes
    /// by default. False lets it wait for the longest ttl, which is safe even where all nodes lost their
    /// data together.
    pub fn assume_fresh(mut self, assume_fresh: bool) -> Self {
        self.settings.assume_fresh = assume_fresh;
        self
    }

    /// Tells `observer` of everything that happens to this client's locks, beside `tracing` and
    /// `metrics`. It is called on the engine's thread, or on a caller's, and so for different calls at the same time and in
    /// any order: it must be short and must not block.
    pub fn on_event(mut self, observer: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.host.observer = Some(Arc::new(observer));
        self
    }

    /// Feels the `pulse` of the loop that uses the locks whenever leases are renewed. A loop that
    /// does not answer for `silence_max` (100 ms at least) loses them: noticed at the next renewal, a third
    /// of the ttl later at most. Without a pulse only the hold limit frees the locks of a process that hangs.
    pub fn pulse(mut self, pulse: &Pulse, silence_max: Duration) -> Self {
        if silence_max < Duration::from_millis(100) {
            let error = Error::invalid("silence_ms_max", "must be at least 100 ms");
            self.wrong = self.wrong.or(Some(error));
        }
        self.host.watchdog = Some((pulse.clone(), silence_max));
        self
    }

    /// Says that other processes do the same work as this one, as in a pool or a cluster. An embedded node, whose
    /// locks each of them has for itself, is warned of then ([`EventKind::Unshared`](crate::EventKind::Unshared)). A
    /// forked process is known as such anyway.
    pub fn pool_worker(mut self, is_worker: bool) -> Self {
        self.host.pool_worker = is_worker;
        self
    }

    /// Runs the engine on the caller's own runtime, which needs timers and I/O, instead of the engine's
    /// thread. Renewal then stops whenever that runtime is blocked; once it is shut down, calls end with
    /// `Closed`, and a loss is told to nobody ([`crate::Guard::is_held`] goes on telling the truth). A forked
    /// child has an engine's thread of its own.
    pub fn runtime(mut self, handle: tokio::runtime::Handle) -> Self {
        self.runtime = Some(handle);
        self
    }

    /// A client over these nodes. Connections are made in the background; nothing here waits.
    ///
    /// # Errors
    /// `InvalidArgument` or `Config`, naming the option or `nodes[i]`.
    pub fn connect<S: AsRef<str>>(mut self, nodes: impl IntoIterator<Item = S>) -> Result<Client> {
        if let Some(error) = self.wrong {
            return Err(error);
        }
        let ttl = self.settings.ttl.as_duration();
        let at_least_ttl = self.settings.hold_max.max(ttl);
        self.settings.hold_max = self.hold_max.unwrap_or(at_least_ttl);
        self.settings.validate()?;
        let nodes = parse_nodes(nodes)?;
        let Settings { sources, tls, .. } = &mut self.settings;
        check_identity(sources, tls, &nodes)?;
        Client::start(nodes, self.settings, self.runtime, self.host)
    }
}

#[cfg(feature = "testing")]
impl Client {
    /// A client made of `parts`.
    pub fn from_parts(parts: Parts) -> Self {
        let (settings, closed) = (parts.settings.clone(), Arc::default());
        let engine = Engine::from_parts(parts, Arc::clone(&closed));
        let made = ProcessLocal::empty();
        // The slot is empty, so the engine just made is the one that is kept.
        drop(made.get_or_try_init(|| Ok(engine)));
        let shared = Arc::new(Shared {
            nodes: Arc::default(),
            settings,
            runtime: None,
            host: HostHooks::default(),
            closed,
            engine: made,
        });
        Client { shared }
    }
}
