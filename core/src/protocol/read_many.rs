//! Encodes [`Command::ReadMany`](crate::protocol::Command::ReadMany), and parses its responses.

use crate::error::Fault;
use crate::protocol::capabilities::Capabilities;
use crate::protocol::error_reply::{to_fault, unexpected_reply};
use crate::protocol::reply::{Reply, StoredValue};
use crate::protocol::resp::{Encoded, RespValue};
use crate::types::Keys;

/// The number of keys in one `MGET`. It keeps a reply below the size limit, even with the longest names.
const KEYS_PER_COMMAND: usize = 250;

/// Returns true if the server allows `MGET` for keys of different locks.
fn allows_mget(caps: &Capabilities) -> bool {
    (caps.pexpire_gt || caps.mget_in_scripts) && !caps.sharded
}

pub(super) fn encode(out: &mut Encoded, keys: &[(Keys, String)], caps: &Capabilities) {
    let (name, size) = match allows_mget(caps) {
        true => ("MGET", KEYS_PER_COMMAND),
        false => ("GET", 1),
    };
    for chunk in keys.chunks(size) {
        out.command(&[name]);
        for (_, key) in chunk {
            out.arg(key.as_bytes());
        }
    }
}

pub(super) fn parse(
    count: usize,
    caps: &Capabilities,
    responses: impl Iterator<Item = RespValue>,
) -> Result<Reply, Fault> {
    let value_of = |response| match response {
        RespValue::Bytes(value) => StoredValue::Present(value),
        RespValue::Nil => StoredValue::Missing,
        _ => StoredValue::Unreadable,
    };
    let mut values = Vec::with_capacity(count);
    for response in responses {
        match response {
            RespValue::List(list) => values.extend(list.into_iter().map(value_of)),
            RespValue::Error(..) if allows_mget(caps) || count == 1 => {
                return Err(to_fault(Some(response)));
            }
            response => values.push(value_of(response)),
        }
    }
    match values.len() == count {
        true => Ok(Reply::Values(values)),
        false => Err(unexpected_reply()),
    }
}
