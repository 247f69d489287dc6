//! Encodes a [`Command`] as Redis commands for one server.
//!
//! This file chooses between plain commands (`plain.rs`) and Lua scripts, and builds the script calls for mutexes,
//! multi-resource locks and semaphores. `rwlock.rs` builds the calls for read/write locks.
//!
//! The order of keys and arguments must match the header comment of each script in `scripts/`. `parse.rs` must make the
//! same choice between scripts and plain commands, because their responses differ.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use crate::error::{Fault, FaultClass};
use crate::protocol::capabilities::{
    Capabilities, channel_prefix_arg, counter_arg, fence_target, proposal_arg,
};
use crate::protocol::command::{Claim, Command, QueuePosition, Release, Renewal, WaiterId, Wake};
use crate::protocol::info::SETTINGS;
use crate::protocol::marker::{FORMAT, MarkerOp, MarkerUpdate};
use crate::protocol::resp::Encoded;
use crate::protocol::{plain, rwlock, script, trial};
use crate::types::{Keys, TicketId};

/// Encodes `command` for a server with the given capabilities. Returns a fault if the server cannot run it.
pub fn encode(command: &Command, can: &Capabilities) -> Result<Encoded, Fault> {
    let mut speech = Encoded::new();
    append(&mut speech, command, can)?;
    Ok(speech)
}

/// Appends the frames of `command`. Returns a fault if the server cannot run it.
fn append(to: &mut Encoded, command: &Command, can: &Capabilities) -> Result<(), Fault> {
    check_supported(command, can)?;
    match command {
        Command::Acquire(claim) if claim.is_plain(can) => plain::claim(to, claim, can),
        Command::Acquire(claim) => acquire(to, claim, can),
        Command::Poll(claim, place) if claim.keys.is_semaphore() => {
            poll_slots(to, claim, place, can);
        }
        Command::Poll(claim, place) => poll(to, claim, place, can),
        Command::Leave { keys, waiter: id } => {
            begin_leave(to, keys);
            waiter_arg(to, keys, id, can);
            channel_prefix_arg(to, keys, can);
        }
        Command::NotifyNext {
            keys,
            even_if_locked: in_any_case,
        } => {
            for keys in keys.queue_keys() {
                begin_leave(to, keys);
                // An empty waiter makes the script notify the next waiter without removing one.
                to.arg(b"");
                channel_prefix_arg(to, keys, can);
                if *in_any_case {
                    to.arg(b"1");
                }
            }
        }
        Command::SetWaitingFlag { keys, ms } => {
            to.command(&["SET", &keys.waiting_flag().concat(), "1", "PX"]);
            to.number(*ms);
        }
        Command::CheckQueue { keys } if keys.is_rwlock() => {
            to.command(&["EXISTS", &keys.rwlock_heartbeats()])
        }
        Command::CheckQueue { keys } => to.command(&["EXISTS", &keys.queue()]),
        Command::Release(release) if release.is_plain(can) => plain::release(to, release, can),
        Command::Release(release) => release_script(to, release, can),
        Command::Extend {
            leases,
            restore_for: fill_in,
        } if !command.is_rwlock() => {
            if !can.scripts {
                plain::extend(to, leases);
                return Ok(());
            }
            if plain::can_use_pexpire(leases, fill_in.as_ref(), can) {
                plain::renew_with_pexpire(to, leases);
                return Ok(());
            }
            if can.mget_in_scripts && plain::is_simple_renewal(leases, fill_in.as_ref(), can) {
                renew(to, leases);
                return Ok(());
            }
            let mut names = Vec::with_capacity(3 + leases.len());
            names.extend(leases.first().map(|lease| can.fence_key(&lease.keys)));
            names.extend(leases.iter().flat_map(|lease| lock_keys(&lease.keys)));
            for lease in leases {
                let parts = lease.keys.parts().iter();
                names.extend(parts.filter_map(|_| lease.sequence_key(can)));
            }
            let ticket = fill_in.iter().zip(leases.first());
            names.extend(
                ticket.flat_map(|(ticket, lease)| {
                    lease.keys.late_command_markers(ticket, &lease.token)
                }),
            );
            to.call_script(&script::EXTEND, names.iter());
            for lease in leases {
                for part in lease.keys.parts() {
                    to.arg(lease.token.as_bytes());
                    to.number(lease.ttl.as_millis());
                    to.number(fence_target(lease.fence, can));
                    counter_arg(to, part, can);
                    to.number(lease.sequence_argument(can));
                }
            }
        }
        Command::RaiseFence {
            keys,
            token,
            to: fence,
            must_increase: past,
        } => {
            let mut names = vec![can.fence_key(keys)];
            names.extend(lock_keys(keys));
            to.call_script(&script::RAISE, names.iter());
            to.arg(token.as_bytes());
            to.number(*fence);
            to.flag(*past);
            counter_args(to, keys, can);
        }
        Command::Adopt {
            claim,
            from,
            ticket,
            retention_ms: seen_ms,
            takes_free,
        } => {
            let keys = &claim.keys;
            let mut names = vec![can.fence_key(keys)];
            names.extend(keys.late_command_markers(ticket, &claim.token));
            names.extend(keys.worker_keys(ticket));
            names.extend(lock_keys(keys));
            to.call_script(&script::ADOPT, names.iter());
            to.arg(from.as_bytes());
            claim_args(to, claim, can);
            to.number(*seen_ms);
            to.flag(keys.needs_worker_lock());
            to.flag(*takes_free);
            counter_args(to, keys, can);
        }
        Command::Unadopt {
            keys,
            from,
            to: adopter,
            ticket,
            tomb_ms,
        } => {
            let mut names = keys.late_command_markers(ticket, adopter).to_vec();
            names.extend(keys.worker_keys(ticket));
            names.extend(lock_keys(keys));
            to.call_script(&script::UNADOPT, names.iter());
            to.arg(from.as_bytes());
            to.arg(adopter.as_bytes());
            to.number(*tomb_ms);
        }
        Command::Inspect { keys } if !can.scripts => plain::inspect(to, keys),
        Command::Inspect { keys } => {
            let mut names = vec![can.fence_key(keys), keys.queue()];
            match keys.is_semaphore() {
                true => names.extend(lock_keys(&all_slots(keys))),
                false => names.push(keys.lock().to_owned()),
            }
            to.call_script(&script::INSPECT, names.iter());
            counter_arg(to, keys, can);
        }
        Command::CheckDone { keys, owner } => {
            // The lock is read first: a mark left by an earlier holder is then certain to be visible.
            if owner.is_some() {
                to.command(&["GET", keys.lock()]);
            }
            to.command(&["PTTL", &keys.ticket_mark(&TicketId::once())]);
        }
        Command::MarkDone { keys, ms } => {
            let mark = keys.ticket_mark(&TicketId::once());
            to.command(&["SET", &mark, "spent", "NX", "PX"]);
            to.number(*ms);
        }
        Command::Info => to.command(&["INFO"]),
        Command::RefreshInfo => {
            to.command(&["INFO", "replication"]);
            for setting in SETTINGS {
                to.command(&["CONFIG", "GET", setting]);
            }
        }
        Command::MemoryInfo => to.command(&["INFO", "memory"]),
        // With XX on a missing key, nothing is persisted or replicated. A server that rejects writes still rejects it.
        Command::Trial {
            key, writes: false, ..
        } => {
            to.command(&["SET", key, "trial", "XX", "PX", "1000"]);
        }
        Command::Trial { key, fencing, .. } => {
            for (step, can) in trial::commands(key, *fencing, can)? {
                append(to, &step, &can)?;
            }
        }
        Command::Ping { key } => to.command(&["GET", key]),
        Command::Marker(mark) => marker_script(to, mark),
        Command::RwLock(..)
        | Command::Extend { .. }
        | Command::WriteIntent { .. }
        | Command::Downgrade { .. }
        | Command::InspectRwLock { .. } => rwlock::encode(to, command, can)?,
    }
    if let Command::Acquire(claim) = command.inner()
        && claim.reads_flag(can)
    {
        plain::check_flag(to, &claim.keys);
    }
    Ok(())
}

/// Returns a fault if the server or its ACL does not allow what `command` needs.
fn check_supported(command: &Command, can: &Capabilities) -> Result<(), Fault> {
    let (class, why) = match command {
        _ if command.is_rwlock() && !(can.scripts && can.queue) => (
            FaultClass::Permission,
            "a read/write lock needs scripts with sorted sets, which the user may not run",
        ),
        _ if !can.scripts && can.compare_delete.is_none() => (
            FaultClass::Permission,
            "the user may run neither scripts with get, set, del and pexpire nor a compare-and-delete command",
        ),
        _ if !can.scripts && !plain::works_without_scripts(command, can) => (
            FaultClass::Unsupported,
            "needs scripts, which the user may not run",
        ),
        Command::Poll(..)
        | Command::Leave { .. }
        | Command::NotifyNext { .. }
        | Command::CheckQueue { .. }
        | Command::SetWaitingFlag { .. }
            if !can.queue =>
        {
            let why = "the user's rights do not suffice for a queue";
            (FaultClass::Unsupported, why)
        }
        Command::Marker(_) if !can.time => (
            FaultClass::Unsupported,
            "the user may not read the server's clock",
        ),
        _ => return Ok(()),
    };
    Err(Fault::refused(class, why))
}

fn acquire(speech: &mut Encoded, claim: &Claim, can: &Capabilities) {
    let keys = &claim.keys;
    let mut names = vec![can.fence_key(keys), keys.tombstone(&claim.token)];
    let (n, q) = add_locks_and_queues(&mut names, keys);
    speech.call_script(&script::ACQUIRE, names.iter());
    claim_args(speech, claim, can);
    match (claim.respects_queue && can.queue, claim.queued_since) {
        (true, Some(score)) => speech.number(score),
        (heeds, _) => speech.flag(heeds),
    }
    channel_prefix_arg(speech, keys, can);
    speech.number(n);
    speech.number(q);
    speech.flag(can.queue);
    counter_args(speech, keys, can);
}

fn poll(speech: &mut Encoded, claim: &Claim, place: &QueuePosition, can: &Capabilities) {
    let (keys, at) = (&claim.keys, queue_index(&claim.keys, place));
    let mut names = poll_keys(claim, &keys.queue_keys()[at], can);
    names.extend(lock_keys(keys));
    if claim.respects_queue {
        names.extend(keys.queue_keys().iter().map(Keys::queue));
        names.extend(keys.queue_keys().iter().map(Keys::heartbeats));
    }
    speech.call_script(&script::POLL, names.iter());
    poll_args(speech, claim, place, can);
    speech.number(at as u64 + 1);
    speech.number(keys.parts().len() as u64);
    counter_args(speech, keys, can);
}

fn poll_slots(speech: &mut Encoded, claim: &Claim, place: &QueuePosition, can: &Capabilities) {
    let keys = &claim.keys;
    let mut names = poll_keys(claim, keys, can);
    names.push(keys.bypass_counts());
    names.extend(lock_keys(&all_slots(keys)));
    speech.call_script(&script::POLL_SLOTS, names.iter());
    poll_args(speech, claim, place, can);
    speech.number(keys.requested_permits().into());
    speech.number(place.index as u64);
    speech.number(keys.hash() % can.counter_count());
    speech.number(can.counter_count());
}

/// Returns the index of the queue that a waiter uses. A semaphore has one queue, and uses `index` for a slot instead.
fn queue_index(keys: &Keys, place: &QueuePosition) -> usize {
    place.index.min(keys.queue_keys().len() - 1)
}

/// Returns the first four keys of both poll scripts.
fn poll_keys(claim: &Claim, queued: &Keys, can: &Capabilities) -> Vec<String> {
    vec![
        can.fence_key(&claim.keys),
        queued.queue(),
        queued.heartbeats(),
        claim.keys.tombstone(&claim.token),
    ]
}

fn release_script(speech: &mut Encoded, release: &Release, can: &Capabilities) {
    // If a semaphore claim got no reply, any slot may have been granted.
    let keys = match release.keys.is_slot_choice_pending() {
        true => Cow::Owned(all_slots(&release.keys)),
        false => Cow::Borrowed(&release.keys),
    };
    let (tombstone, spent) = (keys.tombstone(&release.token), release.spent.as_ref());
    // Without a ticket the script ignores this key, so any key that is already declared serves as a placeholder.
    let mark = spent.map_or_else(
        || tombstone.clone(),
        |spent| keys.ticket_mark(&spent.ticket),
    );
    let mut names = vec![can.fence_key(&keys), tombstone, mark];
    let (n, q) = add_locks_and_queues(&mut names, &keys);
    if let Some(spent) = spent.filter(|spent| !spent.ticket.is_once()) {
        let used = 1 + usize::from(keys.needs_worker_lock());
        names.extend(keys.worker_keys(&spent.ticket).into_iter().take(used));
    }
    // A waiter without a score had no position. Requeueing it with score 0 would put it ahead of all others.
    let place = release.requeue.as_ref();
    let place = place.filter(|place| can.queue && (place.score.is_some() || place.is_leaving()));
    speech.call_script(&script::RELEASE, names.iter());
    speech.arg(release.token.as_bytes());
    speech.number(fence_target(release.fence, can));
    speech.number(release.tombstone_ms);
    speech.number(match release.wake {
        _ if !can.queue => 0,
        Wake::Skip => u64::from(place.is_some()),
        Wake::IfFree | Wake::ReadersTurn => 1,
        Wake::Always | Wake::CheckQueue => 2,
    });
    speech.number(spent.map_or(0, |spent| spent.retention_ms));
    match place {
        Some(place) => waiter_arg(speech, &keys, &place.waiter, can),
        None => speech.arg(b""),
    }
    speech.number(place.and_then(|place| place.score).unwrap_or(0));
    speech.number(place.map_or(0, |place| place.heartbeat_ms));
    channel_prefix_arg(speech, &keys, can);
    speech.arg(spent.map_or(b"", |spent| spent.from.as_bytes()));
    speech.number(n);
    speech.number(q);
    speech.number(place.map_or(0, |place| queue_index(&keys, place) as u64 + 1));
    counter_args(speech, &keys, can);
}

fn renew(speech: &mut Encoded, leases: &[Renewal]) {
    let parts = leases.iter().flat_map(|lease| lease.keys.parts());
    let names: Vec<&str> = parts.map(Keys::lock).collect();
    speech.call_script(&script::RENEW, names.iter());
    for lease in leases {
        for _ in lease.keys.parts() {
            speech.arg(lease.token.as_bytes());
            speech.number(lease.ttl.as_millis());
        }
    }
}

fn marker_script(speech: &mut Encoded, mark: &MarkerUpdate) {
    let (word, id, rest) = match &mark.op {
        MarkerOp::Refresh => ("look", "", String::new()),
        MarkerOp::Open { id, with } => ("open", id.as_str(), MarkerUpdate::join_ids(with)),
        MarkerOp::NotVoting { id, in_use } => ("guard", id.as_str(), u8::from(*in_use).to_string()),
        MarkerOp::Admit => ("admit", "", String::new()),
    };
    speech.call_script(&script::MARKER, [&*mark.key].into_iter());
    speech.arg(word.as_bytes());
    let run = mark.run.as_deref().unwrap_or_default();
    match mark.compares_run || run.is_empty() {
        true => speech.arg(run.as_bytes()),
        false => speech.arg(format!("?{run}").as_bytes()),
    }
    match mark.is_durable {
        Some(keeps) => speech.number(u64::from(keeps)),
        None => speech.arg(b""),
    }
    speech.number(mark.ttl_max.as_millis());
    speech.arg(mark.fresh_id.as_bytes());
    speech.arg(id.as_bytes());
    speech.arg(rest.as_bytes());
    speech.number(mark.ttl.as_millis());
    speech.number(FORMAT);
}

fn begin_leave(speech: &mut Encoded, keys: &Keys) {
    let names = [keys.lock().to_owned(), keys.queue(), keys.heartbeats()];
    speech.call_script(&script::LEAVE, names.iter());
}

/// Appends the first arguments of every claim: owner token, TTL and proposed fencing token.
fn claim_args(speech: &mut Encoded, claim: &Claim, can: &Capabilities) {
    speech.arg(claim.token.as_bytes());
    speech.number(claim.ttl.as_millis());
    proposal_arg(speech, claim, can);
}

/// Appends the first arguments of both poll scripts.
fn poll_args(speech: &mut Encoded, claim: &Claim, place: &QueuePosition, can: &Capabilities) {
    claim_args(speech, claim, can);
    waiter_arg(speech, &claim.keys, &place.waiter, can);
    speech.number(place.heartbeat_ms);
    match place.score {
        Some(score) => speech.number(score),
        None => speech.arg(b""),
    }
    channel_prefix_arg(speech, &claim.keys, can);
}

/// Returns the semaphore with all its slots chosen. Some servers let a script access only the keys that it declares.
fn all_slots(keys: &Keys) -> Keys {
    keys.with_slots(&(0..keys.total_permits()).collect::<Vec<_>>())
}

fn lock_keys(keys: &Keys) -> impl Iterator<Item = String> {
    keys.parts().iter().map(|part| part.lock().to_owned())
}

/// Appends the lock keys, queue keys and heartbeat keys. Returns the number of locks and the number of queues.
fn add_locks_and_queues(names: &mut Vec<String>, keys: &Keys) -> (u64, u64) {
    names.extend(lock_keys(keys));
    let queues = keys.queue_keys();
    names.extend(queues.iter().map(Keys::queue));
    names.extend(queues.iter().map(Keys::heartbeats));
    (keys.parts().len() as u64, queues.len() as u64)
}

/// Returns a waiter's queue member, `<client>:<number>[:<slots requested>]:<s|p>`. The suffix is `s` if the waiter is
/// subscribed to notifications, and `p` if it polls.
pub fn waiter_member(keys: &Keys, id: &WaiterId, listens: bool) -> String {
    let (client, number) = (&id.client.0, id.number);
    let ear = if listens { 's' } else { 'p' };
    match keys.requested_permits() {
        0 => format!("{client}:{number}:{ear}"),
        wanted => format!("{client}:{number}:{wanted}:{ear}"),
    }
}

fn waiter_arg(speech: &mut Encoded, keys: &Keys, id: &WaiterId, can: &Capabilities) {
    speech.arg(waiter_member(keys, id, can.wake).as_bytes());
}

/// Appends the indexes of all fencing counters of `keys`, without duplicates. Scripts expect them last.
fn counter_args(speech: &mut Encoded, keys: &Keys, can: &Capabilities) {
    for counter in can.counters_of(keys) {
        speech.number(counter);
    }
}

/// A command that is shared by all nodes that it is sent to.
///
/// The encoding for the first node is cached and reused for every node with the same capabilities.
pub struct Request {
    command: Command,
    /// True if the command follows a cluster's `ASK` redirection and must be preceded by `ASKING`.
    is_asking: bool,
    encoded: OnceLock<(Capabilities, Result<Encoded, Fault>)>,
}

impl Request {
    /// Encodes the command for a server with the given capabilities, and passes the result to `consume`. Returns a
    /// fault if the server cannot run the command.
    pub fn encode<T>(
        &self,
        can: &Capabilities,
        say: impl FnOnce(&Encoded) -> T,
    ) -> Result<T, Fault> {
        let spell = || {
            let speech = encode(&self.command, can);
            match self.is_asking {
                true => speech.map(Encoded::with_asking),
                false => speech,
            }
        };
        let (abilities, speech) = self.encoded.get_or_init(|| (*can, spell()));
        if abilities == can {
            speech.as_ref().map(say).map_err(Clone::clone)
        } else {
            spell().as_ref().map(say).map_err(Clone::clone)
        }
    }

    /// Returns a copy to send to another server of a cluster. `is_ask` is true for `ASK` and false for `MOVED`.
    pub fn redirected(&self, once: bool) -> Self {
        Request {
            is_asking: once,
            ..Request::from(self.command.clone())
        }
    }

    /// Returns true if the first response belongs to `ASKING`, not to the command.
    pub fn is_asking(&self) -> bool {
        self.is_asking
    }
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Request {
            command,
            is_asking: false,
            encoded: OnceLock::new(),
        }
    }
}

impl From<Command> for Arc<Request> {
    fn from(command: Command) -> Self {
        Arc::new(Request::from(command))
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

impl Deref for Request {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}
