//! Commands as words for a server.

use std::borrow::Cow;

use crate::config::{FencingToken, Keys, TicketId};
use crate::error::{Fault, FaultClass};
use crate::protocol::command::{Claim, Command, Place, Release, Renewal, WaiterId, Wake};
use crate::protocol::marker::{FORMAT, Mark, MarkWord};
use crate::protocol::plain;
use crate::protocol::script;
use crate::protocol::shared;
use crate::protocol::shown::SETTINGS;
use crate::protocol::speech::Speech;
use crate::protocol::trial;
use crate::protocol::wire::Abilities;

/// The words for `command`; a fault where this server cannot serve it.
pub fn encode(command: &Command, can: &Abilities) -> Result<Speech, Fault> {
    let mut speech = Speech::new();
    append(&mut speech, command, can)?;
    Ok(speech)
}

/// Appends the words for `command`. Returns a fault if this server cannot serve the command.
pub(super) fn append(to: &mut Speech, command: &Command, can: &Abilities) -> Result<(), Fault> {
    check(command, can)?;
    match command {
        Command::Acquire(claim) if claim.is_plain(can) => plain::claim(to, claim, can),
        Command::Acquire(claim) => acquire(to, claim, can),
        Command::Poll(claim, place) if claim.keys.is_semaphore() => {
            poll_slots(to, claim, place, can);
        }
        Command::Poll(claim, place) => poll(to, claim, place, can),
        Command::Leave { keys, waiter: id } => {
            begin_leave(to, keys);
            waiter(to, keys, id, can);
            channels(to, keys, can);
        }
        Command::Call { keys, in_any_case } => {
            for keys in keys.queued() {
                begin_leave(to, keys);
                // Nobody leaves.
                to.word(b"");
                channels(to, keys, can);
                if *in_any_case {
                    to.word(b"1");
                }
            }
        }
        Command::Announce { keys, ms } => {
            to.words(&["SET", &keys.waiting_flag().concat(), "1", "PX"]);
            to.number(*ms);
        }
        Command::Look { keys } if keys.is_shared() => to.words(&["EXISTS", &keys.shared_beats()]),
        Command::Look { keys } => to.words(&["EXISTS", &keys.queue()]),
        Command::Release(release) if release.is_plain(can) => plain::release(to, release, can),
        Command::Release(release) => give_back(to, release, can),
        Command::Extend { leases, fill_in } if !command.is_shared() => {
            if !can.scripts {
                plain::extend(to, leases);
                return Ok(());
            }
            if plain::lengthens(leases, fill_in.as_ref(), can) {
                plain::lengthen(to, leases);
                return Ok(());
            }
            if can.reads_many && plain::is_light(leases, fill_in.as_ref(), can) {
                renew(to, leases);
                return Ok(());
            }
            let mut names = Vec::with_capacity(3 + leases.len());
            names.extend(leases.first().map(|lease| can.fence(&lease.keys)));
            names.extend(leases.iter().flat_map(|lease| locks(&lease.keys)));
            for lease in leases {
                let parts = lease.keys.parts().iter();
                names.extend(parts.filter_map(|_| lease.sequence_key(can)));
            }
            let ticket = fill_in.iter().zip(leases.first());
            names.extend(ticket.flat_map(|(ticket, lease)| lease.keys.signs(ticket, &lease.token)));
            to.call(&script::EXTEND, names.iter());
            for lease in leases {
                for part in lease.keys.parts() {
                    to.word(lease.token.as_bytes());
                    to.number(lease.ttl.as_millis());
                    to.number(raised_to(lease.fence, can));
                    counter(to, part, can);
                    to.number(lease.sequence_argument(can));
                }
            }
        }
        Command::Raise {
            keys,
            token,
            to: fence,
            past,
        } => {
            let mut names = vec![can.fence(keys)];
            names.extend(locks(keys));
            to.call(&script::RAISE, names.iter());
            to.word(token.as_bytes());
            to.number(*fence);
            to.flag(*past);
            counters(to, keys, can);
        }
        Command::Adopt {
            claim,
            from,
            ticket,
            seen_ms,
            takes_free,
        } => {
            let keys = &claim.keys;
            let mut names = vec![can.fence(keys)];
            names.extend(keys.signs(ticket, &claim.token));
            names.extend(keys.worker_keys(ticket));
            names.extend(locks(keys));
            to.call(&script::ADOPT, names.iter());
            to.word(from.as_bytes());
            owner(to, claim, can);
            to.number(*seen_ms);
            to.flag(keys.needs_worker_lock());
            to.flag(*takes_free);
            counters(to, keys, can);
        }
        Command::Unadopt {
            keys,
            from,
            to: adopter,
            ticket,
            tomb_ms,
        } => {
            let mut names = keys.signs(ticket, adopter).to_vec();
            names.extend(keys.worker_keys(ticket));
            names.extend(locks(keys));
            to.call(&script::UNADOPT, names.iter());
            to.word(from.as_bytes());
            to.word(adopter.as_bytes());
            to.number(*tomb_ms);
        }
        Command::Inspect { keys } if !can.scripts => plain::inspect(to, keys),
        Command::Inspect { keys } => {
            let mut names = vec![can.fence(keys), keys.queue()];
            match keys.is_semaphore() {
                true => names.extend(locks(&every_slot(keys))),
                false => names.push(keys.lock().to_owned()),
            }
            to.call(&script::INSPECT, names.iter());
            counter(to, keys, can);
        }
        Command::Recall { keys, owner } => {
            // The lock is read first: a mark left by an earlier holder is then certain to be visible.
            if owner.is_some() {
                to.words(&["GET", keys.lock()]);
            }
            to.words(&["PTTL", &keys.spent(&TicketId::once())]);
        }
        Command::Remember { keys, ms } => {
            let mark = keys.spent(&TicketId::once());
            to.words(&["SET", &mark, "spent", "NX", "PX"]);
            to.number(*ms);
        }
        Command::Facts => to.words(&["INFO"]),
        Command::Changes => {
            to.words(&["INFO", "replication"]);
            for setting in SETTINGS {
                to.words(&["CONFIG", "GET", setting]);
            }
        }
        Command::Memory => to.words(&["INFO", "memory"]),
        // Refused as any other write where writes are refused, and costs no disk and no replica anything.
        Command::Trial {
            key, writes: false, ..
        } => {
            to.words(&["SET", key, "trial", "XX", "PX", "1000"]);
        }
        Command::Trial { key, fencing, .. } => trial::encode(to, key, *fencing, can)?,
        Command::Ping { key } => to.words(&["GET", key]),
        Command::Mark(mark) => keep_marker(to, mark),
        Command::Shared(..)
        | Command::Extend { .. }
        | Command::Intend { .. }
        | Command::Shift { .. }
        | Command::Sharers { .. } => shared::encode(to, command, can)?,
    }
    if let Command::Acquire(claim) = command.bare()
        && claim.reads_flag(can)
    {
        plain::check_flag(to, &claim.keys);
    }
    Ok(())
}

/// A fault where the user of this server may not run what the command needs.
fn check(command: &Command, can: &Abilities) -> Result<(), Fault> {
    let (class, why) = match command {
        _ if command.is_shared() && !(can.scripts && can.queue) => (
            FaultClass::Permission,
            "a read/write lock needs scripts with sorted sets, which the user may not run",
        ),
        _ if !can.scripts && can.compare_delete.is_none() => (
            FaultClass::Permission,
            "the user may run neither scripts with get, set, del and pexpire nor a compare-and-delete command",
        ),
        _ if !can.scripts && !plain::suffices(command, can) => (
            FaultClass::Unsupported,
            "needs scripts, which the user may not run",
        ),
        Command::Poll(..)
        | Command::Leave { .. }
        | Command::Call { .. }
        | Command::Look { .. }
        | Command::Announce { .. }
            if !can.queue =>
        {
            let why = "the user's rights do not suffice for a queue";
            (FaultClass::Unsupported, why)
        }
        Command::Mark(_) if !can.time => (
            FaultClass::Unsupported,
            "the user may not read the server's clock",
        ),
        _ => return Ok(()),
    };
    Err(Fault::refused(class, why))
}

fn acquire(speech: &mut Speech, claim: &Claim, can: &Abilities) {
    let keys = &claim.keys;
    let mut names = vec![can.fence(keys), keys.tombstone(&claim.token)];
    let (n, q) = add_locks_and_queues(&mut names, keys);
    speech.call(&script::ACQUIRE, names.iter());
    owner(speech, claim, can);
    match (claim.heed_queue && can.queue, claim.queued_since) {
        (true, Some(score)) => speech.number(score),
        (heeds, _) => speech.flag(heeds),
    }
    channels(speech, keys, can);
    speech.number(n);
    speech.number(q);
    speech.flag(can.queue);
    counters(speech, keys, can);
}

fn poll(speech: &mut Speech, claim: &Claim, place: &Place, can: &Abilities) {
    let (keys, at) = (&claim.keys, queue_of(&claim.keys, place));
    let mut names = names_of_poll(claim, &keys.queued()[at], can);
    names.extend(locks(keys));
    if claim.heed_queue {
        names.extend(keys.queued().iter().map(Keys::queue));
        names.extend(keys.queued().iter().map(Keys::beats));
    }
    speech.call(&script::POLL, names.iter());
    waiting(speech, claim, place, can);
    speech.number(at as u64 + 1);
    speech.number(keys.parts().len() as u64);
    counters(speech, keys, can);
}

fn poll_slots(speech: &mut Speech, claim: &Claim, place: &Place, can: &Abilities) {
    let keys = &claim.keys;
    let mut names = names_of_poll(claim, keys, can);
    names.push(keys.passes());
    names.extend(locks(&every_slot(keys)));
    speech.call(&script::POLL_SLOTS, names.iter());
    waiting(speech, claim, place, can);
    speech.number(keys.wanted().into());
    speech.number(place.at as u64);
    speech.number(keys.hash() % can.counters());
    speech.number(can.counters());
}

/// Which of the queues of `keys` a waiter stands in. A semaphore has one, whatever its waiter looked at first.
fn queue_of(keys: &Keys, place: &Place) -> usize {
    place.at.min(keys.queued().len() - 1)
}

fn names_of_poll(claim: &Claim, queued: &Keys, can: &Abilities) -> Vec<String> {
    vec![
        can.fence(&claim.keys),
        queued.queue(),
        queued.beats(),
        claim.keys.tombstone(&claim.token),
    ]
}

fn give_back(speech: &mut Speech, release: &Release, can: &Abilities) {
    // Which slots an unanswered claim was granted is not known: any may be.
    let keys = match release.keys.is_undecided() {
        true => Cow::Owned(every_slot(&release.keys)),
        false => Cow::Borrowed(&release.keys),
    };
    let (tombstone, spent) = (keys.tombstone(&release.token), release.spent.as_ref());
    // Without a ticket no mark is set, and any key that is declared already does.
    let mark = spent.map_or_else(|| tombstone.clone(), |spent| keys.spent(&spent.ticket));
    let mut names = vec![can.fence(&keys), tombstone, mark];
    let (n, q) = add_locks_and_queues(&mut names, &keys);
    if let Some(spent) = spent.filter(|spent| !spent.ticket.is_once()) {
        let used = 1 + usize::from(keys.needs_worker_lock());
        names.extend(keys.worker_keys(&spent.ticket).into_iter().take(used));
    }
    // Without a score it had no place: put back, it would stand before everybody.
    let place = release.put_back.as_ref();
    let place = place.filter(|place| can.queue && (place.score.is_some() || place.is_leaving()));
    speech.call(&script::RELEASE, names.iter());
    speech.word(release.token.as_bytes());
    speech.number(raised_to(release.fence, can));
    speech.number(release.tomb_ms);
    speech.number(match release.wake {
        _ if !can.queue => 0,
        Wake::Nobody => u64::from(place.is_some()),
        Wake::First | Wake::Turn => 1,
        Wake::Next | Wake::Look => 2,
    });
    speech.number(spent.map_or(0, |spent| spent.retention_ms));
    match place {
        Some(place) => waiter(speech, &keys, &place.waiter, can),
        None => speech.word(b""),
    }
    speech.number(place.and_then(|place| place.score).unwrap_or(0));
    speech.number(place.map_or(0, |place| place.beat_ms));
    channels(speech, &keys, can);
    speech.word(spent.map_or(b"", |spent| spent.from.as_bytes()));
    speech.number(n);
    speech.number(q);
    speech.number(place.map_or(0, |place| queue_of(&keys, place) as u64 + 1));
    counters(speech, &keys, can);
}

fn renew(speech: &mut Speech, leases: &[Renewal]) {
    let parts = leases.iter().flat_map(|lease| lease.keys.parts());
    let names: Vec<&str> = parts.map(Keys::lock).collect();
    speech.call(&script::RENEW, names.iter());
    for lease in leases {
        for _ in lease.keys.parts() {
            speech.word(lease.token.as_bytes());
            speech.number(lease.ttl.as_millis());
        }
    }
}

fn keep_marker(speech: &mut Speech, mark: &Mark) {
    let (word, id, rest) = match &mark.word {
        MarkWord::Look => ("look", "", String::new()),
        MarkWord::Open { id, with } => ("open", id.as_str(), Mark::joined(with)),
        MarkWord::NotVoting { id, in_use } => ("guard", id.as_str(), u8::from(*in_use).to_string()),
        MarkWord::Admit => ("admit", "", String::new()),
    };
    speech.call(&script::MARKER, [&*mark.key].into_iter());
    speech.word(word.as_bytes());
    let run = mark.run.as_deref().unwrap_or_default();
    match mark.compares || run.is_empty() {
        true => speech.word(run.as_bytes()),
        false => speech.word(format!("?{run}").as_bytes()),
    }
    match mark.keeps {
        Some(keeps) => speech.number(u64::from(keeps)),
        None => speech.word(b""),
    }
    speech.number(mark.ttl_max.as_millis());
    speech.word(mark.fresh_id.as_bytes());
    speech.word(id.as_bytes());
    speech.word(rest.as_bytes());
    speech.number(mark.ttl.as_millis());
    speech.number(FORMAT);
}

fn begin_leave(speech: &mut Speech, keys: &Keys) {
    let names = [keys.lock().to_owned(), keys.queue(), keys.beats()];
    speech.call(&script::LEAVE, names.iter());
}

/// What every claim begins with.
fn owner(speech: &mut Speech, claim: &Claim, can: &Abilities) {
    speech.word(claim.token.as_bytes());
    speech.number(claim.ttl.as_millis());
    proposal(speech, claim, can);
}

/// What every poll begins with.
fn waiting(speech: &mut Speech, claim: &Claim, place: &Place, can: &Abilities) {
    owner(speech, claim, can);
    waiter(speech, &claim.keys, &place.waiter, can);
    speech.number(place.beat_ms);
    match place.score {
        Some(score) => speech.number(score),
        None => speech.word(b""),
    }
    channels(speech, &claim.keys, can);
}

/// The semaphore with all its slots picked: some servers let a script touch no other keys than those it was given.
fn every_slot(keys: &Keys) -> Keys {
    keys.with_slots(&(0..keys.limit()).collect::<Vec<_>>())
}

fn locks(keys: &Keys) -> impl Iterator<Item = String> {
    keys.parts().iter().map(|part| part.lock().to_owned())
}

/// Adds the locks, the queues and the beats; tells how many locks and how many queues there are.
fn add_locks_and_queues(names: &mut Vec<String>, keys: &Keys) -> (u64, u64) {
    names.extend(locks(keys));
    let queues = keys.queued();
    names.extend(queues.iter().map(Keys::queue));
    names.extend(queues.iter().map(Keys::beats));
    (keys.parts().len() as u64, queues.len() as u64)
}

/// A waiter as it stands in the queue of `keys`: `s` listens, `p` polls; for a semaphore with how many
/// slots it wants.
pub fn waiter_member(keys: &Keys, id: &WaiterId, listens: bool) -> String {
    let (client, number) = (&id.client.0, id.number);
    let ear = if listens { 's' } else { 'p' };
    match keys.wanted() {
        0 => format!("{client}:{number}:{ear}"),
        wanted => format!("{client}:{number}:{wanted}:{ear}"),
    }
}

fn waiter(speech: &mut Speech, keys: &Keys, id: &WaiterId, can: &Abilities) {
    speech.word(waiter_member(keys, id, can.wake).as_bytes());
}

/// The proposed token: none where the counter may not be used, 0 where the script cannot bound it
/// by the server's clock.
pub(super) fn proposal(speech: &mut Speech, claim: &Claim, can: &Abilities) {
    match claim.proposal.filter(|_| can.fencing) {
        Some(micros) => speech.number(if can.time { micros } else { 0 }),
        None => speech.word(b""),
    }
}

/// What the channels of waiters begin with; nothing where the user may not publish on them.
pub(super) fn channels(speech: &mut Speech, keys: &Keys, can: &Abilities) {
    match can.publish {
        true => speech.word(keys.channels().as_bytes()),
        false => speech.word(b""),
    }
}

/// Which fencing counter is that of `keys`.
pub(super) fn counter(speech: &mut Speech, keys: &Keys, can: &Abilities) {
    speech.number(keys.counter(can.counters()));
}

/// All fencing counters of `keys`, each once: they are the last arguments.
fn counters(speech: &mut Speech, keys: &Keys, can: &Abilities) {
    for counter in can.counters_of(keys) {
        speech.number(counter);
    }
}

pub(super) fn raised_to(fence: Option<FencingToken>, can: &Abilities) -> u64 {
    fence.filter(|_| can.fencing).map_or(0, FencingToken::get)
}
