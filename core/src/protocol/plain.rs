//! Claims and releases as plain commands, which cost a server a third of a script, and the answers to them; also what
//! users get who may not run scripts: no fencing, no queue, no hand-over.
//!
//! Each line is a command of its own. That a fencing counter went up while the keys were the owner's is
//! sure by their order, on one connection: first the keys, then the counters.

use crate::config::{FencingToken, Keys, TicketId, is_newer_format, is_own_format};
use crate::error::Fault;
use crate::protocol::command::{Claim, Command, Release, Renewal, Wake};
use crate::protocol::parse::{fault_of, granted, nonsense, per_lease};
use crate::protocol::reply::{Counted, LeaseWord, Refusal, RefusalKind, ReleaseWord, Reply, View};
use crate::protocol::script;
use crate::protocol::speech::Speech;
use crate::protocol::wire::{Abilities, CompareDelete, Raw};

impl Claim {
    /// True where plain commands suffice. A semaphore's home picks the slots by script.
    pub fn is_plain(&self, can: &Abilities) -> bool {
        match can.scripts {
            true => can.plain && does_together(&self.keys, can) && self.queued_since.is_none(),
            false => !self.keys.is_multi(),
        }
    }

    /// Returns true if the claim is followed by a check of the waiting flag.
    pub(super) fn reads_flag(&self, can: &Abilities) -> bool {
        self.checks_flag && can.queue
    }
}

impl Release {
    /// True where its plain commands also ask whether somebody waits.
    pub(crate) fn looks(&self, can: &Abilities) -> bool {
        self.wake == Wake::Look && can.queue
    }

    /// True where plain commands suffice: nothing is to be remembered and nobody to be called.
    pub fn is_plain(&self, can: &Abilities) -> bool {
        if !can.scripts {
            return !self.keys.is_multi();
        }
        does_together(&self.keys, can)
            && self.tomb_ms == 0
            && self.spent.is_none()
            && !matches!(self.wake, Wake::First | Wake::Next)
            && self.put_back.is_none()
            && (self.fence.is_none() || can.plain)
    }

    /// What its plain commands raise the counters to.
    fn lifts_to(&self, can: &Abilities) -> Option<FencingToken> {
        self.fence.filter(|_| can.plain)
    }
}

/// True where no script is needed to have all `keys` or none.
fn does_together(keys: &Keys, can: &Abilities) -> bool {
    !keys.is_multi()
        || can.together && can.compare_delete.is_some() && !can.sharded && !keys.is_semaphore()
}

/// True where a user who may not run scripts can have the command.
pub(super) fn suffices(command: &Command, can: &Abilities) -> bool {
    match command {
        Command::Acquire(claim) => claim.is_plain(can),
        Command::Release(release) => release.is_plain(can),
        Command::Extend { fill_in, .. } => fill_in.is_none(),
        Command::Inspect { keys } => !keys.is_semaphore(),
        Command::Facts
        | Command::Changes
        | Command::Memory
        | Command::Trial { .. }
        | Command::Ping { .. } => true,
        _ => false,
    }
}

/// The keys if they are free, then the counters.
pub(super) fn claim(speech: &mut Speech, claim: &Claim, can: &Abilities) {
    if claim.keys.is_multi() {
        set_all_if_free(speech, claim);
    } else {
        set_if_free(speech, claim, can);
    }
    if let Some(proposal) = claim.proposal.filter(|_| can.fencing) {
        speech.words(&["ZADD", &can.fence(&claim.keys), "GT", "CH"]);
        lift(speech, &claim.keys, proposal, can);
    }
    if claim.heed_queue && can.queue {
        look(speech, &claim.keys);
    }
}

/// Checks whether the waiting flag of any of the keys is set.
pub(super) fn check_flag(speech: &mut Speech, keys: &Keys) {
    speech.words(&["EXISTS"]);
    for queued in keys.queued() {
        speech.pieces(&queued.waiting_flag());
    }
}

fn set_if_free(speech: &mut Speech, claim: &Claim, can: &Abilities) {
    speech.words(&["SET", claim.keys.lock()]);
    speech.word(claim.token.as_bytes());
    speech.word(b"NX");
    if can.tells_owner {
        speech.word(b"GET");
    }
    speech.word(b"PX");
    speech.number(claim.ttl.as_millis());
    if !can.tells_owner {
        speech.words(&["GET", claim.keys.lock()]);
    }
}

/// All keys where nobody has any. Who has the first tells whether they are the claim's own already.
fn set_all_if_free(speech: &mut Speech, claim: &Claim) {
    let parts = claim.keys.parts();
    speech.words(&["GET", claim.keys.lock()]);
    speech.words(&["MSETEX"]);
    speech.number(parts.len() as u64);
    for part in parts {
        speech.word(part.lock().as_bytes());
        speech.word(claim.token.as_bytes());
    }
    speech.word(b"NX");
    speech.word(b"PX");
    speech.number(claim.ttl.as_millis());
}

/// Whether anybody waits for any of the keys.
fn look(speech: &mut Speech, keys: &Keys) {
    speech.words(&["EXISTS"]);
    for queued in keys.queued() {
        speech.pieces(&queued.queue_in_pieces());
    }
}

/// The counters of `keys`, each with what it is to be at least. One said twice goes up once.
fn lift(speech: &mut Speech, keys: &Keys, to: u64, can: &Abilities) {
    for part in keys.parts() {
        speech.number(to);
        speech.number(part.counter(can.counters()));
    }
}

pub(super) fn release(speech: &mut Speech, release: &Release, can: &Abilities) {
    delete(speech, release, can);
    if let Some(fence) = release.lifts_to(can) {
        speech.words(&["ZADD", &can.fence(&release.keys), "GT"]);
        lift(speech, &release.keys, fence.get(), can);
    }
    if release.looks(can) {
        look(speech, &release.keys);
    }
}

/// Renews each lease where the key is its owner's.
pub(super) fn extend(speech: &mut Speech, leases: &[Renewal]) {
    for lease in leases {
        let token = lease.token.as_bytes();
        speech.words(&["SET", lease.keys.lock()]);
        for word in [token, b"IFEQ", token, b"PX"] {
            speech.word(word);
        }
        speech.number(lease.ttl.as_millis());
    }
}

/// True where keys only have to be given their time and read, all at once, and no counter is to be raised. In a cluster a
/// slot may be on its way, and then only single commands are served.
pub(super) fn is_light(leases: &[Renewal], fill_in: Option<&TicketId>, can: &Abilities) -> bool {
    let is_plain = |lease: &Renewal| {
        lease.stance.is_none()
            && lease.fence.is_none()
            && !lease.by_script
            && !lease.is_numbered(can)
    };
    !can.sharded && fill_in.is_none() && leases.iter().all(is_plain)
}

/// True where [`lengthen`] does.
pub(super) fn lengthens(leases: &[Renewal], fill_in: Option<&TicketId>, can: &Abilities) -> bool {
    can.lengthens && is_light(leases, fill_in, can)
}

/// Gives every key its time, and then asks whose it is: a key that is still the owner's was so when it got its time.
/// One that is another's by then lives no shorter for it.
pub(super) fn lengthen(speech: &mut Speech, leases: &[Renewal]) {
    for lease in leases {
        for part in lease.keys.parts() {
            speech.words(&["PEXPIRE", part.lock()]);
            speech.number(lease.ttl.as_millis());
            speech.word(b"GT");
        }
    }
    speech.words(&["MGET"]);
    for part in leases.iter().flat_map(|lease| lease.keys.parts()) {
        speech.word(part.lock().as_bytes());
    }
}

pub(super) fn inspect(speech: &mut Speech, keys: &Keys) {
    speech.words(&["GET", keys.lock()]);
    speech.words(&["PTTL", keys.lock()]);
}

fn delete(speech: &mut Speech, release: &Release, can: &Abilities) {
    for part in release.keys.parts() {
        let lock = part.lock();
        match can.compare_delete {
            Some(CompareDelete::DelIfEq) => speech.words(&["DELIFEQ", lock]),
            Some(CompareDelete::DelEx) => speech.words(&["DELEX", lock, "IFEQ"]),
            None => speech.call(&script::DELETE, [lock].into_iter()),
        }
        speech.word(release.token.as_bytes());
    }
}

/// The answers to the lines of a claim.
pub(super) fn parse_claim(
    claim: &Claim,
    can: &Abilities,
    mut words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let set = match claim.keys.is_multi() {
        true => were_free(claim, words.next(), words.next()),
        false if can.tells_owner => was_free(claim, words.next()),
        false => match (words.next(), words.next()) {
            (Some(Raw::Nil), Some(Raw::Nil)) => Ok(Err(Refusal::bare(RefusalKind::Held))),
            (Some(Raw::Nil), owner) => was_free(claim, owner),
            (set, _) => was_free(claim, set),
        },
    };
    let mut counted = Counted::No;
    if let Some(proposal) = claim.proposal.filter(|_| can.fencing) {
        counted = match words.next() {
            Some(Raw::Int(raised)) if have_all_risen(raised, &claim.keys, can) => {
                let token = FencingToken::new(proposal);
                Counted::At(token.ok_or_else(nonsense)?)
            }
            Some(Raw::Int(_)) => Counted::Behind,
            word => {
                // The keys may be set all the same.
                let fault = fault_of(word);
                return set.and(Err(Fault {
                    may_have_run: true,
                    ..fault
                }));
            }
        };
    }
    let queue = (claim.heed_queue && can.queue).then(|| words.next());
    match set? {
        Ok(again) => match queue.flatten() {
            Some(Raw::Int(0)) | None => granted(counted, again, None, Vec::new()),
            // Others wait: the keys are given back.
            Some(Raw::Int(_)) => Ok(Reply::Refused(Refusal::bare(RefusalKind::Queued))),
            word => Err(Fault {
                may_have_run: true,
                ..fault_of(word)
            }),
        },
        Err(refusal) => Ok(Reply::Refused(Refusal {
            place: matches!(queue, Some(Some(Raw::Int(1..)))).then_some(1),
            ..refusal
        })),
    }
}

/// Whether as many counters went up as `keys` have.
fn have_all_risen(raised: i64, keys: &Keys, can: &Abilities) -> bool {
    let is = |count: usize| usize::try_from(raised) == Ok(count);
    is(keys.parts().len()) || keys.is_multi() && is(can.counters_of(keys).len())
}

/// Whether `SET … NX GET` found the key free, or found the claim's own token there; else who has it.
fn was_free(claim: &Claim, word: Option<Raw>) -> Result<Result<bool, Refusal>, Fault> {
    match word {
        Some(Raw::Nil | Raw::Okay) => Ok(Ok(false)),
        Some(Raw::Bytes(value)) if value == claim.token.as_bytes() => Ok(Ok(true)),
        Some(Raw::Bytes(value)) => Ok(Err(taken_by(&value))),
        word => Err(fault_of(word)),
    }
}

/// The same of several keys, by what `GET` of the first and `MSETEX … NX` of all said.
fn were_free(
    claim: &Claim,
    owner: Option<Raw>,
    set: Option<Raw>,
) -> Result<Result<bool, Refusal>, Fault> {
    match set {
        Some(Raw::Int(1)) => Ok(Ok(false)),
        Some(Raw::Int(0)) => Ok(match owner {
            // They are set together.
            Some(Raw::Bytes(value)) if value == claim.token.as_bytes() => Ok(true),
            Some(Raw::Bytes(value)) => Err(Refusal {
                at: Some(0),
                ..taken_by(&value)
            }),
            // It is another, which the queue's script will tell.
            _ => Err(Refusal::bare(RefusalKind::Held)),
        }),
        word => Err(fault_of(word)),
    }
}

fn taken_by(value: &[u8]) -> Refusal {
    Refusal::bare(if is_own_format(value) {
        RefusalKind::Held
    } else if is_newer_format(value) {
        RefusalKind::Newer
    } else {
        RefusalKind::Foreign
    })
}

/// The answers to the lines of a release.
pub(super) fn parse_release(
    release: &Release,
    can: &Abilities,
    mut words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let mut found = ReleaseWord::Done;
    for _ in release.keys.parts() {
        match words.next() {
            Some(Raw::Int(1)) => {}
            // The command answers 0 for a missing key and for another owner's alike.
            Some(Raw::Int(_)) => found = ReleaseWord::Missing,
            word => return Err(fault_of(word)),
        }
    }
    if release.lifts_to(can).is_some() {
        // The keys are gone all the same; a counter that could not be raised is another lock's concern.
        words.next();
    }
    match words.next().filter(|_| release.looks(can)) {
        Some(Raw::Int(1..)) => Ok(Reply::Awaited(found)),
        _ => Ok(Reply::Released(found)),
    }
}

/// The answers to the lines of [`extend`].
pub(super) fn parse_extend(
    leases: &[Renewal],
    words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let words = words.map(|word| match word {
        Raw::Okay => Ok(LeaseWord::Renewed),
        // IFEQ tells neither a missing key nor another owner apart.
        Raw::Nil => Ok(LeaseWord::Other),
        word => Err(fault_of(Some(word))),
    });
    per_lease(leases, words)
}

/// The answers to the lines of [`lengthen`].
pub(super) fn parse_lengthened(
    leases: &[Renewal],
    mut words: impl Iterator<Item = Raw>,
) -> Result<Reply, Fault> {
    let keys = leases.iter().flat_map(|lease| {
        let parts = lease.keys.parts().iter();
        parts.map(move |_| lease)
    });
    let given = keys.clone().map(|_| match words.next() {
        Some(Raw::Int(given)) => Ok(given == 1),
        word => Err(fault_of(word)),
    });
    let given = given.collect::<Result<Vec<_>, _>>()?;
    let owners = match words.next() {
        Some(Raw::List(owners)) => owners,
        word => return Err(fault_of(word)),
    };
    let said = keys.zip(owners).zip(given);
    let said = said.map(|((lease, owner), is_given)| match owner {
        Raw::Bytes(owner) if owner == lease.token.as_bytes() => Ok(match is_given {
            true => LeaseWord::Renewed,
            false => LeaseWord::Longer,
        }),
        Raw::Bytes(_) => Ok(LeaseWord::Other),
        Raw::Nil => Ok(LeaseWord::Missing),
        word => Err(fault_of(Some(word))),
    });
    per_lease(leases, said)
}

/// The answers to the lines of [`inspect`].
pub(super) fn parse_view(mut words: impl Iterator<Item = Raw>) -> Result<Reply, Fault> {
    let value = match words.next() {
        Some(Raw::Bytes(bytes)) => Some(bytes),
        Some(Raw::Nil) => None,
        word => return Err(fault_of(word)),
    };
    let ttl_ms = match words.next() {
        Some(Raw::Int(ms)) => u64::try_from(ms).ok(),
        _ => None,
    };
    Ok(Reply::View(View {
        value,
        ttl_ms,
        ..View::default()
    }))
}
