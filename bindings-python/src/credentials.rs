//! Passes a connection's request for credentials to Python, and the reply back to the engine.

use std::sync::Arc;

use pyo3::prelude::*;
use quorlock::{Credentials, CredentialsReply, CredentialsRequest};

use crate::arguments::{span, text};
use crate::errors::Raising;

/// A connection's pending request for credentials. Dropping it without a reply fails the connection attempt.
pub(crate) struct Asked {
    request: CredentialsRequest,
    reply: CredentialsReply,
}

impl Asked {
    pub(crate) fn new(request: CredentialsRequest, reply: CredentialsReply) -> Arc<Self> {
        Arc::new(Asked { request, reply })
    }
}

/// The Python handle of a pending request for credentials.
#[pyclass(frozen, module = "quorlock._quorlock")]
pub(crate) struct NativeAsked(pub(crate) Arc<Asked>);

#[pymethods]
impl NativeAsked {
    #[getter]
    fn node(&self) -> &str {
        self.0.request.node()
    }

    #[getter]
    fn was_refused(&self) -> bool {
        self.0.request.was_refused()
    }

    /// Fails the request. `why` appears in the errors of calls, so it must not contain a secret.
    fn fail(&self, why: String) {
        self.0.reply.fail(why);
    }

    /// Fails the request unless it has a reply. Dropping is not enough, because a traceback can keep this object alive.
    fn refuse(&self) {
        self.0.reply.refuse();
    }

    /// Replies with credentials. `certificate` is the certificate and its private key, in PEM format.
    #[pyo3(signature = (user, password, valid_for, certificate))]
    fn give(
        &self,
        user: Option<&Bound<'_, PyAny>>,
        password: Option<&Bound<'_, PyAny>>,
        valid_for: Option<&Bound<'_, PyAny>>,
        certificate: Option<(Bound<'_, PyAny>, Bound<'_, PyAny>)>,
    ) -> Raising<()> {
        let mut credentials = Credentials::new();
        if let Some(user) = user {
            credentials = credentials.user(text("user", user)?);
        }
        if let Some(password) = password {
            credentials = credentials.password(text("password", password)?);
        }
        if let Some(time) = valid_for {
            credentials = credentials.valid_for(span("valid_for", time)?);
        }
        if let Some((cert, key)) = &certificate {
            credentials = credentials.certificate(text("cert_pem", cert)?, text("key_pem", key)?);
        }
        self.0.reply.give(credentials);
        Ok(())
    }
}
