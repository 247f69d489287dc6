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

/// Returns the handshake's check of the restart marker, or `None` if the restart guard is off or the ACL user cannot
/// run the marker script.
pub(super) fn first_mark(
    plan: &Dialer,
    run: &ServerId,
    can: &Capabilities,
) -> Option<MarkerUpdate> {
    let terms = plan.settings.restart_guard.as_ref()?;
    let mark = terms.mark(MarkerOp::Refresh, &*plan.settings.entropy);
    (can.scripts && can.time).then(|| run.apply_to(mark))
}

/// Encodes a marker update as a script call.
pub(super) fn encode_mark(mark: &MarkerUpdate) -> Encoded {
    let can = Capabilities {
        scripts: true,
        time: true,
        ..Capabilities::default()
    };
    // Encoding cannot fail with these capabilities.
    let said = Request::from(Command::Marker(mark.clone())).encode(&can, Encoded::clone);
    said.unwrap_or_default()
}

/// Derives the node's vote status from the reply to the handshake's marker check.
pub(super) fn parse_vote_status(
    mark: &MarkerUpdate,
    run: &ServerId,
    can: &Capabilities,
    answer: Option<RespValue>,
) -> VoteStatus {
    let is_error = matches!(answer, Some(RespValue::Error(..)));
    match parse(&Command::Marker(mark.clone()), can, answer) {
        Ok(Reply::Marker(marker)) => VoteStatus::Marked(Arc::new(run.adjust_marker(*marker))),
        // The ACL denies a command that the marker script needs.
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

/// A listener for the connection's internal commands. The driver has processed their replies already.
struct IgnoreResponse;

impl Listener for IgnoreResponse {
    fn on_response(&self, _: Response) {}
}

/// Wraps a command that the connection sends for itself.
fn internal_submission(command: Command, now: Instant) -> Submission {
    Submission {
        command: command.into(),
        connect_by: now,
        cancelled: CancelFlag::never(),
        responder: Responder::new(0, Arc::new(IgnoreResponse)),
    }
}

impl Dialer {
    /// Returns the check of the restart marker to send before `command`, if one is due.
    ///
    /// A restart closes the connection, and the next handshake reads the marker. But `FLUSHALL`, or a proxy that
    /// switches servers, loses data while the connection stays open. The marker is therefore read again periodically.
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

    /// Returns a ping for an idle connection, which reveals a hung server.
    pub(super) fn ping(&self) -> Submission {
        let key = self.probe_key().into();
        internal_submission(Command::Ping { key }, Instant::now())
    }
}

impl Driver {
    /// Updates the vote status if `result` is a restart marker or a failure to read one. Returns a fault if the marker
    /// belongs to a different server process, which only a new handshake can verify.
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

    /// Publishes the current capabilities, vote status and latency as the node's connection state.
    pub(super) fn publish_state(&self, handshake: &Handshake) {
        self.state.send_replace(ConnectionState::Up {
            epoch: self.epoch,
            capabilities: handshake.capabilities,
            vote_status: handshake.vote_status.clone(),
            degradation: self.latency.late().map(Degradation::Slow),
        });
    }
}
