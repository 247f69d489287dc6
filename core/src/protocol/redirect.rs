//! Servers of a cluster that name another one.

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::protocol::command::Command;
use crate::protocol::wire::RespValue;

/// Where a command is to be said instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// The server; without a host it is at the one that answered.
    pub target: Endpoint,
    /// True where it is so for this command only (`ASK`), because its slot is on its way there.
    pub is_ask: bool,
}

impl Redirect {
    /// What the words that answer `command` say of another server, if any do.
    ///
    /// A command of several lines is never followed along `ASK`: each line has keys of its own, some of which may
    /// still be here. It can be asked again soon.
    pub fn parse(command: &Command, words: &[RespValue]) -> Option<Result<Redirect, Fault>> {
        // A marker belongs to its server, wherever its slot goes.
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
            // The lock is gone; the rest is another's concern.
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

/// The address behind the slot's number.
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
