//! Parses the steps of a scenario.

use serde_json::{Map, Value};

use crate::semaphore_load::SemaphoreLoad;

/// One step of a scenario.
#[derive(Debug)]
pub(crate) enum Step {
    /// Sends a request to an actor.
    Ask(Ask),
    /// Waits for the reply to a background request: `{ waiter = "awaits", call = "wait", gives = … }`.
    Await {
        actor: String,
        call: String,
        expect: Expect,
    },
    /// Checks that a background request is still pending: `{ waiter = "waits", call = "wait" }`.
    Waits { actor: String, call: String },
    /// Injects or removes a fault on some nodes.
    Nodes { fault: NodeFault, nodes: Nodes },
    /// Runs a Redis command on some servers, and checks each reply.
    Command {
        words: Vec<Value>,
        nodes: Nodes,
        gives: Option<Value>,
        eventually: bool,
    },
    /// Sends a signal to an actor's process.
    Process {
        signal: ProcessSignal,
        actor: String,
    },
    /// Waits for an actor's process to exit, and checks its exit code.
    Ended { actor: String, code: Value },
    /// Waits for a fixed time.
    Sleep { ms: u64 },
    /// Checks that no lock or queue remains on any server.
    NothingLeft,
    /// Makes an actor run every row of a file in `tests/vectors`.
    Vectors { actor: String, file: String },
    /// All these actors increment a counter under one lock until the step `counted`.
    Count {
        actors: Vec<String>,
        /// The lock, as in a request.
        lock: Map<String, Value>,
    },
    /// Makes these actors repeatedly acquire permits of one semaphore.
    SemaphoreLoad {
        actors: Vec<String>,
        resource: String,
        load: SemaphoreLoad,
    },
    /// Checks that exactly one of these actors' background calls succeeds, or at most one with `or_none`. The other
    /// calls must fail with the code `others`.
    OneWins {
        actors: Vec<String>,
        call: String,
        others: Value,
        or_none: bool,
    },
    /// Repeats a list of steps.
    Repeat { times: u64, steps: Vec<Step> },
    /// Stops the `count` step after every actor has made at least `each` increments.
    Counted { each: u64 },
}

/// A request and its expected reply.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) actor: String,
    pub(crate) call: String,
    pub(crate) fields: Map<String, Value>,
    pub(crate) expect: Expect,
    /// If set, the request runs in the background under this name.
    pub(crate) starts: Option<String>,
    /// Whether to repeat the request until the reply matches.
    pub(crate) eventually: bool,
}

/// The expectations for a reply.
#[derive(Debug)]
pub(crate) struct Expect {
    pub(crate) answer: Answer,
    /// Maps variable names to the paths of the reply fields to save.
    pub(crate) saves: Map<String, Value>,
    /// A matcher for the call's duration in milliseconds.
    pub(crate) takes_ms: Option<Value>,
}

#[derive(Debug)]
pub(crate) enum Answer {
    Gives(Value),
    Fails(Value),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeFault {
    /// Closes all connections, and refuses new ones.
    Cut,
    /// Closes all connections once, and accepts new ones.
    Sever,
    /// Holds all traffic, and keeps the connections open.
    Hold,
    /// Delays replies by `ms`.
    Delay { ms: u64 },
    /// Delays each request by a random time of up to `ms`.
    Jitter { ms: u64 },
    /// Removes all of the faults above.
    Heal,
    /// SIGSTOP for the server.
    Pause,
    /// SIGCONT.
    Resume,
    /// SIGKILL.
    Kill,
    /// Restarts the server with its persisted data.
    Restart,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum ProcessSignal {
    Stop,
    Continue,
    Kill,
}

/// A selection of nodes.
#[derive(Debug, Clone)]
pub(crate) enum Nodes {
    All,
    /// Indices.
    These(Vec<usize>),
    /// The queue node of this resource.
    Home(String),
}

/// The request fields that a scenario may set. Parsing rejects unknown fields.
const REQUEST_FIELDS: [&str; 31] = [
    "client",
    "nodes",
    "options",
    "kind",
    "resource",
    "resources",
    "permits",
    "limit",
    "per_ms",
    "duration_ms",
    "retention_ms",
    "due_ms",
    "window_ms",
    "takeover",
    "prefix",
    "held_over_ms",
    "reason",
    "wait_ms",
    "guard",
    "as",
    "election",
    "ticket",
    "ttl_ms",
    "ticket_ttl_ms",
    "send",
    "work",
    "done",
    "within_ms",
    "limit_ms",
    "ms",
    "code",
];

impl Step {
    pub(crate) fn parse(mut fields: Map<String, Value>, actors: &[String]) -> Result<Step, String> {
        let mut who = actors.iter().filter(|actor| fields.contains_key(*actor));
        let step = match (who.next().cloned(), who.next()) {
            (Some(_), Some(_)) => return Err("a step can have only one actor".to_owned()),
            (Some(actor), None) => Step::of_actor(actor, &mut fields)?,
            (None, _) => Step::without_actor(&mut fields, actors)?,
        };
        match fields.keys().next() {
            Some(unknown) => Err(format!("unknown field {unknown:?}")),
            None => Ok(step),
        }
    }

    fn of_actor(actor: String, fields: &mut Map<String, Value>) -> Result<Step, String> {
        let call = text(fields, &actor)?;
        match call.as_str() {
            "awaits" => Ok(Step::Await {
                actor,
                call: text(fields, "call")?,
                expect: Expect::take(fields)?,
            }),
            "waits" => Ok(Step::Waits {
                actor,
                call: text(fields, "call")?,
            }),
            "ended" => Ok(Step::Ended {
                actor,
                code: fields.remove("code").ok_or("code is missing")?,
            }),
            "plays vectors" => Ok(Step::Vectors {
                actor,
                file: text(fields, "file")?,
            }),
            "stops" => Ok(Step::Process {
                signal: ProcessSignal::Stop,
                actor,
            }),
            "goes on" => Ok(Step::Process {
                signal: ProcessSignal::Continue,
                actor,
            }),
            "is killed" => Ok(Step::Process {
                signal: ProcessSignal::Kill,
                actor,
            }),
            _ => {
                let mut given = Map::new();
                for name in REQUEST_FIELDS
                    .into_iter()
                    .chain((call == "cancel").then_some("call"))
                {
                    given.extend(fields.remove_entry(name));
                }
                let eventually = flag(fields, "eventually")?;
                let starts = fields
                    .remove("starts")
                    .map(|name| as_text("starts", name))
                    .transpose()?;
                let expect = Expect::take(fields)?;
                Ok(Step::Ask(Ask {
                    actor,
                    call,
                    fields: given,
                    expect,
                    starts,
                    eventually,
                }))
            }
        }
    }

    fn without_actor(fields: &mut Map<String, Value>, actors: &[String]) -> Result<Step, String> {
        for name in [
            "cut", "sever", "hold", "delay", "jitter", "heal", "pause", "resume", "kill", "restart",
        ] {
            if let Some(nodes) = fields.remove(name) {
                let fault = match name {
                    "cut" => NodeFault::Cut,
                    "sever" => NodeFault::Sever,
                    "hold" => NodeFault::Hold,
                    "delay" => NodeFault::Delay {
                        ms: number(fields, "ms")?,
                    },
                    "jitter" => NodeFault::Jitter {
                        ms: number(fields, "ms")?,
                    },
                    "heal" => NodeFault::Heal,
                    "pause" => NodeFault::Pause,
                    "resume" => NodeFault::Resume,
                    "kill" => NodeFault::Kill,
                    _ => NodeFault::Restart,
                };
                return Ok(Step::Nodes {
                    fault,
                    nodes: Nodes::parse(nodes)?,
                });
            }
        }
        if let Some(words) = fields.remove("server") {
            let Value::Array(words) = words else {
                return Err("server must be a list of strings".to_owned());
            };
            let nodes = Nodes::parse(fields.remove("on").unwrap_or_else(|| "all".into()))?;
            let eventually = flag(fields, "eventually")?;
            return Ok(Step::Command {
                words,
                nodes,
                gives: fields.remove("gives"),
                eventually,
            });
        }
        if fields.contains_key("sleep_ms") {
            return Ok(Step::Sleep {
                ms: number(fields, "sleep_ms")?,
            });
        }
        if fields.contains_key("nothing_left") {
            return flag(fields, "nothing_left").map(|_| Step::NothingLeft);
        }
        if fields.contains_key("count") {
            let mut lock = Map::new();
            lock.insert("resource".to_owned(), text(fields, "count")?.into());
            for name in ["kind", "permits", "resources", "options"] {
                lock.extend(fields.remove_entry(name));
            }
            return Ok(Step::Count {
                actors: actors.to_vec(),
                lock,
            });
        }
        if fields.contains_key("crowd") {
            return Ok(Step::SemaphoreLoad {
                actors: actors.to_vec(),
                resource: text(fields, "crowd")?,
                load: SemaphoreLoad {
                    permits: number(fields, "permits")?,
                    callers: number(fields, "hands")?,
                    rounds: number(fields, "rounds")?,
                },
            });
        }
        if let Some(winners) = fields.remove("one_wins") {
            let winners = winners
                .as_array()
                .ok_or("one_wins must be a list of actors")?;
            let named = winners.iter().map(|name| {
                let actor = actors.iter().find(|actor| name.as_str() == Some(actor));
                actor
                    .cloned()
                    .ok_or_else(|| format!("unknown actor {name}"))
            });
            let others = fields.remove("others").ok_or("others is missing")?;
            let or_none = flag(fields, "or_none")?;
            let actors = named.collect::<Result<_, _>>()?;
            return Ok(Step::OneWins {
                actors,
                call: text(fields, "call")?,
                others,
                or_none,
            });
        }
        if fields.contains_key("repeat") {
            let times = number(fields, "repeat")?;
            let Some(Value::Array(steps)) = fields.remove("steps") else {
                return Err("steps are missing".to_owned());
            };
            let parsed = steps.into_iter().map(|step| match step {
                Value::Object(step) => Step::parse(step, actors),
                other => Err(format!("{other} is not a valid step")),
            });
            return Ok(Step::Repeat {
                times,
                steps: parsed.collect::<Result<_, _>>()?,
            });
        }
        if fields.contains_key("counted") {
            return Ok(Step::Counted {
                each: number(fields, "counted")?,
            });
        }
        Err("the step names no known actor or action".to_owned())
    }

    /// Returns whether all healthy nodes must have run the requests of earlier calls before this step starts.
    pub(crate) fn needs_all_nodes(&self) -> bool {
        match self {
            Step::Command { .. } => true,
            Step::Nodes { fault, .. } => !matches!(
                fault,
                NodeFault::Heal | NodeFault::Resume | NodeFault::Restart
            ),
            Step::Process { signal, .. } => !matches!(signal, ProcessSignal::Continue),
            // A waiter could otherwise acquire the key on a node that the holder's request has not reached yet.
            Step::Ask(ask) => ask.starts.is_some() || ask.call == "inspect",
            _ => false,
        }
    }

    /// Returns a lower bound of the step's duration.
    pub(crate) fn min_duration_ms(&self) -> u64 {
        match self {
            Step::Sleep { ms } => *ms,
            // Each round takes about a millisecond per permit, and there are more callers than permits.
            Step::SemaphoreLoad { actors, load, .. } => {
                actors.len() as u64 * load.callers * load.rounds
            }
            Step::Repeat { times, steps } => {
                times * steps.iter().map(Step::min_duration_ms).sum::<u64>()
            }
            Step::Ask(ask) if ask.starts.is_none() => ask
                .fields
                .get("ms")
                .or_else(|| ask.fields.get("within_ms"))
                .and_then(Value::as_u64)
                .unwrap_or(0),
            _ => 0,
        }
    }
}

impl Expect {
    fn take(fields: &mut Map<String, Value>) -> Result<Expect, String> {
        let answer = match (fields.remove("gives"), fields.remove("fails")) {
            (None, None) => Answer::Gives("?any".into()),
            (Some(value), None) => Answer::Gives(value),
            // A string is shorthand for an error with this code.
            (None, Some(Value::String(code))) => Answer::Fails(serde_json::json!({ "code": code })),
            (None, Some(error)) => Answer::Fails(error),
            (Some(_), Some(_)) => {
                return Err("a step cannot have both `gives` and `fails`".to_owned());
            }
        };
        let saves = match fields.remove("saves") {
            None => Map::new(),
            Some(Value::Object(saves)) => saves,
            Some(_) => return Err("saves must be a table of names".to_owned()),
        };
        Ok(Expect {
            answer,
            saves,
            takes_ms: fields.remove("takes_ms"),
        })
    }
}

impl Nodes {
    fn parse(value: Value) -> Result<Nodes, String> {
        match &value {
            Value::String(text) if text == "all" => Ok(Nodes::All),
            Value::String(text) => match text.strip_prefix("home of ") {
                Some(resource) => Ok(Nodes::Home(resource.to_owned())),
                None => Err(format!("{text:?} is not a valid selection of nodes")),
            },
            Value::Array(items) => {
                let indices = items
                    .iter()
                    .map(|item| item.as_u64().and_then(|index| usize::try_from(index).ok()));
                indices
                    .collect::<Option<_>>()
                    .map(Nodes::These)
                    .ok_or_else(|| format!("{value} is not a valid selection of nodes"))
            }
            _ => Err(format!("{value} is not a valid selection of nodes")),
        }
    }
}

fn text(fields: &mut Map<String, Value>, name: &str) -> Result<String, String> {
    as_text(
        name,
        fields
            .remove(name)
            .ok_or_else(|| format!("{name} is missing"))?,
    )
}

fn as_text(name: &str, value: Value) -> Result<String, String> {
    value
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| format!("{name} must be a string"))
}

fn number(fields: &mut Map<String, Value>, name: &str) -> Result<u64, String> {
    let value = fields.remove(name).and_then(|value| value.as_u64());
    value.ok_or_else(|| format!("{name} must be a whole number"))
}

fn flag(fields: &mut Map<String, Value>, name: &str) -> Result<bool, String> {
    match fields.remove(name) {
        None => Ok(false),
        Some(Value::Bool(true)) => Ok(true),
        Some(_) => Err(format!("{name} can only be true")),
    }
}
