use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::config::{Endpoint, Target, TlsSettings};
use crate::error::{Fault, FaultClass};
use crate::node::redis::dial::tcp;
use crate::node::redis::owner::Dialer;
use crate::node::redis::tls::Tls;

/// Detects a URL with the wrong scheme: `redis://` for a TLS port, or `rediss://` for a plain-text port.
///
/// In both cases the server disconnects or hangs, which looks like any other failure. The probe connects again with the
/// other protocol, without sending credentials, so that the error can name the correct scheme.
#[derive(Default)]
pub(super) struct TlsProbe {
    failures: AtomicU32,
    is_wrong: AtomicBool,
}

impl TlsProbe {
    /// Counts a failure and returns whether the scheme is wrong. Runs `probe` only on the 1st, 2nd, 4th, 8th...
    /// failure, so that probing does not double the connection attempts to a server that is down.
    async fn is_wrong(&self, ask: impl Future<Output = bool>) -> bool {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        if failures.is_power_of_two() {
            self.is_wrong.store(ask.await, Ordering::Relaxed);
        }
        self.is_wrong.load(Ordering::Relaxed)
    }
}

/// Returns a fault that names the correct scheme if the port replies in plain text. Call this when TLS fails or hangs.
pub(super) async fn probe_for_plain_text(plan: &Dialer, at: &Endpoint) -> Option<Fault> {
    let answers = async {
        let mut stream = tcp(plan, at).await.ok()?;
        // Every server replies to `PING`, at least with `NOAUTH`.
        stream.write_all(b"*1\r\n$4\r\nPING\r\n").await.ok()?;
        stream.read_u8().await.ok()
    };
    let asked = async {
        let first = timeout(plan.settings.connect_timeout, answers).await;
        matches!(first, Ok(Some(b'+' | b'-')))
    };
    let is_wrong = plan.tls_probe.is_wrong(asked).await;
    is_wrong.then(|| wrong_scheme("the port speaks no TLS", plan, at, false))
}

/// Replaces the `fault` of a plain-text connection with one that names the correct scheme, if the port uses TLS.
pub(super) async fn probe_for_tls(plan: &Dialer, at: &Endpoint, fault: Fault) -> Fault {
    // Any other fault means that the server replied in plain text or was not reached.
    if !matches!(fault.class, FaultClass::Disconnected | FaultClass::Protocol) {
        return fault;
    }
    let answers = async {
        // No data is sent over this connection, so the certificate need not be verified.
        let settings = TlsSettings {
            verify: false,
            ..TlsSettings::default()
        };
        let tls = Tls::new(&settings, &plan.settings.sources.machine_cas, &[]);
        tls.ok()?
            .is_spoken(&at.host, tcp(plan, at).await.ok()?)
            .await
    };
    let asked = async {
        let spoken = timeout(plan.settings.connect_timeout, answers).await;
        matches!(spoken, Ok(Some(true)))
    };
    match plan.tls_probe.is_wrong(asked).await {
        true => wrong_scheme("the port speaks TLS", plan, at, true),
        false => fault,
    }
}

fn wrong_scheme(what: &str, plan: &Dialer, at: &Endpoint, tls: bool) -> Fault {
    let scheme = match (&plan.address.target, tls) {
        // The sentinels match the URL's scheme, but the primary does not. No scheme would work.
        (Target::Sentinel { sentinels, .. }, _) if !sentinels.contains(at) => {
            let why = "the primary that the sentinels name speaks no TLS, and rediss+sentinel:// is for groups in \
                       which all do";
            return Fault::refused(FaultClass::Tls, why);
        }
        (Target::Sentinel { .. }, false) => "redis+sentinel://",
        (Target::Sentinel { .. }, true) => "rediss+sentinel://",
        (Target::Cluster { .. }, false) => "redis+cluster://",
        (Target::Cluster { .. }, true) => "rediss+cluster://",
        (_, false) => "redis://",
        (_, true) => "rediss://",
    };
    let why = format!("{what}: begin the URL with {scheme}");
    Fault::refused(FaultClass::Tls, why)
}
