//! Credentials and certificates that can change while a client runs.
//!
//! They come from files or from a provider function that the application supplies. This file only describes those
//! sources. The connection layer (`node/redis`) reads them for each new connection.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::config::Login;
use crate::config::MachineCas;

/// Credentials for a server, as returned by the provider that is set with
/// [`ClientBuilder::credentials`](crate::ClientBuilder::credentials). The `Debug` output omits all values.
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
    /// A certificate and its private key, in PEM format.
    pub(crate) client_certificate: Option<(String, String)>,
    /// The reason why the provider failed. If it is set, all other fields are empty.
    pub(crate) failure: Option<String>,
}

impl Credentials {
    /// Returns empty credentials. Set at least a password or a certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the ACL user. Default: the user in the node's URL.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.login.user = Some(user.into());
        self
    }

    /// Sets the password or access token.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.login.password = Some(password.into());
        self
    }

    /// Sets how long the credentials are valid from now. Default: they do not expire.
    ///
    /// Shortly before they expire, the client requests new credentials and authenticates its connection again.
    pub fn valid_for(mut self, time: Duration) -> Self {
        self.valid_for = Some(time);
        self
    }

    /// Sets a TLS client certificate, followed by any intermediate certificates, and its private key. Both are in PEM
    /// format.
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

/// The connection for which a provider is asked to supply credentials.
#[derive(Debug, Clone)]
pub struct CredentialsRequest {
    node: String,
    was_refused: bool,
}

impl CredentialsRequest {
    pub(crate) fn new(node: String, was_refused: bool) -> Self {
        CredentialsRequest { node, was_refused }
    }

    /// Returns the node's address without credentials. For a cluster, this is the address of one of its servers.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns whether the server rejected the previous credentials. If so, do not return a cached copy of them.
    pub fn was_refused(&self) -> bool {
        self.was_refused
    }
}

/// The channel through which a binding delivers credentials later, from another thread or an event loop.
///
/// Only the first answer counts. Dropping the reply without an answer means that no credentials are available.
#[derive(Debug)]
pub struct CredentialsReply(Mutex<Option<oneshot::Sender<Credentials>>>);

impl CredentialsReply {
    /// Returns a reply and the receiver of its answer.
    pub(crate) fn new() -> (Self, oneshot::Receiver<Credentials>) {
        let (give, receiver) = oneshot::channel();
        (CredentialsReply(Mutex::new(Some(give))), receiver)
    }

    /// Delivers credentials.
    pub fn give(&self, credentials: Credentials) {
        if let Some(give) = self.take() {
            // The receiver is gone if the request has timed out.
            let _ = give.send(credentials);
        }
    }

    /// Reports that no credentials are available. `why` appears in errors, so it must not contain a secret.
    pub fn fail(&self, why: impl Into<String>) {
        self.give(Credentials {
            failure: Some(why.into()),
            ..Credentials::default()
        });
    }

    /// Reports that no credentials are available, without a reason.
    pub fn refuse(&self) {
        drop(self.take());
    }

    fn take(&self) -> Option<oneshot::Sender<Credentials>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The result of a provider. It resolves to `None` if no credentials are available.
pub type CredentialsFuture = Pin<Box<dyn Future<Output = Option<Credentials>> + Send>>;

/// The application's function that supplies credentials for each connection.
#[derive(Clone)]
pub struct CredentialsProvider(Arc<dyn Fn(CredentialsRequest) -> CredentialsFuture + Send + Sync>);

impl CredentialsProvider {
    /// Wraps `provider`.
    pub fn new(
        provider: impl Fn(CredentialsRequest) -> CredentialsFuture + Send + Sync + 'static,
    ) -> Self {
        CredentialsProvider(Arc::new(provider))
    }

    pub(crate) fn fetch(&self, request: CredentialsRequest) -> CredentialsFuture {
        (self.0)(request)
    }
}

/// A file that an option such as `password_file` names. It is read again for each connection.
#[derive(Clone)]
pub struct SecretFile {
    /// The name of the option.
    pub option: &'static str,
    /// The path of the file.
    pub path: PathBuf,
    /// The content, if the file can be read only once, like a pipe.
    pub cached: Option<Arc<[u8]>>,
}

/// All sources of a client's credentials and certificates, other than its URLs and PEM options.
#[derive(Clone, Default)]
pub struct SecretSources {
    /// The files, at most one per option.
    pub files: Vec<SecretFile>,
    /// The application's provider.
    pub credentials: Option<CredentialsProvider>,
    /// The CAs that the machine trusts. They are read only once.
    pub machine_cas: MachineCas,
}

impl SecretSources {
    /// Sets the file for `option`.
    pub(crate) fn set(&mut self, option: &'static str, path: PathBuf) {
        self.files.retain(|file| file.option != option);
        self.files.push(SecretFile {
            option,
            path,
            cached: None,
        });
    }

    /// Returns the file for `option`.
    pub fn file(&self, option: &str) -> Option<&SecretFile> {
        self.files.iter().find(|file| file.option == option)
    }

    /// Returns whether there is neither a file nor a provider.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.credentials.is_none()
    }

    /// Returns whether the user or password can change, so that retrying a rejected login can succeed.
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
