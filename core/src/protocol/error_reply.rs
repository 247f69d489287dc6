//! Interprets a server's error responses: as a [`Fault`], or as a cluster [`Redirect`].
//!
//! The class of a fault decides whether the engine retries. A fault also records whether the command may have run,
//! which decides whether it needs a rollback. Fault messages never quote the server's text, because servers echo
//! command arguments, which can contain owner tokens and passwords.

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::protocol::command::Command;
use crate::protocol::resp::RespValue;

const OUT_OF_MEMORY: &str =
    "OOM: the server is out of memory. Raise maxmemory, or upgrade the service plan";

/// Converts an error response to a fault.
///
/// `code` is the first word of the response and `text` is the rest. `text` is examined only for the generic code `ERR`.
pub fn classify(code: &str, text: &str) -> Fault {
    use FaultClass::{
        ForeignFormat, Operator, Permission, Topology, Transient, Unknown, Unsupported,
    };
    let known = |class, message: &'static str| Fault::refused(class, message);
    match code {
        "LOADING" => known(Transient, "LOADING: the server is still loading its data"),
        "BUSY" => known(
            Transient,
            "BUSY: a long-running script is blocking the server",
        ),
        "TRYAGAIN" => known(
            Transient,
            "TRYAGAIN: the key's cluster slot is being migrated",
        ),
        "MASTERDOWN" => known(
            Transient,
            "MASTERDOWN: the server is a replica that has lost its connection to the primary",
        ),
        "CLUSTERDOWN" => known(Transient, "CLUSTERDOWN: the cluster is down"),
        "OOM" => known(Operator, OUT_OF_MEMORY),
        "NOREPLICAS" => known(
            Operator,
            "NOREPLICAS: fewer replicas are connected than min-replicas-to-write requires",
        ),
        "MISCONF" => known(
            Operator,
            "MISCONF: the server rejects writes because it cannot save to disk. Check its disk space and \
                directory permissions, or set stop-writes-on-bgsave-error no",
        ),
        "READONLY" => known(
            Operator,
            "READONLY: the server is a read-only replica. Use the primary's address",
        ),
        "DENIED" => known(
            Operator,
            "DENIED: protected mode rejects remote clients. Set a password or a bind address on the server",
        ),
        "NOAUTH" => known(Permission, "NOAUTH: the server requires a password"),
        "WRONGPASS" => known(Permission, "WRONGPASS: invalid user name or password"),
        "NOPERM" => known(
            Permission,
            "NOPERM: the ACL denies a required command, key or channel. Check the user's permissions",
        ),
        "MOVED" => known(
            Topology,
            "MOVED: the server is part of a cluster. Use a redis+cluster:// URL",
        ),
        "ASK" => known(
            Topology,
            "ASK: the server is part of a cluster. Use a redis+cluster:// URL",
        ),
        "CROSSSLOT" => known(
            Topology,
            "CROSSSLOT: the keys are in different cluster slots",
        ),
        "WRONGTYPE" => known(
            ForeignFormat,
            "WRONGTYPE: the key has an unexpected data type",
        ),
        "NOSCRIPT" => known(
            Transient,
            "NOSCRIPT: the script is not in the server's script cache",
        ),
        "NOPROTO" => known(
            Unsupported,
            "NOPROTO: the server does not support RESP3. Use Redis 6 or later, or Valkey",
        ),
        "ERR" => classify_err_text(text),
        _ => Fault::refused(Unknown, "the server returned an unrecognized error code"),
    }
}

/// Classifies a generic `ERR` by its text. These messages are stable across Redis 6 to 8 and Valkey 7 to 9.
fn classify_err_text(text: &str) -> Fault {
    use FaultClass::{ForeignFormat, Operator, Permission, Transient, Unknown, Unsupported};
    let has = |part: &str| text.contains(part);
    // Redis 6 wraps an error inside a script as "ERR Error running script …", followed by the original error.
    for code in [
        "OOM",
        "READONLY",
        "MISCONF",
        "NOREPLICAS",
        "WRONGTYPE",
        "NOPERM",
        "CROSSSLOT",
    ] {
        if has(&format!("-{code} ")) || has(&format!(": {code} ")) {
            return classify(code, "");
        }
    }
    if has("max number of clients") || has("max concurrent connections") {
        let message = "the server has reached its connection limit. Raise maxclients, or upgrade the service plan";
        Fault::refused(Transient, message)
    } else if let Some(message) = plan_limit_message(text) {
        Fault::refused(Operator, message)
    } else if has("can't run this command or subcommand")
        || has("executing the script")
        || has("ACL failure in script")
    {
        Fault::refused(
            Permission,
            "the ACL denies a command that a lock script needs. Check the user's permissions",
        )
    } else if has("invalid password") || has("invalid username-password") {
        Fault::refused(Permission, "invalid user name or password")
    } else if has("AUTH <password> called without any password configured") {
        Fault::refused(
            Permission,
            "a password was provided, but the server has no password configured",
        )
    } else if has("unknown command") {
        Fault::refused(
            Unsupported,
            "the server does not support a required command",
        )
    } else if is_forbidden_by_service(text) {
        Fault::refused(Unsupported, "the managed service blocks a required command")
    } else if has("syntax error") {
        Fault::refused(
            Unsupported,
            "the server does not support a required command option",
        )
    } else if has("DB index is out of range") || has("invalid DB index") {
        Fault::refused(
            Permission,
            "the database number is out of range. Raise the server's databases setting, or \
                cluster-databases in a cluster",
        )
    } else if has("SELECT is not allowed in cluster mode") {
        Fault::refused(
            Permission,
            "this cluster has only database 0. Other databases require Valkey 9 with cluster-databases",
        )
    } else if has("command not allowed when used memory") {
        Fault::refused(Operator, OUT_OF_MEMORY)
    } else if has("against a key holding the wrong kind of value")
        // DELEX has a different message for this error.
        || has("should be of string type")
    {
        Fault::refused(ForeignFormat, "the key has an unexpected data type")
    } else if has("Protocol error") {
        Fault::refused(
            FaultClass::Protocol,
            "the server could not parse the command",
        )
    } else {
        // The error is unknown, so the command may have run.
        Fault::unresolved(Unknown, "the server returned an unrecognized ERR error")
    }
}

/// Returns a message if `text` reports that a quota of a managed service was exceeded.
fn plan_limit_message(text: &str) -> Option<&'static str> {
    let has = |part: &str| text.contains(part);
    if !has("exceeded") {
        return None;
    }
    Some(if has("bandwidth") {
        "the service plan's bandwidth limit was exceeded"
    } else if has("request size") || has("record size") || has("key size") {
        "the service plan's size limit for a command, key or value was exceeded"
    } else if has("request") || has("command") {
        "the service plan's command limit was exceeded"
    } else if has("capacity") || has("storage") {
        "the service plan's storage limit was exceeded"
    } else if has("limit") || has("quota") {
        "a limit of the service plan was exceeded"
    } else {
        return None;
    })
}

/// Returns true if `text` reports that a managed service blocks a command. Each provider words this differently.
fn is_forbidden_by_service(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let names_command = ["command", "script"].iter().any(|noun| text.contains(noun));
    let denials = [
        "not support",
        "unsupported",
        "disallowed",
        "disabled",
        "is not allowed",
    ];
    names_command && denials.iter().any(|phrase| text.contains(phrase))
}

/// Returns the fault for a response that is an error, is missing, or has an unexpected type.
pub(super) fn to_fault(response: Option<RespValue>) -> Fault {
    match response {
        Some(RespValue::Error(code, text)) => classify(&code, &text),
        _ => unexpected_reply(),
    }
}

/// Returns the fault for a response that does not match its command. The command may or may not have run.
pub(super) fn unexpected_reply() -> Fault {
    Fault::unresolved(
        FaultClass::Protocol,
        "the server sent an unexpected response to the command",
    )
}

/// A `MOVED` or `ASK` redirection to another server of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// The server to send the command to. An empty host means the host that responded.
    pub target: Endpoint,
    /// True for `ASK`, which applies only to this command because its slot is being migrated.
    pub is_ask: bool,
}

impl Redirect {
    /// Finds a redirection in the responses to `command`. Returns `None` if there is none to act on.
    ///
    /// `ASK` is not followed for a command with several frames, because the keys of some frames may not have migrated
    /// yet. The result is then a transient fault, and the caller can retry.
    pub fn parse(command: &Command, responses: &[RespValue]) -> Option<Result<Redirect, Fault>> {
        // A restart marker and a scan concern one server, so they must not follow a slot to another.
        if matches!(command, Command::Marker(_) | Command::Scan(_)) {
            return None;
        }
        let (index, is_ask, text) =
            responses
                .iter()
                .enumerate()
                .find_map(|(index, response)| match response {
                    RespValue::Error(code, text) if code == "MOVED" => Some((index, false, text)),
                    RespValue::Error(code, text) if code == "ASK" => Some((index, true, text)),
                    _ => None,
                })?;
        let is_release = matches!(command, Command::Release(_));
        match endpoint(text) {
            // The first frame has already deleted the lock, so there is nothing to resend.
            _ if is_release && index > 0 => None,
            Some(target) if !is_ask || responses.len() == 1 => {
                Some(Ok(Redirect { target, is_ask }))
            }
            _ => {
                let message = "the key's cluster slot is being migrated to another server";
                Some(Err(Fault::unresolved(FaultClass::Transient, message)))
            }
        }
    }
}

/// Parses the address in the text of a redirection, `<slot> <host>:<port>`.
fn endpoint(text: &str) -> Option<Endpoint> {
    let (host, port) = text.split_ascii_whitespace().nth(1)?.rsplit_once(':')?;
    Some(Endpoint {
        host: host.to_owned(),
        port: port.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Keys;

    #[test]
    fn reply_classes() {
        use FaultClass::*;
        let cases = [
            (
                "LOADING",
                "Redis is loading the dataset in memory",
                Transient,
            ),
            ("BUSY", "Redis is busy running a script.", Transient),
            (
                "TRYAGAIN",
                "Multiple keys request during rehashing of slot",
                Transient,
            ),
            ("MASTERDOWN", "Link with MASTER is down", Transient),
            ("CLUSTERDOWN", "The cluster is down", Transient),
            ("ERR", "max number of clients reached", Transient),
            (
                "OOM",
                "command not allowed when used memory > 'maxmemory'.",
                Operator,
            ),
            ("NOREPLICAS", "Not enough good replicas to write.", Operator),
            (
                "MISCONF",
                "Redis is configured to save RDB snapshots",
                Operator,
            ),
            (
                "READONLY",
                "You can't write against a read only replica.",
                Operator,
            ),
            (
                "ERR",
                "Error running script (call to f_1): @user_script: 5: -OOM command not allowed",
                Operator,
            ),
            ("NOAUTH", "Authentication required.", Permission),
            (
                "WRONGPASS",
                "invalid username-password pair or user is disabled.",
                Permission,
            ),
            (
                "NOPERM",
                "this user has no permissions to run the 'set' command",
                Permission,
            ),
            (
                "ERR",
                "The user executing the script can't run this command or subcommand script",
                Permission,
            ),
            (
                "ERR",
                "ACL failure in script: User u has no permissions to run the 'pexpire' command",
                Permission,
            ),
            ("MOVED", "3999 127.0.0.1:6381", Topology),
            ("ASK", "3999 127.0.0.1:6381", Topology),
            (
                "CROSSSLOT",
                "Keys in request don't hash to the same slot",
                Topology,
            ),
            (
                "WRONGTYPE",
                "Operation against a key holding the wrong kind of value",
                ForeignFormat,
            ),
            (
                "ERR",
                "unknown command 'DELIFEQ', with args beginning with: 'k' 'secret'",
                Unsupported,
            ),
            (
                "ERR",
                "Key should be of string type if conditions are specified",
                ForeignFormat,
            ),
            ("ERR", "SELECT is not allowed in cluster mode", Permission),
            ("NOPROTO", "unsupported protocol version", Unsupported),
            // Upstash.
            (
                "ERR",
                "max requests limit exceeded. Limit: 500000, Usage: 500000. See https://upstash.com/docs/redis",
                Operator,
            ),
            (
                "ERR",
                "max daily request limit exceeded. Limit: 10000, Usage: 10001.",
                Operator,
            ),
            ("ERR", "max request size exceeded", Operator),
            ("ERR", "max single record size exceeded", Operator),
            (
                "ERR",
                "max key size exceeded. Limit: 32768 bytes, Actual: 40000 bytes",
                Operator,
            ),
            ("ERR", "DB capacity quota exceeded", Operator),
            ("ERR", "max concurrent connections exceeded", Transient),
            // Redis in a cluster.
            (
                "ERR",
                "max number of clients + cluster connections reached",
                Transient,
            ),
            // ElastiCache Serverless.
            (
                "ERR",
                "Lua scripts without any input keys are not supported.",
                Unsupported,
            ),
            // Alibaba Cloud.
            (
                "ERR",
                "command eval not support for normal user",
                Unsupported,
            ),
            (
                "ERR",
                "command eval not support for your account",
                Unsupported,
            ),
            // Huawei Cloud.
            ("ERR", "Unsupported command: 'eval'", Unsupported),
            // Azure.
            ("ERR", "Command disallowed", Unsupported),
            (
                "ERR",
                "unknown command `CONFIG`, with args beginning with: `GET`, ",
                Unsupported,
            ),
            ("ERR", "something new with 'secret'", Unknown),
            ("NEWWORD", "secret", Unknown),
        ];
        for (code, text, class) in cases {
            let fault = classify(code, text);
            assert_eq!(fault.class, class, "{code} {text}");
            assert!(!fault.detail.contains("secret"));
        }
    }

    #[test]
    fn a_limit_is_named_for_what_it_is() {
        let cases = [
            ("max requests limit exceeded.", "command limit"),
            ("max request size exceeded", "size limit"),
            ("monthly bandwidth limit exceeded", "bandwidth limit"),
            ("DB capacity quota exceeded", "storage limit"),
            (
                "max number of clients reached",
                "reached its connection limit",
            ),
        ];
        for (text, named) in cases {
            let fault = classify("ERR", text);
            assert!(fault.detail.contains(named), "{text}: {fault}");
        }
    }

    fn error(code: &str, text: &str) -> RespValue {
        RespValue::Error(code.to_owned(), text.to_owned())
    }

    #[test]
    fn only_what_can_be_said_elsewhere_is_followed() {
        let keys = Keys::new("", "a").expect("valid");
        let call = Command::NotifyNext {
            keys,
            even_if_locked: false,
        };
        let read = |responses: &[RespValue]| Redirect::parse(&call, responses);
        let moved = || error("MOVED", "3999 127.0.0.1:6381");
        let ask = || error("ASK", "3999 ::1:6381");
        let followed = read(&[moved(), moved()])
            .expect("a redirection")
            .expect("followed");
        assert_eq!(
            (followed.target.to_string(), followed.is_ask),
            ("127.0.0.1:6381".to_owned(), false)
        );
        let followed = read(&[ask()]).expect("a redirection").expect("followed");
        assert_eq!(
            (followed.target.to_string(), followed.is_ask),
            ("[::1]:6381".to_owned(), true)
        );
        for responses in [vec![ask(), RespValue::Int(1)], vec![error("MOVED", "1")]] {
            let fault = read(&responses)
                .expect("a redirection")
                .expect_err("not followed");
            assert_eq!(fault.class, FaultClass::Transient);
        }
        assert_eq!(read(&[RespValue::Int(1), error("CROSSSLOT", "")]), None);
    }
}
