//! The handshake on a connection: who the server is, and what this user may do there.

use tokio::time::Instant;

use crate::config::{END_TAGS, Target, fence_key};
use crate::error::{Fault, FaultClass};
use crate::node::Standing;
use crate::node::redis::connection::Connection;
use crate::node::redis::faults::replaced;
use crate::node::redis::guard::{first_mark, said, standing_of};
use crate::node::redis::own_key;
use crate::node::redis::owner::Plan;
use crate::node::redis::peer::{Evidence, Peer};
use crate::node::redis::routing;
use crate::node::redis::run::{OwnEnd, ServerRun};
use crate::protocol::{
    Abilities, Claim, Command, CompareDelete, DELETE, Facts, PROBE, Raw, Speech, classify,
    proposals_max,
};

/// What a handshake found behind an address.
pub(super) enum HandshakeOutcome {
    /// One server, ready for commands.
    Server(Box<Handshake>),
    /// Several: its keys are in slots, each of which is on one of them.
    Group(Grouping),
}

/// How the servers behind one address are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grouping {
    /// The cluster tells where each of its servers is.
    Cluster,
    /// All by this address, which hides them.
    OneAddress,
}

/// What the handshake found out about the server and about our user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Handshake {
    pub(super) abilities: Abilities,
    /// From the login, whose answer every user gets; `INFO` knows more but may be refused.
    pub(super) facts: Facts,
    /// This connection as the server knows it, if the next connection can recognize it.
    pub(super) peer: Option<Peer>,
    /// The server's clock, if it may be asked.
    clock: Option<ServerClock>,
    /// Whether the node's answers count.
    pub(super) standing: Standing,
    /// What is known of this run of the server.
    pub(super) run: ServerRun,
    /// True if no command of the previous connection can still run.
    pub(super) killed_previous: bool,
}

/// What a server's clock said, and when it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ServerClock {
    asked: Instant,
    micros: u64,
}

/// Servers keep sorted sets of up to 128 short names in one piece, where each change is a search and a move. One
/// name of more than 64 bytes makes the set of fencing counters one that is quick to change from the start.
const WIDE: &str =
    "a name so long that the server keeps these counters where each is found at once";

/// The digest of no script: a server that may be asked for one by digest says that it has none.
const NO_SCRIPT: &str = "0000000000000000000000000000000000000000";

/// Asks all that must be known before the first command. Nothing in it is a secret, so that a
/// server that echoes words in an error gives none away.
pub(super) async fn shake_hands(
    connection: &mut Connection,
    plan: &Plan,
    login: &Raw,
    mut previous: Option<Peer>,
    own_end: &OwnEnd,
) -> Result<HandshakeOutcome, Fault> {
    let (facts, tag) = (hello(login)?, plan.settings.tag());
    match facts.mode.as_deref() {
        Some("sentinel") => {
            let why =
                "the server is a sentinel: name its primary by redis+sentinel://host,host/name";
            return Err(Fault::refused(FaultClass::Topology, why));
        }
        Some("cluster") if tag.is_none() => {
            return Ok(HandshakeOutcome::Group(Grouping::of_cluster(
                &plan.address.target,
            )));
        }
        _ => {}
    }
    let (key, channel) = (plan.probe_key(), &plan.settings.wake_channel);
    let mut questions = Vec::new();
    if plan.address.db != 0 {
        questions.push(Speech::plain(&["SELECT", &plan.address.db.to_string()]));
    }
    let mut probe = Speech::new();
    probe.call(&PROBE, [&key].into_iter());
    probe.word(channel.as_bytes());
    // Where shards hide behind the address, a script may not have keys of several slots. The first slot and the last
    // are never on one shard.
    let mut across = Speech::new();
    let ends = END_TAGS.map(|tag| own_key(&key, Some(tag)));
    across.call(&DELETE, ends.iter());
    across.word(b"x");
    questions.push(probe);
    questions.extend(tag.is_none().then_some(across));
    questions.extend([
        // With a key: there are servers that take no script without one.
        Speech::plain(&["EVALSHA", NO_SCRIPT, "1", &key]),
        Speech::plain(&["CLIENT", "INFO"]),
        Speech::plain(&["DELIFEQ", &key, "x"]),
        Speech::plain(&["DELEX", &key, "IFEQ", "x"]),
        Speech::plain(&["ZADD", &key, "XX", "GT", "CH", "1", "x"]),
        Speech::plain(&["EXISTS", &key]),
        Speech::plain(&["MSETEX", "1", &key, "x", "XX"]),
        // The time is never valid, which only a server says that knows the options before it.
        Speech::plain(&["SET", &key, "x", "NX", "GET", "PX", "0"]),
        // Of servers that never shorten a key's life by it.
        Speech::plain(&["PEXPIRE", &key, "1", "GT"]),
        Speech::plain(&["MGET", &key]),
        Speech::plain(&["TIME"]),
    ]);
    if plan.settings.guard.is_some() {
        questions.extend(ServerRun::QUESTIONS.map(Speech::plain));
    } else {
        questions.push(Speech::plain(&["INFO", "server"]));
    }
    questions.extend(Evidence::commands(previous.as_ref(), channel));
    // Last, with a question that was answered before: some servers take nothing else on a subscribed connection.
    questions.push(Speech::plain(&["SUBSCRIBE", channel]));
    questions.push(Speech::plain(&["EXISTS", &key]));
    let asked = Instant::now();
    connection.will_subscribe();
    let mut answers = connection.exchange(&questions).await?.into_iter();
    let mut next = || answers.next().unwrap_or(Raw::Other);
    let chosen = (plan.address.db != 0).then(&mut next);
    chosen.as_ref().map_or(Ok(()), selected)?;
    let probed = probed(&next());
    let hides_shards = tag.is_none() && is_refused(&next());
    let knows_digests = matches!(next(), Raw::Error(code, _) if code == "NOSCRIPT");
    let peer = Peer::read(&next(), login, plan.settings.connect_timeout);
    let compare_delete = match (may_run(next()), may_run(next())) {
        (true, _) => Some(CompareDelete::DelIfEq),
        (false, true) => Some(CompareDelete::DelEx),
        (false, false) => None,
    };
    let (counts, looks) = (may_run(next()), may_run(next()));
    let in_words = counts && looks;
    let mut abilities = match probed {
        // A cluster that does not call itself one.
        Err(fault) if tag.is_none() && fault.detail.starts_with("MOVED") => {
            return Ok(HandshakeOutcome::Group(Grouping::of_cluster(
                &plan.address.target,
            )));
        }
        // It serves other commands: only scripts are refused, in words that nobody else has.
        Err(fault) if fault.class == FaultClass::Unknown && looks => Abilities::default(),
        found => found?,
    };
    if hides_shards && abilities.scripts {
        return Ok(HandshakeOutcome::Group(Grouping::OneAddress));
    }
    if !knows_digests {
        // Scripts cannot be called, and with them goes all that is done by scripts only.
        abilities = Abilities::default();
    }
    abilities.sharded = tag.is_some();
    abilities.compare_delete = compare_delete;
    abilities.together = may_run(next());
    // A server that takes no writes says only that.
    let says_so = matches!(next(), Raw::Error(_, text) if text.contains("expire"));
    abilities.tells_owner = says_so || compare_delete.is_some();
    let (lengthens, reads_many) = (may_run(next()), matches!(next(), Raw::List(_)));
    abilities.reads_many = abilities.scripts && reads_many;
    let time = next();
    let clock = server_clock(&time, asked);
    let is_direct = |peer: &Peer| own_end.is_seen_as(&peer.address);
    let is_direct = peer.as_ref().is_some_and(is_direct);
    let mut run = if plan.settings.guard.is_some() {
        ServerRun::read(ServerRun::QUESTIONS.map(|_| next()), &time, is_direct)
    } else {
        ServerRun::default()
    };
    let info = plan.settings.guard.is_none().then(&mut next);
    plan.last_run.send_replace(run.unique_id(info.as_ref()));
    run.tag = tag;
    run.is_one_of_several = tag.is_some() && facts.mode.as_deref() != Some("cluster");
    let evidence = Evidence::read(previous.as_ref(), &mut next);
    let subscribed = !matches!(next(), Raw::Error(..));
    let is_shut = subscribed && looks && !may_run(next());
    let may_listen = abilities.queue && abilities.publish && subscribed;
    abilities.apart = may_listen && is_shut;
    abilities.wake = may_listen && !is_shut;

    // What the old connection still holds must not run behind what this one says. Claims in plain
    // words see no tombstone, so they go only where that is sure.
    let peer = peer.and_then(|peer| peer.identified(&evidence, own_end, abilities.wake));
    let end_old = evidence.kill_command(&mut previous);
    let mark = first_mark(plan, &run, &abilities);
    let fence = fence_key(&plan.settings.key_prefix);
    let mut questions = Vec::new();
    if is_shut {
        connection.will_subscribe();
        questions.push(Speech::plain(&["UNSUBSCRIBE", channel]));
    }
    // In a cluster there are few counters in each slot. Without it they are slower, no more.
    if tag.is_none() {
        questions.push(Speech::plain(&["ZADD", &fence, "NX", "1", WIDE]));
    }
    let routing_from = questions.len();
    if tag.is_none() && abilities.scripts && !is_direct {
        questions.extend(routing::commands(&key, &fence, WIDE));
    }
    let unread = questions.len();
    questions.push(end_old);
    questions.extend(mark.iter().map(said));
    // The marker was compared with this run only where it is still there.
    questions.extend(run.questions());
    let mut ended = connection.exchange(&questions).await?;
    if is_shut && matches!(ended.first(), Some(Raw::Error(..))) {
        let why = "the server takes nothing else on a subscribed connection, and the user may not leave the channel: add \
                   +unsubscribe to its rules";
        return Err(Fault::refused(FaultClass::Permission, why));
    }
    routing::check(&ended[routing_from..unread])?;
    ended.drain(..unread);
    let behind = ended.split_off(1 + usize::from(mark.is_some()));
    if !behind.is_empty() && !run.is_still(&behind) {
        return Err(replaced());
    }
    let standing = match &mark {
        Some(mark) => standing_of(mark, &run, &abilities, ended.pop()),
        None if plan.settings.guard.is_some() => Standing::Blind,
        None => Standing::Unasked,
    };
    abilities.plain = plan.settings.plain_claims
        && abilities.scripts
        && abilities.fencing
        && in_words
        && peer.is_some()
        && clock.is_some()
        && matches!(ended[..], [Raw::Int(_)]);
    // Nothing of the lease may come between the commands, which one from an earlier connection could.
    abilities.lengthens = abilities.plain && lengthens && reads_many;
    Ok(HandshakeOutcome::Server(Box::new(Handshake {
        abilities,
        facts,
        peer,
        clock,
        standing,
        run,
        killed_previous: previous.is_some() && matches!(ended[..], [Raw::Int(_)]),
    })))
}

/// True where the server did not do it and never will; each has words of its own for keys of several slots.
fn is_refused(answer: &Raw) -> bool {
    match answer {
        Raw::Error(code, text) => {
            use FaultClass::{Operator, Permission, Transient};
            !matches!(
                classify(code, text).class,
                Transient | Operator | Permission
            )
        }
        _ => false,
    }
}

impl Grouping {
    /// How the servers of the cluster are reached that was found at `target`.
    fn of_cluster(target: &Target) -> Self {
        match target {
            Target::Tcp { .. } => Grouping::Cluster,
            // Of a server behind a socket or a sentinel it is not known how the others are reached.
            _ => Grouping::OneAddress,
        }
    }
}

/// True where the user may run the command that was answered so. A server that refuses all writes for the moment
/// has looked at that before.
fn may_run(answer: Raw) -> bool {
    match answer {
        Raw::Int(_) => true,
        Raw::Error(code, text) => classify(&code, &text).class == FaultClass::Operator,
        _ => false,
    }
}

/// The server's clock as it was when we asked.
fn server_clock(answer: &Raw, asked: Instant) -> Option<ServerClock> {
    let Raw::List(parts) = answer else {
        return None;
    };
    let [Raw::Bytes(seconds), Raw::Bytes(micros)] = &parts[..] else {
        return None;
    };
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse::<u64>().ok();
    let micros = number(seconds)?
        .checked_mul(1_000_000)?
        .checked_add(number(micros)?)?;
    Some(ServerClock { asked, micros })
}

impl Handshake {
    /// A time before which nothing but the login was said.
    pub(super) fn began(&self) -> Instant {
        let asked = self.clock.as_ref().map(|clock| clock.asked);
        asked.unwrap_or_else(Instant::now)
    }

    /// What can be done with `command`: a claim whose proposal is too far ahead of the server's clock
    /// goes to a script, which cuts it.
    pub(super) fn abilities_for(&self, command: &Command) -> Abilities {
        let mut can = self.abilities;
        if let Command::Acquire(Claim {
            proposal: Some(proposal),
            ..
        }) = command
        {
            let bound = self.clock.as_ref().map_or(0, ServerClock::proposals_max);
            can.plain &= *proposal <= bound;
        }
        can
    }
}

impl ServerClock {
    /// The largest proposal of a fencing token at this time: a second ahead of the server, and as
    /// much more as the clocks may have run apart.
    fn proposals_max(&self) -> u64 {
        proposals_max(self.micros, self.asked.elapsed())
    }
}

fn selected(answer: &Raw) -> Result<(), Fault> {
    match answer {
        Raw::Okay => Ok(()),
        Raw::Error(code, _) if code == "NOPERM" => {
            let why = "NOPERM: the URL names a database, which takes +select in the user's rules";
            Err(Fault::refused(FaultClass::Permission, why))
        }
        Raw::Error(code, text) => Err(never_ran(classify(code, text))),
        _ => Err(nonsense()),
    }
}

/// What `HELLO` tells.
fn hello(answer: &Raw) -> Result<Facts, Fault> {
    let list = match answer {
        Raw::List(list) => list,
        Raw::Error(code, text) => return Err(never_ran(classify(code, text))),
        _ => return Err(nonsense()),
    };
    let field = |name: &str| {
        list.chunks_exact(2).find_map(|pair| match pair {
            [Raw::Bytes(key), Raw::Bytes(value)] if key == name.as_bytes() => {
                let graphic = value.iter().copied().filter(u8::is_ascii_graphic);
                Some(graphic.take(64).map(char::from).collect::<String>())
            }
            _ => None,
        })
    };
    Ok(Facts {
        server: field("server"),
        version: Some(field("version").ok_or_else(nonsense)?),
        mode: field("mode"),
        // `INFO` has the older word for it.
        role: field("role").map(|role| {
            if role == "replica" {
                "slave".into()
            } else {
                role
            }
        }),
        ..Facts::default()
    })
}

/// What the probe script found, or what its refusal means.
fn probed(answer: &Raw) -> Result<Abilities, Fault> {
    match answer {
        Raw::List(flags) => {
            let [
                Raw::Int(time),
                Raw::Int(fencing),
                Raw::Int(queue),
                Raw::Int(locks),
                Raw::Int(publish),
                ..,
            ] = flags[..]
            else {
                return Err(nonsense());
            };
            Ok(Abilities {
                scripts: locks == 1,
                time: time == 1,
                fencing: fencing == 1,
                queue: queue == 1,
                publish: publish == 1,
                ..Abilities::default()
            })
        }
        Raw::Error(code, text) => {
            let fault = never_ran(classify(code, text));
            let by_command = text.contains("permissions to run");
            if code == "NOPERM" && text.contains("key") && !by_command {
                let why = "the user's key patterns do not cover the key prefix";
                return Err(Fault::refused(FaultClass::Permission, why));
            }
            match fault.class {
                // No scripts; whether plain commands may serve instead is asked next.
                FaultClass::Permission | FaultClass::Unsupported => Ok(Abilities::default()),
                _ => Err(fault),
            }
        }
        _ => Err(nonsense()),
    }
}

/// The handshake leaves nothing behind, whatever became of it.
fn never_ran(fault: Fault) -> Fault {
    Fault {
        may_have_run: false,
        ..fault
    }
}

fn nonsense() -> Fault {
    Fault::refused(
        FaultClass::Protocol,
        "invalid reply to HELLO 3 or the handshake. The server and any proxy must support HELLO and RESP3",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: &str, text: &str) -> Raw {
        Raw::Error(code.to_owned(), text.to_owned())
    }

    #[test]
    fn a_refused_script_is_an_ability_that_is_missing_and_a_busy_server_is_not() {
        let cases = [
            (
                error(
                    "NOPERM",
                    "User key has no permissions to run the 'eval' command",
                ),
                None,
            ),
            (
                error(
                    "ERR",
                    "unknown command 'EVAL', with args beginning with: 'x'",
                ),
                None,
            ),
            (
                error("NOPERM", "No permissions to access a key"),
                Some(FaultClass::Permission),
            ),
            (
                error("LOADING", "Valkey is loading the dataset in memory"),
                Some(FaultClass::Transient),
            ),
            (
                error("BUSY", "Redis is busy running a script"),
                Some(FaultClass::Transient),
            ),
            (error("MOVED", "1 127.0.0.1:1"), Some(FaultClass::Topology)),
            (error("WAT", ""), Some(FaultClass::Unknown)),
            (Raw::Okay, Some(FaultClass::Protocol)),
            (Raw::List(vec![Raw::Nil]), Some(FaultClass::Protocol)),
        ];
        for (answer, class) in cases {
            match (probed(&answer), class) {
                (Ok(can), None) => assert_eq!(can, Abilities::default()),
                (Err(fault), Some(class)) => {
                    assert_eq!((fault.class, fault.may_have_run), (class, false));
                }
                (got, _) => panic!("{answer:?}: {got:?}"),
            }
        }
        let flags = [1, 1, 0, 1, 1].map(Raw::Int);
        let can = probed(&Raw::List(flags.to_vec())).expect("well formed");
        assert!(can.scripts && can.time && can.fencing && !can.queue);
    }

    #[test]
    fn reads_what_servers_tell_and_keeps_nothing_unprintable() {
        let bytes = |text: &str| Raw::Bytes(text.as_bytes().to_vec());
        let facts = hello(&Raw::List(vec![
            bytes("server"),
            bytes("valkey"),
            bytes("version"),
            bytes("9.1\r\n\u{1b}[2J"),
            bytes("id"),
            Raw::Int(7),
            bytes("role"),
            bytes("replica"),
        ]));
        let facts = facts.expect("well formed");
        assert_eq!(facts.server.as_deref(), Some("valkey"));
        assert_eq!(facts.version.as_deref(), Some("9.1[2J"));
        assert_eq!(facts.role.as_deref(), Some("slave"));
    }
}
