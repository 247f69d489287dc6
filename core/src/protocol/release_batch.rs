//! Merges consecutive releases into one script call, on servers without a compare-and-delete command.
//!
//! On these servers every release needs a script, and the call itself costs more than deleting one key. The merged call
//! replaces the first *frame* (Redis command) of each release. Its response is split into the responses that those
//! frames would have received, so the layers above the connection do not notice the merge.

use crate::protocol::capabilities::Capabilities;
use crate::protocol::command::{Command, Release};
use crate::protocol::error_reply::classify;
use crate::protocol::resp::{Encoded, RespValue};
use crate::protocol::script;

/// The maximum number of releases per call. A larger batch would block the single-threaded server for too long.
const RELEASES_MAX: usize = 64;

/// Merges the releases at the start of `commands`. Returns the script call and the number of releases in it, or `None`
/// if fewer than two can be merged.
pub fn merge<'a>(
    commands: impl Iterator<Item = &'a Command> + Clone,
    caps: &Capabilities,
) -> Option<(Encoded, usize)> {
    if caps.compare_delete.is_some() || !caps.mget_in_scripts || caps.sharded {
        return None;
    }
    let releases = commands.map_while(|command| as_mergeable(command, caps));
    let count = releases.clone().take(RELEASES_MAX).count();
    if count < 2 {
        return None;
    }
    let releases: Vec<&Release> = releases.take(count).collect();
    let mut out = Encoded::new();
    let locks = releases.iter().map(|release| release.keys.lock());
    out.call_script(&script::DELETE, locks);
    for release in releases {
        out.arg(release.token.as_bytes());
    }
    Some((out, count))
}

fn as_mergeable<'a>(command: &'a Command, caps: &Capabilities) -> Option<&'a Release> {
    match command {
        // Without a compare-and-delete command, a plain release has one key.
        Command::Release(release) if caps.scripts && release.is_plain(caps) => Some(release),
        _ => None,
    }
}

/// Splits the response to a merged call into one response for each of its `count` releases.
pub fn split(reply: RespValue, count: usize) -> Vec<RespValue> {
    match reply {
        RespValue::List(responses) if responses.len() == count => responses,
        // Nothing was deleted, and the error may concern only one key, such as a key that the ACL denies. Reporting
        // NOSCRIPT makes the connection resend each release separately.
        RespValue::Error(code, text) if !classify(&code, &text).may_have_run => {
            vec![RespValue::Error("NOSCRIPT".into(), String::new()); count]
        }
        error @ RespValue::Error(..) => vec![error; count],
        _ => vec![RespValue::Other; count],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_have_run_is_not_sent_again() {
        let error = |code: &str, text: &str| RespValue::Error(code.into(), text.into());
        let unknown = error("ERR", "upstream failure");
        assert_eq!(split(unknown.clone(), 2), vec![unknown; 2]);
        assert_eq!(
            split(RespValue::List(vec![RespValue::Int(1)]), 2),
            vec![RespValue::Other; 2]
        );
        assert_eq!(
            split(error("NOPERM", ""), 2),
            vec![error("NOSCRIPT", ""); 2]
        );
    }
}
