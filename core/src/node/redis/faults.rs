//! The faults that the connection layer itself produces, and the rule for which server errors force a reconnect.
//!
//! A fault records whether the command may have run. `Fault::refused` means that it certainly did not.
//! `Fault::unresolved` means that it may have, so the caller has to clean up.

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
