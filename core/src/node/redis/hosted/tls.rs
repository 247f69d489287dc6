use std::io;
use std::sync::Arc;

use crate::config::{MachineCas, TlsName, TlsSettings, pem_of};
use crate::error::{Error, Fault, FaultClass, Result};
use crate::node::redis::pem;
use crate::node::redis::tcp::TcpStream;
use crate::node::redis::tls_failure::TlsFailure;
use crate::platform::{TlsObjection, TlsTerms, host};

/// Validates the TLS options without connecting. An error names the invalid option.
pub(super) fn check_tls(settings: &TlsSettings) -> Result<()> {
    if let Some(text) = &settings.ca_pem {
        pem::certificates("tls_ca_pem", text)?;
    }
    pem::identity(settings)?;
    let terms = terms(settings, &[]);
    let objection = host().ok().and_then(|host| host.objection(&terms));
    match objection {
        None => Ok(()),
        Some(TlsObjection::Authority) => Err(pem::unusable("tls_ca_pem")),
        Some(TlsObjection::Certificate) => Err(pem::unusable("tls_cert_pem")),
        Some(TlsObjection::Key) => Err(pem::unsupported_key()),
        Some(TlsObjection::AnotherKey) => Err(pem::another_key()),
    }
}

/// Does nothing: the host runtime reads the machine's CAs.
pub(super) fn preload(_: &MachineCas) {}

fn terms(settings: &TlsSettings, names: &[String]) -> TlsTerms {
    let text = |pem: &Option<String>| pem.as_deref().map(pem_of);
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
pub(super) struct Tls(Arc<TlsTerms>);

impl Tls {
    /// Creates a configuration that trusts the host runtime's CAs and those in `settings`, or any certificate if
    /// verification is off. A certificate for one of `hosts` is accepted for any server of the node.
    pub(super) fn new(
        settings: &TlsSettings,
        _: &MachineCas,
        hosts: &[String],
    ) -> Result<Tls, Fault> {
        let unfit = |error: Error| Fault::refused(FaultClass::Tls, error.to_string());
        check_tls(settings).map_err(unfit)?;
        Ok(Tls(Arc::new(terms(settings, hosts))))
    }

    /// Runs the handshake with the server `name`. The name is always checked: URLs cannot turn that off in WebAssembly.
    pub(super) async fn handshake(
        &self,
        name: TlsName<'_>,
        stream: TcpStream,
    ) -> Result<TcpStream, Fault> {
        let secured = self.secure(name.host, stream).await;
        secured.map_err(|error| {
            let failure = failure(&error).unwrap_or(TlsFailure::Ended);
            Fault::refused(FaultClass::Tls, failure.words())
        })
    }

    /// Returns whether the server uses TLS, even if it rejects this client. Returns `None` if that is unknown.
    pub(super) async fn is_spoken(&self, host: &str, stream: TcpStream) -> Option<bool> {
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
pub(super) fn complaint(error: &io::Error) -> Option<&'static str> {
    failure(error).map(TlsFailure::words)
}

fn failure(error: &io::Error) -> Option<TlsFailure> {
    error.get_ref()?.downcast_ref().copied()
}
