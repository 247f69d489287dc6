//! Encodes a touch: a [`Command::Extend`](crate::protocol::Command::Extend) that changes no expiry. Its responses have
//! the format of a renewal's.

use crate::protocol::capabilities::Capabilities;
use crate::protocol::command::Renewal;
use crate::protocol::resp::Encoded;
use crate::protocol::script;

pub(super) fn encode(out: &mut Encoded, leases: &[Renewal], caps: &Capabilities) {
    if !caps.scripts {
        for lease in leases {
            let token = lease.token.as_bytes();
            out.command(&["SET", lease.keys.lock()]);
            for arg in [token, b"IFEQ", token, b"KEEPTTL"] {
                out.arg(arg);
            }
        }
        return;
    }
    let parts = || {
        leases.iter().flat_map(|lease| {
            let parts = lease.keys.parts().iter();
            parts.map(move |part| (part, &lease.token))
        })
    };
    let mut key_names = Vec::with_capacity(leases.len());
    for (part, _) in parts() {
        match part.is_rwlock() {
            true => key_names.extend([part.exclusive(), part.readers(), part.operations()]),
            false => key_names.push(part.lock().to_owned()),
        }
    }
    out.call_script(&script::TOUCH, key_names.iter());
    out.flag(caps.may_evict);
    for (_, token) in parts() {
        out.arg(token.as_bytes());
    }
}
