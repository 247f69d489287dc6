//! TLS that the host speaks, on the same terms and with the same words as the engine's own.

use std::io;
use std::sync::Arc;

use crate::config::{MachineCas, TlsName, TlsSettings, pem_of};
use crate::error::{Error, Fault, FaultClass, Result};
use crate::node::redis::pem;
use crate::node::redis::tcp::TcpStream;
use crate::node::redis::tls_failure::TlsFailure;
use crate::platform::{TlsObjection, TlsTerms, host};

/// Checks the options of TLS without connecting; the error names the one that is wrong.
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

/// Has the host open TLS sessions to one node.
#[derive(Clone)]
pub(super) struct Tls(Arc<TlsTerms>);

impl Tls {
    /// Trusts whom the host trusts and the authorities of the settings, or everybody where nothing is verified. A
    /// certificate for one of `hosts` is as good as one for the server that is asked.
    pub(super) fn new(
        settings: &TlsSettings,
        _: &MachineCas,
        hosts: &[String],
    ) -> Result<Tls, Fault> {
        let unfit = |error: Error| Fault::refused(FaultClass::Tls, error.to_string());
        check_tls(settings).map_err(unfit)?;
        Ok(Tls(Arc::new(terms(settings, hosts))))
    }

    /// The handshake with the server `name`. The name is always checked: URLs cannot turn that off in WebAssembly.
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

    /// True where the server knows TLS, whatever it thinks of this client.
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

/// What a server says that ends a session over the client's certificate.
pub(super) fn complaint(error: &io::Error) -> Option<&'static str> {
    failure(error).map(TlsFailure::words)
}

fn failure(error: &io::Error) -> Option<TlsFailure> {
    error.get_ref()?.downcast_ref().copied()
}
