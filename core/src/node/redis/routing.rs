use crate::error::{Fault, FaultClass};
use crate::protocol::{Encoded, ROUTING, RespValue};

/// The number of first keys. With two shards, the chance that all keys are routed to one shard is 1 in 65,536.
const ROUTING_SAMPLES: u64 = 16;

/// Returns commands that detect a proxy that spreads keys over several servers and routes each script by its first key,
/// as Envoy does. `member` is a member of `fence` that only plain commands write.
///
/// Such a proxy runs a script on a server that does not own the script's other keys, and reports no error. Locks and
/// completed-job records would be written to one server and read from another, so the node is rejected.
///
/// The check loads one script on the server that owns the fencing counters, and calls the script by digest with many
/// different first keys. Another server either does not know the script or does not have the counters. The check writes
/// nothing, so it also works on a server that is out of memory.
pub(super) fn routing_probe(probe_key: &str, fence: &str, member: &str) -> Vec<Encoded> {
    let mut load = Encoded::new();
    load.call_script(&ROUTING, [fence, fence].into_iter());
    load.arg(member.as_bytes());
    let call =
        |first: &str| Encoded::plain(&["EVALSHA", ROUTING.digest(), "2", first, fence, member]);
    // Some hash functions send similar keys to the same shard, so the suffixes differ in every digit.
    let suffix = |sample: u64| sample.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let samples =
        (1..=ROUTING_SAMPLES).map(|sample| call(&format!("{probe_key}:{:x}", suffix(sample))));
    let mut commands = vec![load];
    commands.extend(samples);
    commands.push(call(fence));
    commands
}

/// Returns a fault if the replies to [`routing_probe`] come from more than one server.
pub(super) fn check_routing(replies: &[RespValue]) -> Result<(), Fault> {
    // If the last call differs from the first, the script cache or the data changed during the check.
    let [first @ RespValue::Int(_), samples @ .., last] = replies else {
        return Ok(());
    };
    let is_elsewhere = |reply: &RespValue| match reply {
        RespValue::Int(_) => reply != first,
        RespValue::Error(code, _) => code == "NOSCRIPT",
        _ => false,
    };
    if first != last || !samples.iter().any(is_elsewhere) {
        return Ok(());
    }
    let why = "this address is a proxy that spreads keys over several servers and routes scripts by their first key \
               (as Envoy does), so locks are not safe there. Connect to the servers directly, or route the whole key \
               prefix to one server";
    Err(Fault::refused(FaultClass::Topology, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_between_first_keys_rejects_the_node() {
        let (found, missing) = (|| RespValue::Int(1), || RespValue::Int(0));
        let error = |code: &str| RespValue::Error(code.to_owned(), String::new());
        for (replies, is_accepted) in [
            ([found(), found(), found()], true),
            ([missing(), missing(), missing()], true),
            ([found(), missing(), found()], false),
            ([missing(), error("NOSCRIPT"), missing()], false),
            ([found(), error("NOSCRIPT"), error("NOSCRIPT")], true),
            ([found(), error("BUSY"), found()], true),
        ] {
            assert_eq!(check_routing(&replies).is_ok(), is_accepted, "{replies:?}");
        }
    }
}
