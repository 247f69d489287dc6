//! A port that speaks TLS where the URL says that it does not, or the other way round.
//!
//! Neither side understands the other then: the server hangs up, or waits for more, and that looks like any other
//! failure. So the port is asked in the other way, in a word that is no secret, and the right scheme is named.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::config::{Endpoint, Target, TlsSettings};
use crate::error::{Fault, FaultClass};
use crate::node::redis::dial::tcp;
use crate::node::redis::owner::Dialer;
use crate::node::redis::tls::Tls;

/// What is known of the ports behind one URL.
#[derive(Default)]
pub(super) struct TlsProbe {
    failures: AtomicU32,
    is_wrong: AtomicBool,
}

impl TlsProbe {
    /// Whether the port speaks the other way, which `ask` finds out: at the first failure, the second, the fourth and
    /// so on, because a server that is down is not to be dialled twice as often.
    async fn is_wrong(&self, ask: impl Future<Output = bool>) -> bool {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        if failures.is_power_of_two() {
            self.is_wrong.store(ask.await, Ordering::Relaxed);
        }
        self.is_wrong.load(Ordering::Relaxed)
    }
}

/// The fault of a port that was asked for TLS and answers in plain text, if it does.
pub(super) async fn probe_for_plain_text(plan: &Dialer, at: &Endpoint) -> Option<Fault> {
    let answers = async {
        let mut stream = tcp(plan, at).await.ok()?;
        // Every server answers it, if only that a password is needed.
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

/// The fault of a port that was asked in plain text and speaks TLS, if it does.
pub(super) async fn probe_for_tls(plan: &Dialer, at: &Endpoint, fault: Fault) -> Fault {
    // An answer that makes sense is no sign of it.
    if !matches!(fault.class, FaultClass::Disconnected | FaultClass::Protocol) {
        return fault;
    }
    let answers = async {
        // Nothing is said over this connection, so it does not matter who is there.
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
        // The sentinels do as the URL says, and the primary that they name does not.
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
