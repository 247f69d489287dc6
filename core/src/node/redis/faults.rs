//! The faults that the connection layer itself produces, and the rule for which server errors force a reconnect.
//!
//! A fault records whether the command may have run. `Fault::refused` means that it certainly did not.
//! `Fault::unresolved` means that it may have, so the caller has to clean up.

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};

/// Returns true if a new connection may fix `fault`: the reply was invalid, or the address may now lead to another
/// server.
pub(super) fn ends_connection(fault: &Fault) -> bool {
    match fault.class {
        FaultClass::Protocol => true,
        FaultClass::Topology => fault.detail.starts_with("MOVED"),
        // A proxy has switched to a server on which this connection is not authenticated.
        FaultClass::Permission => fault.detail.starts_with("NOAUTH"),
        FaultClass::Operator => fault.detail.starts_with("READONLY"),
        _ => false,
    }
}

/// Returns the fault for a command that was unanswered when the connection closed because of `end`.
pub(super) fn in_flight(end: &Fault) -> Fault {
    match end.class {
        FaultClass::Protocol | FaultClass::Closed => Fault {
            may_have_run: true,
            ..end.clone()
        },
        _ => Fault::unresolved(
            FaultClass::Disconnected,
            "the connection ended before the reply",
        ),
    }
}

/// Returns the fault for a connection that now leads to a different server process.
pub(super) fn replaced() -> Fault {
    let why = "another server has taken the node's place behind the connection";
    Fault::unresolved(FaultClass::Disconnected, why)
}

/// Returns the fault for a command that was cancelled before it was sent.
pub(super) fn cancelled() -> Fault {
    Fault::refused(FaultClass::Timeout, "given up before it was sent")
}

/// Returns the fault for a command that is not sent because the server is not replying and might run it much later.
pub(super) fn stalled() -> Fault {
    Fault::refused(FaultClass::Stalled, "an older command is unanswered")
}

/// Returns the fault for a connection that is closed because the server stopped replying.
pub(super) fn unresponsive() -> Fault {
    Fault::unresolved(FaultClass::Timeout, "the server fell silent")
}

/// Returns the fault for a command that was not sent because the client was closed.
pub(super) fn closed() -> Fault {
    Fault::refused(FaultClass::Closed, "the client was closed")
}

/// Returns the fault for a DNS lookup that used up most of `connect_timeout`.
pub(super) fn slow_lookup() -> Fault {
    let why = "the DNS lookup of the host name took too long. Check the name servers, or increase connect_timeout";
    Fault::refused(FaultClass::Timeout, why)
}

/// Returns the error for a connection attempt to `at` that timed out.
pub(super) fn connect_timed_out(at: &Endpoint) -> Fault {
    // In WebAssembly the host runtime looks up the name as part of connecting.
    let includes_lookup =
        cfg!(target_family = "wasm") && at.host.parse::<std::net::IpAddr>().is_err();
    let why = match includes_lookup {
        true => "no connection in time, including the DNS lookup of the host name",
        false => "no connection in time",
    };
    Fault::refused(FaultClass::Timeout, why)
}

/// Names the primary in an error about connecting to it. Its address is not in the URL.
pub(super) fn of_primary(at: &Endpoint, fault: Fault) -> Fault {
    let advice = "check the addresses in sentinel monitor and replica-announce-ip";
    announced("the sentinels announce the primary", at, advice, fault)
}

/// Adds the address and `advice` to a fault about reaching a server that is not in the URL.
pub(super) fn announced(who: &str, at: &Endpoint, advice: &str, fault: Fault) -> Fault {
    if !matches!(fault.class, FaultClass::Unreachable | FaultClass::Timeout) {
        return fault;
    }
    let why = &fault.detail;
    let detail = format!("{who} at {at}: {why}. If that server is running, {advice}");
    Fault {
        detail: detail.into(),
        ..fault
    }
}
