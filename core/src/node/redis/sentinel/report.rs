use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::protocol::{RespValue, classify, config_value};

/// The channels on which a sentinel publishes an [`Event`].
pub(super) const CHANNELS: [&str; 2] = ["+try-failover", "+switch-master"];

/// A published step of a failover.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The sentinel has started to replace the primary at this address.
    Started(Endpoint),
    /// The sentinel now names the primary at this address.
    Switched(Endpoint),
}

impl Event {
    /// Parses a message from one of [`CHANNELS`]. Returns `None` if it is not about the primary called `name`.
    pub(super) fn read(payload: &[u8], name: &str) -> Option<Event> {
        let words: Vec<&[u8]> = payload.split(|byte| *byte == b' ').collect();
        match words[..] {
            [_, of, host, port] if of == name.as_bytes() => read(host, port).map(Event::Started),
            [of, _, _, host, port] if of == name.as_bytes() => {
                read(host, port).map(Event::Switched)
            }
            _ => None,
        }
    }
}

/// The failover state in a reply to `SENTINEL MASTER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) epoch: u64,
    /// The sentinel has started a failover and still names the old primary.
    pub(super) is_promoting: bool,
}

impl Progress {
    /// Returns `None` if the sentinel rejected the command.
    pub(super) fn read(reply: &RespValue) -> Option<Progress> {
        let mut flags = config_value(reply, "flags")?.split(',');
        let state = config_value(reply, "failover-state");
        let has_promoted = matches!(state, Some("reconf_slaves" | "update_config"));
        Some(Progress {
            epoch: config_value(reply, "config-epoch")?.parse().ok()?,
            is_promoting: flags.any(|flag| flag == "failover_in_progress") && !has_promoted,
        })
    }
}

/// Parses the reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
pub(super) fn endpoint(answer: &RespValue) -> Result<Endpoint, Fault> {
    match answer {
        RespValue::List(words) => match &words[..] {
            [RespValue::Bytes(host), RespValue::Bytes(port)] => {
                read(host, port).ok_or_else(|| fault(FaultClass::Protocol, "it names no address"))
            }
            _ => Err(fault(FaultClass::Protocol, "it names no address")),
        },
        RespValue::Nil => Err(fault(
            FaultClass::Topology,
            "it watches no primary of this name",
        )),
        RespValue::Error(_, text) if text.starts_with("unknown command") => Err(fault(
            FaultClass::Topology,
            "it is a server and no sentinel; name a server itself by redis://host",
        )),
        RespValue::Error(code, text) => Err(classify(code, text)),
        _ => Err(fault(FaultClass::Protocol, "it names no address")),
    }
}

fn read(host: &[u8], port: &[u8]) -> Option<Endpoint> {
    let host = std::str::from_utf8(host).ok()?;
    let is_name =
        !host.is_empty() && host.len() <= 255 && host.bytes().all(|b| b.is_ascii_graphic());
    let port = std::str::from_utf8(port).ok()?.parse().ok()?;
    is_name.then(|| Endpoint {
        host: host.to_owned(),
        port,
    })
}

fn fault(class: FaultClass, why: &'static str) -> Fault {
    Fault::refused(class, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> RespValue {
        RespValue::Bytes(text.as_bytes().to_vec())
    }

    #[test]
    fn events_of_other_primaries_are_ignored() {
        let at = |port| Endpoint {
            host: "::1".to_owned(),
            port,
        };
        let read = |text: &str| Event::read(text.as_bytes(), "master");
        assert_eq!(read("master master ::1 1"), Some(Event::Started(at(1))));
        assert_eq!(read("master ::1 1 ::1 2"), Some(Event::Switched(at(2))));
        for other in ["master b ::1 1", "b ::1 1 ::1 2", "master master ::1 x", ""] {
            assert_eq!(read(other), None, "{other}");
        }
    }

    #[test]
    fn a_sentinel_names_an_address_or_says_why_not() {
        let named =
            endpoint(&RespValue::List(vec![bytes("::1"), bytes("7000")])).expect("an address");
        assert_eq!(named.to_string(), "[::1]:7000");
        let cases = [
            (RespValue::Nil, FaultClass::Topology),
            (
                RespValue::Error("ERR".to_owned(), "unknown command 'SENTINEL'".to_owned()),
                FaultClass::Topology,
            ),
            (
                RespValue::List(vec![bytes("h"), bytes("x")]),
                FaultClass::Protocol,
            ),
            (
                RespValue::List(vec![bytes("a\nb"), bytes("1")]),
                FaultClass::Protocol,
            ),
            (RespValue::List(vec![bytes("h")]), FaultClass::Protocol),
            (RespValue::Okay, FaultClass::Protocol),
            (
                RespValue::Error("NOAUTH".to_owned(), String::new()),
                FaultClass::Permission,
            ),
        ];
        for (answer, class) in cases {
            assert_eq!(
                endpoint(&answer).expect_err("none").class,
                class,
                "{answer:?}"
            );
        }
    }
}
