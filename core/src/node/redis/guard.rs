//! The guard of one connection: whether the server behind it still has its data.
//!
//! A restarted server ends its connections, so its marker is compared at the beginning of each. Data
//! can also go under a connection: somebody flushes them, or a proxy goes on with another server. So
//! the marker is looked at again ahead of claims, at most so long after the last look, in the same write, and
//! behind them who is there (`promises`).

use std::sync::Arc;

use tokio::time::Instant;

use crate::error::{Fault, FaultClass};
use crate::node::redis::faults::replaced;
use crate::node::redis::handshake::Handshake;
use crate::node::redis::owner::{Dialer, Driver};
use crate::node::redis::run::ServerId;
use crate::node::{
    CancelFlag, ConnectionState, Degradation, LastMarkerCheck, Listener, Responder, Response,
    Submission, VoteStatus,
};
use crate::protocol::{
    Capabilities, Command, Encoded, Marker, MarkerOp, MarkerState, MarkerUpdate, Reply, Request,
    RespValue, parse,
};

/// The mark that a connection begins with; nothing where there is no guard or the user may not keep a
/// marker.
pub(super) fn first_mark(
    plan: &Dialer,
    run: &ServerId,
    can: &Capabilities,
) -> Option<MarkerUpdate> {
    let terms = plan.settings.restart_guard.as_ref()?;
    let mark = terms.mark(MarkerOp::Refresh, &*plan.settings.entropy);
    (can.scripts && can.time).then(|| run.apply_to(mark))
}

/// A mark in words.
pub(super) fn encode_mark(mark: &MarkerUpdate) -> Encoded {
    let can = Capabilities {
        scripts: true,
        time: true,
        ..Capabilities::default()
    };
    // With these abilities there are words for it.
    let said = Request::from(Command::Marker(mark.clone())).encode(&can, Encoded::clone);
    said.unwrap_or_default()
}

/// Where the node stands by the answer to a mark.
pub(super) fn parse_vote_status(
    mark: &MarkerUpdate,
    run: &ServerId,
    can: &Capabilities,
    answer: Option<RespValue>,
) -> VoteStatus {
    let is_error = matches!(answer, Some(RespValue::Error(..)));
    match parse(&Command::Marker(mark.clone()), can, answer) {
        Ok(Reply::Marker(marker)) => VoteStatus::Marked(Arc::new(run.adjust_marker(*marker))),
        // Its rights do not suffice.
        Err(fault)
            if is_error && fault.class.is_permanent() && fault.class != FaultClass::Topology =>
        {
            VoteStatus::MarkerDenied
        }
        Err(fault) => VoteStatus::MarkerUnreadable(fault),
        Ok(_) => VoteStatus::MarkerUnreadable(Fault::refused(
            FaultClass::Protocol,
            "the reply is no marker",
        )),
    }
}

/// What the owner asked for itself, it has heard already.
struct IgnoreResponse;

impl Listener for IgnoreResponse {
    fn on_response(&self, _: Response) {}
}

/// A command of the owner's own.
fn internal_submission(command: Command, now: Instant) -> Submission {
    Submission {
        command: command.into(),
        connect_by: now,
        cancelled: CancelFlag::never(),
        responder: Responder::new(0, Arc::new(IgnoreResponse)),
    }
}

impl Dialer {
    /// A look at the marker, where `command` needs one whose answer comes before its own.
    pub(super) fn due_marker_check(
        &self,
        watch: &mut Option<LastMarkerCheck>,
        handshake: &Handshake,
        command: &Command,
        now: Instant,
    ) -> Option<Submission> {
        let (terms, watch) = self.settings.restart_guard.as_ref().zip(watch.as_mut())?;
        let entropy = &*self.settings.entropy;
        let mark = terms.check_before(watch, &handshake.vote_status, command, now, entropy)?;
        Some(internal_submission(Command::Marker(mark), now))
    }

    /// A question to a server that nobody has asked anything for a while: one that hangs is noticed by it.
    pub(super) fn ping(&self) -> Submission {
        let key = self.probe_key().into();
        internal_submission(Command::Ping { key }, Instant::now())
    }
}

impl Driver {
    /// Takes in a marker, or that it could not be read. A fault where another connection has to compare it.
    pub(super) fn apply_marker_reply(
        &mut self,
        handshake: &mut Handshake,
        command: &Command,
        result: &Result<Reply, Fault>,
    ) -> Option<Fault> {
        match result {
            Ok(Reply::Marker(marker))
                if marker.state == MarkerState::Open
                    && handshake.server_id.is_outdated_by(marker) =>
            {
                self.set_vote_status(handshake, VoteStatus::MarkerUnreadable(replaced()));
                return Some(replaced());
            }
            Ok(Reply::Marker(marker)) => {
                let marker = handshake.server_id.adjust_marker(Marker::clone(marker));
                self.set_vote_status(handshake, VoteStatus::Marked(Arc::new(marker)));
            }
            Err(fault) if matches!(command, Command::Marker(_)) => {
                self.set_vote_status(handshake, VoteStatus::MarkerUnreadable(fault.clone()));
            }
            _ => {}
        }
        None
    }

    fn set_vote_status(&mut self, handshake: &mut Handshake, standing: VoteStatus) {
        if handshake.vote_status != standing {
            handshake.vote_status = standing;
            self.publish_state(handshake);
        }
    }

    /// Tells everybody who watches the link how things are.
    pub(super) fn publish_state(&self, handshake: &Handshake) {
        self.state.send_replace(ConnectionState::Up {
            epoch: self.epoch,
            capabilities: handshake.capabilities,
            vote_status: handshake.vote_status.clone(),
            degradation: self.latency.late().map(Degradation::Slow),
        });
    }
}
