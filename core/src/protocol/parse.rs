//! The words that come back, as replies.

use crate::config::{FencingToken, Keys, OwnerToken};
use crate::error::{Fault, FaultClass};
use crate::protocol::classify;
use crate::protocol::command::{Command, Renewal};
use crate::protocol::marker::Marker;
use crate::protocol::plain;
use crate::protocol::reply::{Counted, Grant, LeaseWord, Refusal, RefusalKind, ReleaseWord, Reply};
use crate::protocol::shared;
use crate::protocol::shown::{parse_changes, parse_info, parse_view, slot_of};
use crate::protocol::trial;
use crate::protocol::wire::{Abilities, Raw};

/// The reply to `command` in the server's words, of which there is one per line of [`encode`].
///
/// [`encode`]: crate::protocol::encode
pub fn parse(
    command: &Command,
    can: &Abilities,
    words: impl IntoIterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let mut words = words.into_iter();
    let mut reply = parse_main(command, can, &mut words)?;
    if let (Command::Acquire(claim), Reply::Granted(grant)) = (command.bare(), &mut reply) {
        // After an error the flag may be set.
        grant.flag = claim.reads_flag(can) && !matches!(words.next(), Some(Raw::Int(0)));
    }
    Ok(reply)
}

/// Parses every word except the check of the waiting flag, which is the last one.
fn parse_main(
    command: &Command,
    can: &Abilities,
    mut words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    match command {
        Command::Acquire(claim) if claim.is_plain(can) => {
            return plain::parse_claim(claim, can, words);
        }
        Command::Release(release) if release.is_plain(can) => {
            return plain::parse_release(release, can, words);
        }
        Command::Extend { leases, .. } if !can.scripts => {
            return plain::parse_extend(leases, words);
        }
        Command::Extend { leases, fill_in } if plain::lengthens(leases, fill_in.as_ref(), can) => {
            return plain::parse_lengthened(leases, words);
        }
        Command::Inspect { .. } if !can.scripts => return plain::parse_view(words),
        Command::Trial { .. } => return trial::parse(words),
        Command::Recall { owner, .. } => return parse_recall(owner.as_ref(), words),
        Command::Changes => return parse_changes(words),
        _ => {}
    }
    // Everything else is answered in one word, and about a read/write lock in the same.
    let word = match words.next() {
        Some(Raw::Error(code, text)) => return Err(classify(&code, &text)),
        Some(word) => word,
        None => return Err(nonsense()),
    };
    match (command.bare(), word) {
        (Command::Acquire(claim) | Command::Poll(claim, _), Raw::List(list)) => {
            parse_claim(list, &claim.keys, false)
        }
        (Command::Adopt { claim, .. }, Raw::List(list)) => parse_claim(list, &claim.keys, true),
        (Command::Acquire(_), Raw::Bytes(token)) => {
            granted(counted_of(&token)?, false, None, Vec::new())
        }
        (
            Command::Release(_) | Command::Unadopt { .. } | Command::Shift { .. },
            Raw::Int(found),
        ) => match found {
            1 => Ok(Reply::Released(ReleaseWord::Done)),
            0 => Ok(Reply::Released(ReleaseWord::Missing)),
            2 => Ok(Reply::Released(ReleaseWord::Other)),
            _ => Err(nonsense()),
        },
        (Command::Leave { .. } | Command::Call { .. } | Command::Intend { .. }, Raw::Int(gone)) => {
            Ok(Reply::Left(gone == 1))
        }
        (Command::Look { .. }, Raw::Int(found)) => Ok(Reply::Looked(found == 1)),
        (Command::Extend { leases, .. }, Raw::List(list)) => {
            let words = list.into_iter().map(|word| match word {
                Raw::Int(1) => Ok(LeaseWord::Renewed),
                Raw::Int(0) => Ok(LeaseWord::Missing),
                Raw::Int(2) => Ok(LeaseWord::Other),
                Raw::Int(3) => Ok(LeaseWord::FilledIn),
                Raw::Int(4) => Ok(LeaseWord::Uncounted),
                Raw::Int(5) => Ok(LeaseWord::Longer),
                Raw::Int(6) => Ok(LeaseWord::Unheard),
                _ => Err(nonsense()),
            });
            per_lease(leases, words)
        }
        (Command::Raise { .. }, Raw::Bytes(bytes)) => fence_of(&bytes).map(Reply::Raised),
        (Command::Inspect { keys }, Raw::List(list)) => parse_view(keys, &list),
        (Command::Remember { .. } | Command::Announce { .. }, Raw::Okay | Raw::Nil) => {
            Ok(Reply::Remembered)
        }
        (Command::Mark(_), Raw::List(list)) => Marker::read(&list),
        (Command::Sharers { .. }, Raw::List(list)) => shared::parse_sharers(&list)
            .map(Reply::Sharers)
            .ok_or_else(nonsense),
        (Command::Ping { .. }, _) => Ok(Reply::Tried),
        (Command::Facts | Command::Memory, Raw::Bytes(bytes)) => {
            Ok(Reply::Facts(Box::new(parse_info(&bytes))))
        }
        _ => Err(nonsense()),
    }
}

/// Parses the lock's value, if there is an `owner` to compare it with, and the time left of the job's mark.
fn parse_recall(
    owner: Option<&OwnerToken>,
    mut words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let is_owner = match owner.map(|owner| (owner, words.next())) {
        None => true,
        Some((owner, Some(Raw::Bytes(value)))) => value == owner.as_bytes(),
        Some((_, Some(Raw::Nil))) => false,
        Some((_, word)) => return Err(fault_of(word)),
    };
    match words.next() {
        Some(Raw::Int(-2)) if is_owner => Ok(Reply::Recalled(None)),
        Some(Raw::Int(-2)) => Ok(Reply::Refused(Refusal::bare(RefusalKind::Missing))),
        // Another program wrote the mark without an expiry.
        Some(Raw::Int(-1)) => Ok(Reply::Recalled(Some(u64::MAX))),
        Some(Raw::Int(ms)) => u64::try_from(ms)
            .map(|ms| Reply::Recalled(Some(ms)))
            .map_err(|_| nonsense()),
        word => Err(fault_of(word)),
    }
}

/// One word for each lease, of which there may be several for one that holds several keys: it is
/// renewed where all of them are.
pub(super) fn per_lease(
    leases: &[Renewal],
    words: impl Iterator<Item = Result<LeaseWord, Fault>>,
) -> Result<Reply, Fault> {
    let mut words = words.collect::<Result<Vec<_>, _>>()?.into_iter();
    let mut said = Vec::with_capacity(leases.len());
    for lease in leases {
        let mut of_keys = words.by_ref().take(lease.keys.parts().len());
        let first = of_keys.next().ok_or_else(nonsense)?;
        said.push(of_keys.fold(first, LeaseWord::and));
    }
    match words.next() {
        Some(_) => Err(nonsense()),
        None => Ok(Reply::Extended(said)),
    }
}

pub(super) fn granted(
    counted: Counted,
    again: bool,
    score: Option<u64>,
    slots: Vec<u32>,
) -> Result<Reply, Fault> {
    Ok(Reply::Granted(Grant {
        counted,
        again,
        score,
        slots,
        flag: false,
    }))
}

/// The fault in a word that is no answer.
pub(super) fn fault_of(word: Option<Raw>) -> Fault {
    match word {
        Some(Raw::Error(code, text)) => classify(&code, &text),
        _ => nonsense(),
    }
}

/// A refusal has the waiter's score, or the owner where a lease was to be taken over, and which lock it is.
fn parse_claim(list: Vec<Raw>, keys: &Keys, names_owner: bool) -> Result<Reply, Fault> {
    let text = |word: Option<&Raw>| match word {
        Some(Raw::Bytes(bytes)) => Ok(bytes.clone()),
        _ => Err(nonsense()),
    };
    let score = |word: Option<&Raw>| match word {
        Some(Raw::Bytes(bytes)) => Ok(std::str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.parse().ok())),
        None => Ok(None),
        _ => Err(nonsense()),
    };
    let span = |word: Option<&Raw>| match word {
        Some(Raw::Int(number)) => Ok(u64::try_from(*number).ok()),
        _ => Err(nonsense()),
    };
    match list.first() {
        Some(Raw::Int(kind @ 1..=2)) => granted(
            counted_of(&text(list.get(1))?)?,
            *kind == 2,
            score(list.get(2))?,
            list.iter().skip(3).map(slot_of).collect::<Result<_, _>>()?,
        ),
        Some(Raw::Int(0)) => {
            let why = match &*text(list.get(1))? {
                b"held" => RefusalKind::Held,
                b"newer" => RefusalKind::Newer,
                b"foreign" => RefusalKind::Foreign,
                b"queued" => RefusalKind::Queued,
                b"buried" => RefusalKind::Buried,
                b"missing" => RefusalKind::Missing,
                b"spent" => RefusalKind::Spent,
                _ => return Err(nonsense()),
            };
            let owner = names_owner
                .then(|| text(list.get(4)))
                .transpose()?
                .filter(|owner| !owner.is_empty());
            Ok(Reply::Refused(Refusal {
                why,
                ttl_ms: span(list.get(2))?,
                place: span(list.get(3))?,
                score: if names_owner {
                    None
                } else {
                    score(list.get(4))?
                },
                owner,
                at: match list.get(5).filter(|_| keys.is_multi()) {
                    Some(Raw::Int(index)) => Some(usize::try_from(*index).map_err(|_| nonsense())?),
                    Some(_) => return Err(nonsense()),
                    None => None,
                },
            }))
        }
        _ => Err(nonsense()),
    }
}

fn counted_of(bytes: &[u8]) -> Result<Counted, Fault> {
    fence_of(bytes).map(|token| token.map_or(Counted::No, Counted::At))
}

pub(super) fn fence_of(bytes: &[u8]) -> Result<Option<FencingToken>, Fault> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let number = std::str::from_utf8(bytes)
        .ok()
        .and_then(|text| text.parse().ok());
    number
        .and_then(FencingToken::new)
        .map(Some)
        .ok_or_else(nonsense)
}

/// A reply that does not fit its command: nothing is known of what the server did.
pub(super) fn nonsense() -> Fault {
    Fault::unresolved(FaultClass::Protocol, "the reply does not fit the command")
}

/// The waiter's number in a wake-up message.
pub fn waiter_number(message: &[u8]) -> Option<u64> {
    std::str::from_utf8(message)
        .ok()?
        .split(':')
        .nth(1)?
        .parse()
        .ok()
}
