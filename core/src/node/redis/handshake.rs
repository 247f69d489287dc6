//! The handshake on a connection: who the server is, and what this user may do there.

use tokio::time::Instant;

use crate::config::Target;
use crate::error::{Fault, FaultClass};
use crate::node::VoteStatus;
use crate::node::redis::connection::Connection;
use crate::node::redis::faults::replaced;
use crate::node::redis::guard::{encode_mark, first_mark, parse_vote_status};
use crate::node::redis::owner::Dialer;
use crate::node::redis::peer::{ClientInfo, KillEvidence};
use crate::node::redis::routing;
use crate::node::redis::run::{LocalAddr, ServerId};
use crate::node::redis::tagged_key;
use crate::protocol::{
    Capabilities, Claim, Command, CompareDelete, DELETE, Encoded, PROBE, RespValue, ServerInfo,
    classify, max_proposal,
};
use crate::types::{FIRST_AND_LAST_SLOT_TAGS, fence_key};

/// What a handshake found behind an address.
pub(super) enum HandshakeOutcome {
    /// One server, ready for commands.
    Server(Box<Handshake>),
    /// Several: its keys are in slots, each of which is on one of them.
    Cluster(ClusterKind),
}

/// How the servers behind one address are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterKind {
    /// The cluster tells where each of its servers is.
    Announced,
    /// All by this address, which hides them.
    SingleEndpoint,
}

/// What the handshake found out about the server and about our user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Handshake {
    pub(super) capabilities: Capabilities,
    /// From the login, whose answer every user gets; `INFO` knows more but may be refused.
    pub(super) info: ServerInfo,
    /// This connection as the server knows it, if the next connection can recognize it.
    pub(super) peer: Option<ClientInfo>,
    /// The server's clock, if it may be asked.
    clock: Option<ServerClock>,
    /// Whether the node's answers count.
    pub(super) vote_status: VoteStatus,
    /// What is known of this run of the server.
    pub(super) server_id: ServerId,
    /// True if no command of the previous connection can still run.
    pub(super) killed_previous: bool,
}

/// What a server's clock said, and when it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ServerClock {
    sent_at: Instant,
    micros: u64,
}

/// Servers keep sorted sets of up to 128 short names in one piece, where each change is a search and a move. One
/// name of more than 64 bytes makes the set of fencing counters one that is quick to change from the start.
const LONG_MEMBER: &str =
    "a name so long that the server keeps these counters where each is found at once";

/// The digest of no script: a server that may be asked for one by digest says that it has none.
const UNKNOWN_DIGEST: &str = "0000000000000000000000000000000000000000";

/// Asks all that must be known before the first command. Nothing in it is a secret, so that a
/// server that echoes words in an error gives none away.
pub(super) async fn run_handshake(
    connection: &mut Connection,
    plan: &Dialer,
    login: &RespValue,
    mut previous: Option<ClientInfo>,
    own_end: &LocalAddr,
) -> Result<HandshakeOutcome, Fault> {
    let (facts, tag) = (parse_hello(login)?, plan.settings.tag());
    match facts.mode.as_deref() {
        Some("sentinel") => {
            let why =
                "the server is a sentinel: name its primary by redis+sentinel://host,host/name";
            return Err(Fault::refused(FaultClass::Topology, why));
        }
        Some("cluster") if tag.is_none() => {
            return Ok(HandshakeOutcome::Cluster(ClusterKind::of_cluster(
                &plan.address.target,
            )));
        }
        _ => {}
    }
    let (key, channel) = (plan.probe_key(), &plan.settings.wake_channel);
    let mut questions = Vec::new();
    if plan.address.db != 0 {
        questions.push(Encoded::plain(&["SELECT", &plan.address.db.to_string()]));
    }
    let mut probe = Encoded::new();
    probe.call_script(&PROBE, [&key].into_iter());
    probe.arg(channel.as_bytes());
    // Where shards hide behind the address, a script may not have keys of several slots. The first slot and the last
    // are never on one shard.
    let mut across = Encoded::new();
    let ends = FIRST_AND_LAST_SLOT_TAGS.map(|tag| tagged_key(&key, Some(tag)));
    across.call_script(&DELETE, ends.iter());
    across.arg(b"x");
    questions.push(probe);
    questions.extend(tag.is_none().then_some(across));
    questions.extend([
        // With a key: there are servers that take no script without one.
        Encoded::plain(&["EVALSHA", UNKNOWN_DIGEST, "1", &key]),
        Encoded::plain(&["CLIENT", "INFO"]),
        Encoded::plain(&["DELIFEQ", &key, "x"]),
        Encoded::plain(&["DELEX", &key, "IFEQ", "x"]),
        Encoded::plain(&["ZADD", &key, "XX", "GT", "CH", "1", "x"]),
        Encoded::plain(&["EXISTS", &key]),
        Encoded::plain(&["MSETEX", "1", &key, "x", "XX"]),
        // The time is never valid, which only a server says that knows the options before it.
        Encoded::plain(&["SET", &key, "x", "NX", "GET", "PX", "0"]),
        // Of servers that never shorten a key's life by it.
        Encoded::plain(&["PEXPIRE", &key, "1", "GT"]),
        Encoded::plain(&["MGET", &key]),
        Encoded::plain(&["TIME"]),
    ]);
    if plan.settings.restart_guard.is_some() {
        questions.extend(ServerId::COMMANDS.map(Encoded::plain));
    } else {
        questions.push(Encoded::plain(&["INFO", "server"]));
    }
    questions.extend(KillEvidence::commands(previous.as_ref(), channel));
    // Last, with a question that was answered before: some servers take nothing else on a subscribed connection.
    questions.push(Encoded::plain(&["SUBSCRIBE", channel]));
    questions.push(Encoded::plain(&["EXISTS", &key]));
    let asked = Instant::now();
    connection.expect_subscription();
    let mut answers = connection.exchange(&questions).await?.into_iter();
    let mut next = || answers.next().unwrap_or(RespValue::Other);
    let chosen = (plan.address.db != 0).then(&mut next);
    chosen.as_ref().map_or(Ok(()), check_select)?;
    let probed = parse_probe(&next());
    let hides_shards = tag.is_none() && is_rejected_permanently(&next());
    let knows_digests = matches!(next(), RespValue::Error(code, _) if code == "NOSCRIPT");
    let peer = ClientInfo::read(&next(), login, plan.settings.connect_timeout);
    let compare_delete = match (is_allowed(next()), is_allowed(next())) {
        (true, _) => Some(CompareDelete::DelIfEq),
        (false, true) => Some(CompareDelete::DelEx),
        (false, false) => None,
    };
    let (counts, looks) = (is_allowed(next()), is_allowed(next()));
    let in_words = counts && looks;
    let mut abilities = match probed {
        // A cluster that does not call itself one.
        Err(fault) if tag.is_none() && fault.detail.starts_with("MOVED") => {
            return Ok(HandshakeOutcome::Cluster(ClusterKind::of_cluster(
                &plan.address.target,
            )));
        }
        // It serves other commands: only scripts are refused, in words that nobody else has.
        Err(fault) if fault.class == FaultClass::Unknown && looks => Capabilities::default(),
        found => found?,
    };
    if hides_shards && abilities.scripts {
        return Ok(HandshakeOutcome::Cluster(ClusterKind::SingleEndpoint));
    }
    if !knows_digests {
        // Scripts cannot be called, and with them goes all that is done by scripts only.
        abilities = Capabilities::default();
    }
    abilities.sharded = tag.is_some();
    abilities.compare_delete = compare_delete;
    abilities.msetex = is_allowed(next());
    // A server that takes no writes says only that.
    let says_so = matches!(next(), RespValue::Error(_, text) if text.contains("expire"));
    abilities.set_nx_get = says_so || compare_delete.is_some();
    let (lengthens, reads_many) = (is_allowed(next()), matches!(next(), RespValue::List(_)));
    abilities.mget_in_scripts = abilities.scripts && reads_many;
    let time = next();
    let clock = parse_time(&time, asked);
    let is_direct = |peer: &ClientInfo| own_end.is_seen_as(&peer.address);
    let is_direct = peer.as_ref().is_some_and(is_direct);
    let mut run = if plan.settings.restart_guard.is_some() {
        ServerId::read(ServerId::COMMANDS.map(|_| next()), &time, is_direct)
    } else {
        ServerId::default()
    };
    let info = plan.settings.restart_guard.is_none().then(&mut next);
    plan.last_server_id
        .send_replace(run.unique_id(info.as_ref()));
    run.tag = tag;
    run.hides_shards = tag.is_some() && facts.mode.as_deref() != Some("cluster");
    let evidence = KillEvidence::read(previous.as_ref(), &mut next);
    let subscribed = !matches!(next(), RespValue::Error(..));
    let is_shut = subscribed && looks && !is_allowed(next());
    let may_listen = abilities.queue && abilities.publish && subscribed;
    abilities.dedicated_subscriber = may_listen && is_shut;
    abilities.wake = may_listen && !is_shut;

    // What the old connection still holds must not run behind what this one says. Claims in plain
    // words see no tombstone, so they go only where that is sure.
    let peer = peer.and_then(|peer| peer.identified(&evidence, own_end, abilities.wake));
    let end_old = evidence.kill_command(&mut previous);
    let mark = first_mark(plan, &run, &abilities);
    let fence = fence_key(&plan.settings.key_prefix);
    let mut questions = Vec::new();
    if is_shut {
        connection.expect_subscription();
        questions.push(Encoded::plain(&["UNSUBSCRIBE", channel]));
    }
    // In a cluster there are few counters in each slot. Without it they are slower, no more.
    if tag.is_none() {
        questions.push(Encoded::plain(&["ZADD", &fence, "NX", "1", LONG_MEMBER]));
    }
    let routing_from = questions.len();
    if tag.is_none() && abilities.scripts && !is_direct {
        questions.extend(routing::routing_probe(&key, &fence, LONG_MEMBER));
    }
    let unread = questions.len();
    questions.push(end_old);
    questions.extend(mark.iter().map(encode_mark));
    // The marker was compared with this run only where it is still there.
    questions.extend(run.recheck_commands());
    let mut ended = connection.exchange(&questions).await?;
    if is_shut && matches!(ended.first(), Some(RespValue::Error(..))) {
        let why = "the server takes nothing else on a subscribed connection, and the user may not leave the channel: add \
                   +unsubscribe to its rules";
        return Err(Fault::refused(FaultClass::Permission, why));
    }
    routing::check_routing(&ended[routing_from..unread])?;
    ended.drain(..unread);
    let behind = ended.split_off(1 + usize::from(mark.is_some()));
    if !behind.is_empty() && !run.is_unchanged(&behind) {
        return Err(replaced());
    }
    let standing = match &mark {
        Some(mark) => parse_vote_status(mark, &run, &abilities, ended.pop()),
        None if plan.settings.restart_guard.is_some() => VoteStatus::MarkerDenied,
        None => VoteStatus::Unguarded,
    };
    abilities.plain = plan.settings.plain_claims
        && abilities.scripts
        && abilities.fencing
        && in_words
        && peer.is_some()
        && clock.is_some()
        && matches!(ended[..], [RespValue::Int(_)]);
    // Nothing of the lease may come between the commands, which one from an earlier connection could.
    abilities.pexpire_gt = abilities.plain && lengthens && reads_many;
    Ok(HandshakeOutcome::Server(Box::new(Handshake {
        capabilities: abilities,
        info: facts,
        peer,
        clock,
        vote_status: standing,
        server_id: run,
        killed_previous: previous.is_some() && matches!(ended[..], [RespValue::Int(_)]),
    })))
}

/// True where the server did not do it and never will; each has words of its own for keys of several slots.
fn is_rejected_permanently(answer: &RespValue) -> bool {
    match answer {
        RespValue::Error(code, text) => {
            use FaultClass::{Operator, Permission, Transient};
            !matches!(
                classify(code, text).class,
                Transient | Operator | Permission
            )
        }
        _ => false,
    }
}

impl ClusterKind {
    /// How the servers of the cluster are reached that was found at `target`.
    fn of_cluster(target: &Target) -> Self {
        match target {
            Target::Tcp { .. } => ClusterKind::Announced,
            // Of a server behind a socket or a sentinel it is not known how the others are reached.
            _ => ClusterKind::SingleEndpoint,
        }
    }
}

/// True where the user may run the command that was answered so. A server that refuses all writes for the moment
/// has looked at that before.
fn is_allowed(answer: RespValue) -> bool {
    match answer {
        RespValue::Int(_) => true,
        RespValue::Error(code, text) => classify(&code, &text).class == FaultClass::Operator,
        _ => false,
    }
}

/// The server's clock as it was when we asked.
fn parse_time(answer: &RespValue, asked: Instant) -> Option<ServerClock> {
    let RespValue::List(parts) = answer else {
        return None;
    };
    let [RespValue::Bytes(seconds), RespValue::Bytes(micros)] = &parts[..] else {
        return None;
    };
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse::<u64>().ok();
    let micros = number(seconds)?
        .checked_mul(1_000_000)?
        .checked_add(number(micros)?)?;
    Some(ServerClock {
        sent_at: asked,
        micros,
    })
}

impl Handshake {
    /// A time before which nothing but the login was said.
    pub(super) fn started_at(&self) -> Instant {
        let asked = self.clock.as_ref().map(|clock| clock.sent_at);
        asked.unwrap_or_else(Instant::now)
    }

    /// What can be done with `command`: a claim whose proposal is too far ahead of the server's clock
    /// goes to a script, which cuts it.
    pub(super) fn capabilities_for(&self, command: &Command) -> Capabilities {
        let mut can = self.capabilities;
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
        max_proposal(self.micros, self.sent_at.elapsed())
    }
}

fn check_select(answer: &RespValue) -> Result<(), Fault> {
    match answer {
        RespValue::Okay => Ok(()),
        RespValue::Error(code, _) if code == "NOPERM" => {
            let why = "NOPERM: the URL names a database, which takes +select in the user's rules";
            Err(Fault::refused(FaultClass::Permission, why))
        }
        RespValue::Error(code, text) => Err(never_ran(classify(code, text))),
        _ => Err(invalid_reply()),
    }
}

/// What `HELLO` tells.
fn parse_hello(answer: &RespValue) -> Result<ServerInfo, Fault> {
    let list = match answer {
        RespValue::List(list) => list,
        RespValue::Error(code, text) => return Err(never_ran(classify(code, text))),
        _ => return Err(invalid_reply()),
    };
    let field = |name: &str| {
        list.chunks_exact(2).find_map(|pair| match pair {
            [RespValue::Bytes(key), RespValue::Bytes(value)] if key == name.as_bytes() => {
                let graphic = value.iter().copied().filter(u8::is_ascii_graphic);
                Some(graphic.take(64).map(char::from).collect::<String>())
            }
            _ => None,
        })
    };
    Ok(ServerInfo {
        server: field("server"),
        version: Some(field("version").ok_or_else(invalid_reply)?),
        mode: field("mode"),
        // `INFO` has the older word for it.
        role: field("role").map(|role| {
            if role == "replica" {
                "slave".into()
            } else {
                role
            }
        }),
        ..ServerInfo::default()
    })
}

/// What the probe script found, or what its refusal means.
fn parse_probe(answer: &RespValue) -> Result<Capabilities, Fault> {
    match answer {
        RespValue::List(flags) => {
            let [
                RespValue::Int(time),
                RespValue::Int(fencing),
                RespValue::Int(queue),
                RespValue::Int(locks),
                RespValue::Int(publish),
                ..,
            ] = flags[..]
            else {
                return Err(invalid_reply());
            };
            Ok(Capabilities {
                scripts: locks == 1,
                time: time == 1,
                fencing: fencing == 1,
                queue: queue == 1,
                publish: publish == 1,
                ..Capabilities::default()
            })
        }
        RespValue::Error(code, text) => {
            let fault = never_ran(classify(code, text));
            let by_command = text.contains("permissions to run");
            if code == "NOPERM" && text.contains("key") && !by_command {
                let why = "the user's key patterns do not cover the key prefix";
                return Err(Fault::refused(FaultClass::Permission, why));
            }
            match fault.class {
                // No scripts; whether plain commands may serve instead is asked next.
                FaultClass::Permission | FaultClass::Unsupported => Ok(Capabilities::default()),
                _ => Err(fault),
            }
        }
        _ => Err(invalid_reply()),
    }
}

/// The handshake leaves nothing behind, whatever became of it.
fn never_ran(fault: Fault) -> Fault {
    Fault {
        may_have_run: false,
        ..fault
    }
}

fn invalid_reply() -> Fault {
    Fault::refused(
        FaultClass::Protocol,
        "invalid reply to HELLO 3 or the handshake. The server and any proxy must support HELLO and RESP3",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: &str, text: &str) -> RespValue {
        RespValue::Error(code.to_owned(), text.to_owned())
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
            (RespValue::Okay, Some(FaultClass::Protocol)),
            (
                RespValue::List(vec![RespValue::Nil]),
                Some(FaultClass::Protocol),
            ),
        ];
        for (answer, class) in cases {
            match (parse_probe(&answer), class) {
                (Ok(can), None) => assert_eq!(can, Capabilities::default()),
                (Err(fault), Some(class)) => {
                    assert_eq!((fault.class, fault.may_have_run), (class, false));
                }
                (got, _) => panic!("{answer:?}: {got:?}"),
            }
        }
        let flags = [1, 1, 0, 1, 1].map(RespValue::Int);
        let can = parse_probe(&RespValue::List(flags.to_vec())).expect("well formed");
        assert!(can.scripts && can.time && can.fencing && !can.queue);
    }

    #[test]
    fn reads_what_servers_tell_and_keeps_nothing_unprintable() {
        let bytes = |text: &str| RespValue::Bytes(text.as_bytes().to_vec());
        let facts = parse_hello(&RespValue::List(vec![
            bytes("server"),
            bytes("valkey"),
            bytes("version"),
            bytes("9.1\r\n\u{1b}[2J"),
            bytes("id"),
            RespValue::Int(7),
            bytes("role"),
            bytes("replica"),
        ]));
        let facts = facts.expect("well formed");
        assert_eq!(facts.server.as_deref(), Some("valkey"));
        assert_eq!(facts.version.as_deref(), Some("9.1[2J"));
        assert_eq!(facts.role.as_deref(), Some("slave"));
    }
}
