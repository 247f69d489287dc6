//! What servers show of themselves and of locks, as data.

use crate::error::Fault;
use crate::protocol::classify;
use crate::protocol::parse::{parse_fence, unexpected_reply};
use crate::protocol::reply::{LockView, Reply, ServerInfo, SlotView};
use crate::protocol::wire::RespValue;
use crate::types::Keys;

/// The lines of `INFO` that matter to a lock.
pub(super) fn parse_info(bytes: &[u8]) -> ServerInfo {
    let text = String::from_utf8_lossy(bytes);
    let field = |name: &str| {
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.map(|value| {
            value
                .trim()
                .chars()
                .filter(|c| c.is_ascii_graphic())
                .take(64)
                .collect::<String>()
        })
    };
    let valkey = field("valkey_version");
    let server = if valkey.is_some() { "valkey" } else { "redis" };
    ServerInfo {
        server: field("server_name").or(Some(server.to_owned())),
        version: valkey.or_else(|| field("redis_version")),
        mode: field("redis_mode").or_else(|| field("server_mode")),
        role: field("role"),
        run_id: field("run_id"),
        append_only: field("aof_enabled").map(|value| value == "1"),
        eviction: field("maxmemory_policy"),
        memory_max: field("maxmemory").and_then(|value| value.parse().ok()),
        replicas: field("connected_slaves").and_then(|value| value.parse().ok()),
    }
}

/// What is asked for in a server's configuration.
pub(super) const SETTINGS: [&str; 2] = ["maxmemory-policy", "appendonly"];

/// What may change while a connection lasts. Of settings nothing is told where the user may not ask.
pub(super) fn parse_refresh(mut words: impl Iterator<Item = RespValue>) -> Result<Reply, Fault> {
    let told = match words.next() {
        Some(RespValue::Bytes(bytes)) => parse_info(&bytes),
        Some(RespValue::Error(code, text)) => return Err(classify(&code, &text)),
        _ => return Err(unexpected_reply()),
    };
    let [eviction, append_only] = SETTINGS.map(|name| {
        let answer = words.next()?;
        config_value(&answer, name).map(str::to_owned)
    });
    Ok(Reply::Info(Box::new(ServerInfo {
        role: told.role,
        replicas: told.replicas,
        eviction,
        append_only: append_only.map(|value| value == "yes"),
        ..ServerInfo::default()
    })))
}

/// One pair of a `CONFIG GET` reply.
pub fn config_value<'a>(answer: &'a RespValue, name: &str) -> Option<&'a str> {
    let RespValue::List(list) = answer else {
        return None;
    };
    list.chunks_exact(2).find_map(|pair| match pair {
        [RespValue::Bytes(key), RespValue::Bytes(value)] if key == name.as_bytes() => {
            std::str::from_utf8(value).ok()
        }
        _ => None,
    })
}

/// A lock, or the slots of a semaphore that are taken.
pub(super) fn parse_view(keys: &Keys, list: &[RespValue]) -> Result<Reply, Fault> {
    let [
        RespValue::Int(waiters),
        RespValue::Bytes(counter),
        taken @ ..,
    ] = list
    else {
        return Err(unexpected_reply());
    };
    let mut view = LockView {
        counter: parse_fence(counter)?,
        waiters: u64::try_from(*waiters).ok(),
        ..LockView::default()
    };
    for lock in taken.chunks(4) {
        let [
            which,
            RespValue::Bytes(kind),
            RespValue::Bytes(value),
            RespValue::Int(left),
        ] = lock
        else {
            return Err(unexpected_reply());
        };
        let (is_text, ttl_ms) = (kind == b"string", u64::try_from(*left).ok());
        match keys.is_semaphore() {
            true if !is_text => return Err(classify("WRONGTYPE", "")),
            true => view.slots.push(SlotView {
                slot: parse_slot(which)?,
                value: value.clone(),
                ttl_ms,
            }),
            false => {
                view.value = is_text.then(|| value.clone());
                (view.other_type, view.ttl_ms) = (!is_text, ttl_ms);
            }
        }
    }
    if keys.is_semaphore() {
        // Each slot has a counter of its own.
        view.counter = None;
    }
    Ok(Reply::Inspected(view))
}

pub(super) fn parse_slot(word: &RespValue) -> Result<u32, Fault> {
    match word {
        RespValue::Int(number) => u32::try_from(*number).map_err(|_| unexpected_reply()),
        _ => Err(unexpected_reply()),
    }
}
