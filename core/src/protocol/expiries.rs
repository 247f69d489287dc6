//! Encodes the operations on the records that count a lock's expired tickets.

use crate::protocol::job_records::ExpiryAction;
use crate::protocol::resp::Encoded;
use crate::protocol::script;
use crate::types::{Keys, OwnerToken};

pub(super) fn encode(out: &mut Encoded, keys: &Keys, action: &ExpiryAction) {
    match action {
        ExpiryAction::Read => {
            let record = keys.expiries();
            out.command(&["GET", &record]);
            out.command(&["PTTL", &record]);
            out.command(&["PTTL", &keys.pause_mark()]);
        }
        ExpiryAction::Store { owner, count, ms } => {
            store(out, (keys, owner), keys.expiries(), *count, *ms)
        }
        ExpiryAction::StoreForwarded { owner, count, ms } => {
            store(out, (keys, owner), keys.forwards(), Some(*count), *ms)
        }
        ExpiryAction::Clear => out.command(&["DEL", &keys.expiries()]),
        ExpiryAction::ClearForwarded => out.command(&["DEL", &keys.forwards()]),
    }
}

fn store(
    out: &mut Encoded,
    (keys, owner): (&Keys, &OwnerToken),
    record: String,
    count: Option<u32>,
    ms: u64,
) {
    let lock = match keys.is_rwlock() {
        true => keys.exclusive(),
        false => keys.lock().to_owned(),
    };
    out.call_script(&script::EXPIRIES, [lock, record].iter());
    out.arg(owner.as_bytes());
    match count {
        Some(count) => out.number(count.into()),
        None => out.arg(b""),
    }
    out.number(ms);
}
