//! The faults that a connection gives by itself, and those that end it.

use crate::error::{Fault, FaultClass};

/// True where another connection may do better: the reply made no sense, or the name may stand for
/// another server by now.
pub(super) fn ends_connection(fault: &Fault) -> bool {
    match fault.class {
        FaultClass::Protocol => true,
        FaultClass::Topology => fault.detail.starts_with("MOVED"),
        // Whoever stands between has gone on with a server that does not know us.
        FaultClass::Permission => fault.detail.starts_with("NOAUTH"),
        FaultClass::Operator => fault.detail.starts_with("READONLY"),
        _ => false,
    }
}

/// The fault of a command that was sent and not answered when the connection ended.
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

/// The connection goes to another server than it did.
pub(super) fn replaced() -> Fault {
    let why = "another server has taken the node's place behind the connection";
    Fault::unresolved(FaultClass::Disconnected, why)
}

/// The caller gave up first.
pub(super) fn cancelled() -> Fault {
    Fault::refused(FaultClass::Timeout, "given up before it was sent")
}

/// The server hangs, and what is asked of it now might run much later.
pub(super) fn stalled() -> Fault {
    Fault::refused(FaultClass::Stalled, "an older command is unanswered")
}

/// The server was given up.
pub(super) fn unresponsive() -> Fault {
    Fault::unresolved(FaultClass::Timeout, "the server fell silent")
}
