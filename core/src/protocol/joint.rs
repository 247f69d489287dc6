//! Releases of different owners that share one call of a script, on servers without a compare-and-delete command. The
//! call costs a server more than what it does for one key.
//!
//! It stands for the first line of each release, and its reply is taken apart into what these lines would have got.

use crate::protocol::classify;
use crate::protocol::command::{Command, Release};
use crate::protocol::script;
use crate::protocol::speech::Encoded;
use crate::protocol::wire::{Capabilities, RespValue};

/// More would hold the server's one thread for too long at a time.
const RELEASES_MAX: usize = 64;

/// The call for the releases that `commands` begin with, and how many they are; `None` where they are fewer than two.
pub fn merge<'a>(
    commands: impl Iterator<Item = &'a Command> + Clone,
    can: &Capabilities,
) -> Option<(Encoded, usize)> {
    if can.compare_delete.is_some() || !can.mget_in_scripts || can.sharded {
        return None;
    }
    let releases = commands.map_while(|command| as_mergeable(command, can));
    let count = releases.clone().take(RELEASES_MAX).count();
    if count < 2 {
        return None;
    }
    let releases: Vec<&Release> = releases.take(count).collect();
    let mut speech = Encoded::new();
    let locks = releases.iter().map(|release| release.keys.lock());
    speech.call_script(&script::DELETE, locks);
    for release in releases {
        speech.arg(release.token.as_bytes());
    }
    Some((speech, count))
}

fn as_mergeable<'a>(command: &'a Command, can: &Capabilities) -> Option<&'a Release> {
    match command {
        // Without a compare-and-delete command, a plain release has one key.
        Command::Release(release) if can.scripts && release.is_plain(can) => Some(release),
        _ => None,
    }
}

/// The reply to a call for `count` releases, as one word for each.
pub fn split(reply: RespValue, count: usize) -> Vec<RespValue> {
    match reply {
        RespValue::List(words) if words.len() == count => words,
        // It may be about one key alone, such as one that the user may not touch. Nothing was deleted, so each release
        // goes again by itself, as it does where the server has lost the script.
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
