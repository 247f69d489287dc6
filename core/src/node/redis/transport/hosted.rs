//! The transport for WebAssembly, where the host runtime (such as Node.js) provides DNS, TCP and TLS.
//!
//! This file has the same interface as `tcp` and `tls`, and replaces both. It validates the same options and reports
//! the same errors.

use std::io;
use std::sync::Arc;

use crate::config::{Endpoint, MachineCas, TlsName, TlsSettings, normalize_pem};
use crate::error::{Error, Fault, FaultClass, Result};
use crate::node::redis::transport::tls_common::{
    TlsFailure, certificates, client_identity, mismatched_key, unsupported_key, unusable,
};
use crate::platform::{Place, TlsObjection, TlsTerms, host};

pub(in crate::node::redis) use crate::platform::Socket as TcpStream;

#[derive(Default)]
pub(in crate::node::redis) struct Resolver;

impl Resolver {
    /// Returns false: the host runtime looks up names while it connects.
    pub(in crate::node::redis) fn is_busy(&self) -> bool {
        false
    }

    /// Returns the endpoint unchanged, for the host runtime to resolve.
    pub(in crate::node::redis) async fn addresses(
        &self,
        endpoint: &Endpoint,
    ) -> Result<Vec<Endpoint>, &'static str> {
        Ok(vec![endpoint.clone()])
    }
}

pub(in crate::node::redis) async fn connect(to: &Endpoint) -> io::Result<TcpStream> {
    let place = Place::Port(to.host.clone(), to.port);
    host()?.connect(place).await
}

/// Validates the TLS options without connecting. An error names the invalid option.
pub(in crate::node::redis) fn check_tls(settings: &TlsSettings) -> Result<()> {
    if let Some(text) = &settings.ca_pem {
        certificates("tls_ca_pem", text)?;
    }
    client_identity(settings)?;
    let terms = terms(settings, &[]);
    let objection = host().ok().and_then(|host| host.objection(&terms));
    match objection {
        None => Ok(()),
        Some(TlsObjection::Authority) => Err(unusable("tls_ca_pem")),
        Some(TlsObjection::Certificate) => Err(unusable("tls_cert_pem")),
        Some(TlsObjection::Key) => Err(unsupported_key()),
        Some(TlsObjection::AnotherKey) => Err(mismatched_key()),
    }
}

/// Does nothing: the host runtime reads the machine's CAs.
pub(in crate::node::redis) fn preload(_: &MachineCas) {}

fn terms(settings: &TlsSettings, names: &[String]) -> TlsTerms {
    let text = |pem: &Option<String>| pem.as_deref().map(normalize_pem);
    TlsTerms {
        server: String::new(),
        names: names.to_vec(),
        ca_pem: text(&settings.ca_pem),
        cert_pem: text(&settings.cert_pem),
        key_pem: text(&settings.key_pem),
        verify: settings.verify,
    }
}

/// The TLS configuration of one node, which the host runtime applies.
#[derive(Clone)]
pub(in crate::node::redis) struct Tls(Arc<TlsTerms>);

impl Tls {
    /// Creates a configuration that trusts the host runtime's CAs and those in `settings`, or any certificate if
    /// verification is off. A certificate for one of `hosts` is accepted for any server of the node.
    pub(in crate::node::redis) fn new(
        settings: &TlsSettings,
        _: &MachineCas,
        hosts: &[String],
    ) -> Result<Tls, Fault> {
        let to_fault = |error: Error| Fault::refused(FaultClass::Tls, error.to_string());
        check_tls(settings).map_err(to_fault)?;
        Ok(Tls(Arc::new(terms(settings, hosts))))
    }

    /// Runs the handshake with the server `name`. The name is always checked: URLs cannot turn that off in WebAssembly.
    pub(in crate::node::redis) async fn handshake(
        &self,
        name: TlsName<'_>,
        stream: TcpStream,
    ) -> Result<TcpStream, Fault> {
        let secured = self.secure(name.host, stream).await;
        secured.map_err(|error| {
            let failure = failure(&error).unwrap_or(TlsFailure::Ended);
            Fault::refused(FaultClass::Tls, failure.message())
        })
    }

    /// Returns whether the server uses TLS, even if it rejects this client. Returns `None` if that is unknown.
    pub(in crate::node::redis) async fn uses_tls(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> Option<bool> {
        match self.secure(host, stream).await {
            Ok(_) => Some(true),
            Err(error) => failure(&error).map(|failure| failure != TlsFailure::NoTls),
        }
    }

    async fn secure(&self, host: &str, stream: TcpStream) -> io::Result<TcpStream> {
        let terms = TlsTerms {
            server: host.to_owned(),
            ..(*self.0).clone()
        };
        stream.secure(&terms).await
    }
}

/// Returns the message for a read error that was caused by TLS, such as a rejected client certificate.
pub(in crate::node::redis) fn tls_error_message(error: &io::Error) -> Option<&'static str> {
    failure(error).map(TlsFailure::message)
}

fn failure(error: &io::Error) -> Option<TlsFailure> {
    error.get_ref()?.downcast_ref().copied()
}
