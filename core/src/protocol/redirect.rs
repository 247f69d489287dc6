//! Servers of a cluster that name another one.

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::protocol::command::Command;
use crate::protocol::wire::RespValue;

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
    pub fn parse(command: &Command, words: &[RespValue]) -> Option<Result<Redirect, Fault>> {
        // A restart marker describes one server, so it must not follow its slot to another.
        if matches!(command, Command::Marker(_)) {
            return None;
        }
        let (index, once, text) =
            words
                .iter()
                .enumerate()
                .find_map(|(index, word)| match word {
                    RespValue::Error(code, text) if code == "MOVED" => Some((index, false, text)),
                    RespValue::Error(code, text) if code == "ASK" => Some((index, true, text)),
                    _ => None,
                })?;
        let is_release = matches!(command, Command::Release(_));
        match endpoint(text) {
            // The first frame has already deleted the lock, so there is nothing to resend.
            _ if is_release && index > 0 => None,
            Some(at) if !once || words.len() == 1 => Some(Ok(Redirect {
                target: at,
                is_ask: once,
            })),
            _ => {
                let why = "the key's slot is on its way to another server of the cluster";
                Some(Err(Fault::unresolved(FaultClass::Transient, why)))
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
        let read = |words: &[RespValue]| Redirect::parse(&call, words);
        let moved = || error("MOVED", "3999 127.0.0.1:6381");
        let ask = || error("ASK", "3999 ::1:6381");
        let followed = read(&[moved(), moved()])
            .expect("a word")
            .expect("followed");
        assert_eq!(
            (followed.target.to_string(), followed.is_ask),
            ("127.0.0.1:6381".to_owned(), false)
        );
        let followed = read(&[ask()]).expect("a word").expect("followed");
        assert_eq!(
            (followed.target.to_string(), followed.is_ask),
            ("[::1]:6381".to_owned(), true)
        );
        for words in [vec![ask(), RespValue::Int(1)], vec![error("MOVED", "1")]] {
            let fault = read(&words).expect("a word").expect_err("not followed");
            assert_eq!(fault.class, FaultClass::Transient);
        }
        assert_eq!(read(&[RespValue::Int(1), error("CROSSSLOT", "")]), None);
    }
}
