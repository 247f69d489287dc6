//! Parses the responses to `INFO` and `CONFIG GET`.
//!
//! Health checks and warnings use the result to detect unsafe setups, such as key eviction or missing persistence.
//! Managed services omit fields and deny `CONFIG`, so every field is optional.

use crate::error::Fault;
use crate::protocol::error_reply::{classify, unexpected_reply};
use crate::protocol::reply::{Reply, ServerInfo};
use crate::protocol::resp::RespValue;

/// Extracts the relevant fields of `INFO`. Values can end up in logs, so they are limited to 64 printable characters.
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

/// The parameters that are read with `CONFIG GET`.
pub(super) const SETTINGS: [&str; 2] = ["maxmemory-policy", "appendonly"];

/// Parses the responses to `INFO replication` and to `CONFIG GET` for each of [`SETTINGS`]. A parameter is `None` if
/// the server denies `CONFIG GET`.
pub(super) fn parse_refresh(
    mut responses: impl Iterator<Item = RespValue>,
) -> Result<Reply, Fault> {
    let info = match responses.next() {
        Some(RespValue::Bytes(bytes)) => parse_info(&bytes),
        Some(RespValue::Error(code, text)) => return Err(classify(&code, &text)),
        _ => return Err(unexpected_reply()),
    };
    let [eviction, append_only] = SETTINGS.map(|name| {
        let response = responses.next()?;
        config_value(&response, name).map(str::to_owned)
    });
    Ok(Reply::Info(Box::new(ServerInfo {
        role: info.role,
        replicas: info.replicas,
        eviction,
        append_only: append_only.map(|value| value == "yes"),
        ..ServerInfo::default()
    })))
}

/// Returns the value of the parameter `name` in a `CONFIG GET` response.
pub fn config_value<'a>(response: &'a RespValue, name: &str) -> Option<&'a str> {
    let RespValue::List(list) = response else {
        return None;
    };
    list.chunks_exact(2).find_map(|pair| match pair {
        [RespValue::Bytes(key), RespValue::Bytes(value)] if key == name.as_bytes() => {
            std::str::from_utf8(value).ok()
        }
        _ => None,
    })
}
