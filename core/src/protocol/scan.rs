//! Encodes the commands that search a server for locks, and parses their responses.
//!
//! The server may also store other applications' data. The search therefore reads only key names and the first three
//! bytes of a value, which are enough to recognize an owner token.

use crate::error::{Fault, FaultClass};
use crate::protocol::command::Scan;
use crate::protocol::error_reply::{to_fault, unexpected_reply};
use crate::protocol::reply::Reply;
use crate::protocol::resp::{Encoded, RespValue};
use crate::types::starts_like_token;

/// Returns the number of keys that one `SCAN` for `pattern` examines. It limits how long the call blocks the server. A key
/// that matches costs about twice as much, because it is also added to the reply.
pub fn scan_count(pattern: &str) -> u64 {
    if pattern == "*" { 250 } else { 500 }
}

/// The message of the fault for an ACL that does not allow the search.
pub const SCAN_DENIED: &str =
    "the ACL does not allow listing locks. Add the rules +scan +getrange to this user";

pub(super) fn encode(out: &mut Encoded, scan: &Scan) {
    match scan {
        Scan::Page { pattern, cursor } => {
            out.command(&["SCAN", cursor, "MATCH", pattern, "COUNT"]);
            out.number(scan_count(pattern));
        }
        Scan::Filter { keys, is_first } => {
            if *is_first {
                out.command(&["CLIENT", "NO-TOUCH", "ON"]);
            }
            for key in keys {
                out.command(&["GETRANGE", key, "0", "2"]);
            }
        }
    }
}

pub(super) fn parse(
    scan: &Scan,
    mut responses: impl Iterator<Item = RespValue>,
) -> Result<Reply, Fault> {
    match scan {
        Scan::Page { .. } => parse_page(responses.next()),
        Scan::Filter { keys, is_first } => {
            // Older servers and some ACLs reject NO-TOUCH. The search works without it.
            let responses = responses.skip(usize::from(*is_first));
            let mut locks = Vec::new();
            for (key, response) in keys.iter().zip(responses) {
                if may_be_lock(response)? {
                    locks.push(key.clone());
                }
            }
            Ok(Reply::Keys {
                keys: locks,
                cursor: None,
            })
        }
    }
}

pub(super) fn parse_page(response: Option<RespValue>) -> Result<Reply, Fault> {
    let page = match response {
        Some(RespValue::List(page)) => page,
        Some(RespValue::Error(code, _)) if code == "NOPERM" => return Err(denied()),
        response => return Err(to_fault(response)),
    };
    let Ok([RespValue::Bytes(cursor), RespValue::List(keys)]) = <[_; 2]>::try_from(page) else {
        return Err(unexpected_reply());
    };
    let cursor = String::from_utf8(cursor).map_err(|_| unexpected_reply())?;
    // Lock names are UTF-8, so any other key belongs to another application.
    let keys = keys.into_iter().filter_map(|key| match key {
        RespValue::Bytes(key) => String::from_utf8(key).ok(),
        _ => None,
    });
    Ok(Reply::Keys {
        keys: keys.collect(),
        cursor: Some(cursor).filter(|cursor| cursor != "0"),
    })
}

/// Returns true if the response to `GETRANGE` does not rule out that the key is a lock.
fn may_be_lock(response: RespValue) -> Result<bool, Fault> {
    match response {
        RespValue::Bytes(start) => Ok(starts_like_token(&start)),
        RespValue::Error(code, text) => match &*code {
            "WRONGTYPE" => Ok(false),
            // The key is moving to another shard. Reading the lock follows the redirection.
            "MOVED" | "ASK" => Ok(true),
            "NOPERM" if text.contains("'getrange'") => Err(denied()),
            // `SCAN` also returns keys outside the user's key patterns.
            "NOPERM" => Ok(false),
            _ => Err(to_fault(Some(RespValue::Error(code, text)))),
        },
        _ => Ok(false),
    }
}

fn denied() -> Fault {
    Fault::refused(FaultClass::Permission, SCAN_DENIED)
}
