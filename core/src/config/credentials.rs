//! Logins and certificates that change while a client works: where they come from.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::config::Login;
use crate::config::MachineCas;

/// What a server is logged in to with, as the function of
/// [`ClientBuilder::credentials`](crate::ClientBuilder::credentials) gives it. `Debug` shows nothing of it.
///
/// ```
/// # use quorlock::Credentials;
/// # use std::time::Duration;
/// # let token = String::new();
/// let credentials = Credentials::new().user("app").password(token).valid_for(Duration::from_secs(900));
/// assert_eq!(format!("{credentials:?}"), "Credentials { .. }");
/// ```
#[derive(Clone, Default)]
pub struct Credentials {
    pub(crate) login: Login,
    pub(crate) valid_for: Option<Duration>,
    /// A certificate and its key, in PEM.
    pub(crate) client_certificate: Option<(String, String)>,
    /// Why there are none, where nothing else is here.
    pub(crate) failure: Option<String>,
}

impl Credentials {
    /// Nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// The user, where it is not the URL's.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.login.user = Some(user.into());
        self
    }

    /// The password, or the token that stands for one.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.login.password = Some(password.into());
        self
    }

    /// For how long they are good from now on: in time before, new ones are asked for, and the connection goes on
    /// with them.
    pub fn valid_for(mut self, time: Duration) -> Self {
        self.valid_for = Some(time);
        self
    }

    /// A certificate to show to the server, with those between it and its authority, and its private key, both in
    /// PEM.
    pub fn certificate(mut self, cert_pem: impl Into<String>, key_pem: impl Into<String>) -> Self {
        self.client_certificate = Some((cert_pem.into(), key_pem.into()));
        self
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// Which connection credentials are asked for.
#[derive(Debug, Clone)]
pub struct CredentialsRequest {
    node: String,
    was_refused: bool,
}

impl CredentialsRequest {
    pub(crate) fn new(node: String, was_refused: bool) -> Self {
        CredentialsRequest { node, was_refused }
    }

    /// The node's address without user and password; in a cluster that of the server.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// True where the server refused the last login: what is kept somewhere is not good any more.
    pub fn was_refused(&self) -> bool {
        self.was_refused
    }
}

/// Where credentials are given that another thread or loop has to find. Dropped without any, there are none for now.
/// For bindings.
#[derive(Debug)]
pub struct CredentialsReply(Mutex<Option<oneshot::Sender<Credentials>>>);

impl CredentialsReply {
    /// A place to give them, and where they come out.
    pub(crate) fn new() -> (Self, oneshot::Receiver<Credentials>) {
        let (give, given) = oneshot::channel();
        (CredentialsReply(Mutex::new(Some(give))), given)
    }

    /// Gives them; only the first count.
    pub fn give(&self, credentials: Credentials) {
        if let Some(give) = self.take() {
            // Nobody waits any more where it took too long.
            let _ = give.send(credentials);
        }
    }

    /// Says that there are none for now and why, in words that hold no secret: calls fail with them.
    pub fn fail(&self, why: impl Into<String>) {
        self.give(Credentials {
            failure: Some(why.into()),
            ..Credentials::default()
        });
    }

    /// Says that there are none for now, unless some were given.
    pub fn refuse(&self) {
        drop(self.take());
    }

    fn take(&self) -> Option<oneshot::Sender<Credentials>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Credentials that are to come; nothing where there are none for now.
pub type CredentialsFuture = Pin<Box<dyn Future<Output = Option<Credentials>> + Send>>;

/// Gives credentials for each connection.
#[derive(Clone)]
pub struct CredentialsProvider(Arc<dyn Fn(CredentialsRequest) -> CredentialsFuture + Send + Sync>);

impl CredentialsProvider {
    /// One that asks this function.
    pub(crate) fn new(
        ask: impl Fn(CredentialsRequest) -> CredentialsFuture + Send + Sync + 'static,
    ) -> Self {
        CredentialsProvider(Arc::new(ask))
    }

    pub(crate) fn fetch(&self, request: CredentialsRequest) -> CredentialsFuture {
        (self.0)(request)
    }
}

/// A file that an option names. What is in it is read anew for each connection.
#[derive(Clone)]
pub struct SecretFile {
    /// The option.
    pub option: &'static str,
    /// Where it is.
    pub path: PathBuf,
    /// What was in it, where it can be read only once, as a pipe can.
    pub cached: Option<Arc<[u8]>>,
}

/// Where logins and certificates come from that change while the client works.
#[derive(Clone, Default)]
pub struct SecretSources {
    /// Files, one for an option at most.
    pub files: Vec<SecretFile>,
    /// What is asked for credentials.
    pub credentials: Option<CredentialsProvider>,
    /// The CAs that the machine trusts, which are read once.
    pub machine_cas: MachineCas,
}

impl SecretSources {
    /// Takes the file at `path` for `option`.
    pub(crate) fn set(&mut self, option: &'static str, path: PathBuf) {
        self.files.retain(|file| file.option != option);
        self.files.push(SecretFile {
            option,
            path,
            cached: None,
        });
    }

    /// The file that `option` names.
    pub fn file(&self, option: &str) -> Option<&SecretFile> {
        self.files.iter().find(|file| file.option == option)
    }

    /// True where there is nothing to ask and nothing to read.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.credentials.is_none()
    }

    /// True where a refused login may be another the next time.
    pub fn can_rotate_login(&self) -> bool {
        let named = |option| self.file(option).is_some();
        self.credentials.is_some() || named("user_file") || named("password_file")
    }
}

impl fmt::Debug for SecretSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = self.files.iter().map(|file| (file.option, &file.path));
        f.debug_map()
            .entries(files)
            .entries(self.credentials.iter().map(|_| ("credentials", "asked")))
            .finish()
    }
}
