//! Passes the engine's requests for credentials to JavaScript, and the replies back. `ts/credentials.ts` calls the
//! application's function.

use napi_derive::napi;
use quorlock::{Credentials, CredentialsReply, CredentialsRequest, span_from_ms};

use crate::failure::Failure;

/// A connection's pending request for credentials. Dropping it without a reply fails the connection attempt.
#[napi]
pub struct NativeAsked {
    request: CredentialsRequest,
    reply: CredentialsReply,
}

/// The credentials that the application's function returned.
#[napi(object, object_to_js = false)]
pub struct NativeCredentials {
    pub user: Option<String>,
    pub password: Option<String>,
    pub valid_for_ms: Option<f64>,
    pub cert_pem: Option<String>,
    pub key_pem: Option<String>,
}

impl NativeAsked {
    pub(crate) fn new(request: CredentialsRequest, reply: CredentialsReply) -> Self {
        NativeAsked { request, reply }
    }
}

#[napi]
impl NativeAsked {
    #[napi]
    pub fn node(&self) -> String {
        self.request.node().to_owned()
    }

    #[napi]
    pub fn was_refused(&self) -> bool {
        self.request.was_refused()
    }

    /// Fails the request. `reason` appears in error messages, so it must not contain a secret.
    #[napi]
    pub fn fail(&self, reason: String) {
        self.reply.fail(reason);
    }

    /// Replies with `provided`. Returns a failure, without replying, if a value is invalid.
    #[napi]
    pub fn give(&self, provided: NativeCredentials) -> Option<Failure> {
        let mut credentials = Credentials::new();
        if let Some(user) = provided.user {
            credentials = credentials.user(user);
        }
        if let Some(password) = provided.password {
            credentials = credentials.password(password);
        }
        if let Some(ms) = provided.valid_for_ms {
            credentials = match span_from_ms("valid_for_ms", ms) {
                Ok(time) => credentials.valid_for(time),
                Err(error) => return Some(Failure::from(&error)),
            };
        }
        if provided.cert_pem.is_some() || provided.key_pem.is_some() {
            let (cert, key) = (provided.cert_pem, provided.key_pem);
            credentials =
                credentials.certificate(cert.unwrap_or_default(), key.unwrap_or_default());
        }
        self.reply.give(credentials);
        None
    }
}
