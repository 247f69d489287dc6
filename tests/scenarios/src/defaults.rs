//! Default values for the request fields that a scenario omits.

use std::time::UNIX_EPOCH;

use serde_json::{Map, Value, json};

/// The default retention of a completed job's record.
const RETENTION_MS: u64 = 60_000;

/// Returns the value of `$past_ms`: a Unix time two hours ago that is not a whole second.
pub(crate) fn past_ms() -> u64 {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs().saturating_sub(2 * 60 * 60) * 1000 + 123
}

/// Adds the missing fields to a request for the operation `call`.
pub(crate) fn complete(call: &str, fields: &mut Map<String, Value>, nodes: Vec<String>) {
    let several = fields.get("kind").is_some_and(|kind| kind == "multi");
    let names: &[&str] = match call {
        "connect" | "health" | "stats" | "locks" | "close" | "publish_many" => &["client"],
        "ticket" | "block" | "exit" | "cancel" => &[],
        "acquire" | "try_acquire" if several => &["client", "guard"],
        "acquire" | "try_acquire" | "begin_once" | "begin_firing" | "begin_limited" | "publish" => {
            &["client", "resource", "guard"]
        }
        "adopt" | "handle" => &["client", "guard"],
        "inspect" | "break_lock" | "is_done" | "forget" | "acquire_rate" | "pause_rate" => {
            &["client", "resource"]
        }
        "elect" => &["client", "resource", "election"],
        "won" => &["election", "guard"],
        "is_leader" | "leader" | "resign" | "drop_election" => &["election"],
        // All other operations act on a guard.
        _ => &["guard"],
    };
    let mut default = |name: &str, value: Value| {
        fields.entry(name).or_insert(value);
    };
    for name in names {
        default(name, (*name).into());
    }
    match call {
        "connect" => {
            default("nodes", nodes.into());
            default("options", json!({}));
        }
        "locks" => default("prefix", "".into()),
        "close" => default("limit_ms", 5000.into()),
        "begin_once" | "is_done" | "forget" => default("retention_ms", RETENTION_MS.into()),
        _ => {}
    }
    if call == "connect"
        && let Some(options) = fields.get_mut("options").and_then(Value::as_object_mut)
    {
        // A pause of the machine can exceed the default of one second.
        options.entry("connect_timeout_ms").or_insert(5000.into());
    }
}
