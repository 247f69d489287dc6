//! The commands for the crash record of a run-once job. `quorum/crashes.rs` has the rules.

use crate::protocol::job_records::{CrashAction, ExpiryReset};
use crate::protocol::reply::Reply;
use crate::protocol::resp::{Encoded, RespValue};
use crate::protocol::script;
use crate::types::Keys;

/// How long a crash record outlives its pause. Runs that are further apart do not count as a series of crashes.
const RECORD_MS: u64 = 600_000;

pub(super) fn encode(out: &mut Encoded, keys: &Keys, action: &CrashAction) {
    let record = keys.crash_record();
    match *action {
        CrashAction::StartRun {
            first_ms,
            longest_ms,
            publishers_ms,
            expiry_reset,
        } => {
            let names = [record, keys.pause_mark(), keys.expiries()];
            let names = &names[..2 + usize::from(expiry_reset != ExpiryReset::Never)];
            out.call_script(&script::UNFINISHED, names.iter());
            for ms in [first_ms, longest_ms, RECORD_MS, publishers_ms] {
                out.number(ms);
            }
            if expiry_reset == ExpiryReset::IfZero {
                out.number(0);
            }
        }
        CrashAction::ReadPause => out.command(&["PTTL", &record]),
        CrashAction::Clear => out.command(&["DEL", &record, &keys.pause_mark()]),
    }
}

pub(super) fn parse(action: &CrashAction, response: &RespValue) -> Reply {
    match (action, response) {
        (CrashAction::ReadPause, RespValue::Int(left_ms)) => {
            let left_ms = u64::try_from(*left_ms).unwrap_or(0);
            Reply::PausedFor(left_ms.saturating_sub(RECORD_MS))
        }
        _ => Reply::Stored,
    }
}
