//! Declares the subcommands and their arguments for clap.
//!
//! The doc comments on subcommands and fields are the text of `--help`. Keep each to one paragraph. The connection
//! flags that all subcommands share are in `nodes`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quorlock::Fencing;

use crate::duration;
use crate::exit;
use crate::failure::Failure;
use crate::input;
use crate::nodes::Nodes;

const EXIT_CODES: &str = "\
Exit codes:
  0    done; `run` passes the command's own code on
  2    an argument or the configuration is wrong
  69   too few nodes answered (no quorum)
  70   unexpected failure
  75   not acquired: somebody else had the lock all the time
  77   the ticket is used up or in use: there is nothing to do
  78   the ticket has run out: the lock may be acquired afresh
  80   the lock was lost while the command ran
  126  the command cannot be executed
  127  the command was not found
  128+ the command was ended by this signal

Each option can be set in the environment under the name shown with it.
`quorlock SUBCOMMAND --help` tells more.";

const RUN_USAGE: &str = "\
quorlock run [OPTIONS] KEY -- COMMAND...
       quorlock run [OPTIONS] --ticket TICKET -- COMMAND...";

const RUN_EXAMPLES: &str = "\
Examples:
  quorlock run deploy -- ./deploy.sh
  quorlock run report:7 --wait 0 -- make report        # skip it if somebody else does it
  quorlock run backup --once 20h -- ./backup.sh        # in every machine's crontab: one of them does it
  ticket=$(quorlock ticket invoice:42)                 # lock here …
  QUORLOCK_TICKET=$ticket quorlock run -- ./pay 42     # … and go on there, without a gap

The command sees QUORLOCK_FENCING_TOKEN, a number larger than every earlier holder's, and
QUORLOCK_RESOURCE. It runs in a process group of its own: signals sent to quorlock are passed on to
the group, and if the lock is lost the group gets SIGTERM, then SIGKILL. Processes that the command
leaves behind in the background run on without the lock.

What weakens the lock on a server, such as memory that evicts keys or rights that are missing, is told at a
terminal, once the command has ended; a job of cron or systemd hears nothing of it. `quorlock health` tells it
always.

Exit codes: the command's own; 2 usage, 69 no quorum, 75 not acquired, 77 ticket refused,
78 ticket has run out, 80 lock lost, 126 not executable, 127 not found, 128+N ended by signal N.";

const TICKET_HELP: &str = "\
Example:
  ticket=$(quorlock ticket invoice:42 --ticket-ttl 10m)  # lock here …
  QUORLOCK_TICKET=$ticket quorlock run -- ./pay 42       # … and go on there, without a gap";

const HEALTH_HELP: &str = "\
Exits with 0 if a quorum of nodes can grant locks, or with --all if every node can. Otherwise exits with 69.

Example:
  quorlock health --all --wait 15m    # after a restart, wait until the server votes again";

const ADMIT_HELP: &str = "\
A node that lost its data forgot which locks are held, so it does not vote until the longest ttl of all
clients has passed. Admit it earlier only if no lock from before can be held any more, or none matters:
a lock it forgot may be given to a second holder.";

/// Distributed locks over independent Redis or Valkey servers, from the command line
#[derive(Parser, Debug)]
#[command(name = "quorlock", version, after_help = EXIT_CODES, propagate_version = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// A subcommand with its arguments.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a command while holding a lock, as flock(1) does on one machine
    Run(Run),
    /// Lock, run nothing, and print a ticket with which `quorlock run` goes on
    Ticket(Ticket),
    /// Show who holds a lock, node by node
    Inspect(Inspect),
    /// Check whether the nodes are fit to keep locks
    Health(Health),
    /// Let a node vote that is kept from voting because it came back without its data
    Admit(Admit),
    /// Follow who holds and who waits
    Watch(Watch),
    /// Measure how fast locks are taken and given back
    Bench(Bench),
}

impl Command {
    /// Returns the node options, which every subcommand has.
    pub(crate) fn nodes_mut(&mut self) -> &mut Nodes {
        match self {
            Command::Run(Run { lock, .. }) | Command::Ticket(Ticket { lock, .. }) => {
                &mut lock.nodes
            }
            Command::Inspect(Inspect { nodes, .. })
            | Command::Health(Health { nodes, .. })
            | Command::Admit(Admit { nodes, .. })
            | Command::Watch(Watch { nodes, .. })
            | Command::Bench(Bench { nodes, .. }) => nodes,
        }
    }
}

/// The arguments that `run` and `ticket` share.
#[derive(Args, Debug)]
pub(crate) struct LockArguments {
    /// The resource to lock; with --ticket, what the ticket has to be for
    #[arg(required_unless_present = "ticket")]
    pub(crate) key: Option<String>,
    /// How long the lock would outlive its holder [default: 10s]
    #[arg(long, value_name = "TIME", env = "QUORLOCK_TTL", hide_env_values = true, value_parser = duration::parse)]
    pub(crate) ttl: Option<Duration>,
    /// How long to wait for the lock; 0 tries once [default: 30s; with --once, for as long as somebody is at it]
    #[arg(long, value_name = "TIME", env = "QUORLOCK_WAIT", hide_env_values = true, value_parser = duration::parse)]
    pub(crate) wait: Option<Duration>,
    /// Go on with the lock that this ticket stands for; the environment hides it from others
    #[arg(
        long,
        value_name = "TICKET",
        env = "QUORLOCK_TICKET",
        hide_env_values = true
    )]
    pub(crate) ticket: Option<String>,
    /// Whether the lock has a fencing token: auto (where the nodes can count), required, off [default: auto]
    #[arg(long, value_name = "WORD", env = "QUORLOCK_FENCING", hide_env_values = true, value_parser = input::choice::<Fencing>)]
    pub(crate) fencing: Option<Fencing>,
    /// What `quorlock inspect` shows of the holder beside host and process [default: the command's name]
    #[arg(
        long,
        value_name = "TEXT",
        env = "QUORLOCK_LABEL",
        hide_env_values = true
    )]
    pub(crate) label: Option<String>,
    /// The older name of --label
    #[arg(
        long,
        value_name = "TEXT",
        env = "QUORLOCK_OWNER",
        hide_env_values = true
    )]
    pub(crate) owner: Option<String>,
    /// Say nothing of what becomes of the lock: the exit code tells. Servers that cannot be used are still named
    #[arg(long, short)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

impl LockArguments {
    /// Returns the value of `--label` or its deprecated alias `--owner`. Fails if both are set.
    pub(crate) fn label(&self) -> Result<Option<String>, Failure> {
        match (&self.owner, &self.label) {
            (Some(_), Some(_)) => {
                let message = "--owner: is a deprecated alias of --label; set only one of them";
                Err(Failure::new(exit::USAGE, message))
            }
            (owner, label) => Ok(label.clone().or(owner.clone())),
        }
    }
}

/// Arguments of `run`.
#[derive(Args, Debug)]
#[command(after_help = RUN_EXAMPLES, override_usage = RUN_USAGE)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) lock: LockArguments,
    /// How long the lock may be held in all
    #[arg(long, value_name = "TIME", env = "QUORLOCK_HOLD_MAX", hide_env_values = true, value_parser = duration::parse, default_value = "24h")]
    pub(crate) hold_max: Duration,
    /// Do nothing, with exit code 0, if a command under this lock was started within so long and ended with 0
    #[arg(long, value_name = "TIME", value_parser = duration::parse, conflicts_with_all = ["ticket", "detach"])]
    pub(crate) once: Option<Duration>,
    /// Send SIGTERM so long before the lock would run out, and SIGKILL when it does; 0 waits for the loss
    #[arg(long, value_name = "TIME", env = "QUORLOCK_END_BEFORE", hide_env_values = true, value_parser = duration::parse, default_value = "0")]
    pub(crate) end_before: Duration,
    /// Between SIGTERM and SIGKILL, when the lock is lost
    #[arg(long, value_name = "TIME", env = "QUORLOCK_KILL_AFTER", hide_env_values = true, value_parser = duration::parse, default_value = "5s")]
    pub(crate) kill_after: Duration,
    /// The older name of `quorlock ticket KEY`: run nothing, and print a ticket
    #[arg(long, conflicts_with = "command")]
    pub(crate) detach: bool,
    /// How long the ticket is good for; never less than the ttl [default: the ttl]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, conflicts_with = "command")]
    pub(crate) ticket_ttl: Option<Duration>,
    /// How long the nodes remember that a ticket's work is done [default: 1h]
    #[arg(long, value_name = "TIME", env = "QUORLOCK_TICKET_RETENTION", hide_env_values = true, value_parser = duration::parse)]
    pub(crate) ticket_retention: Option<Duration>,
    /// How often the lock may be renewed [default: as often as it takes]
    #[arg(
        long,
        value_name = "N",
        env = "QUORLOCK_RENEWALS_MAX",
        hide_env_values = true
    )]
    pub(crate) renewals_max: Option<u32>,
    /// The command and its arguments
    #[arg(
        last = true,
        required_unless_present = "detach",
        value_name = "COMMAND"
    )]
    pub(crate) command: Vec<OsString>,
}

/// Arguments of `ticket`.
#[derive(Args, Debug)]
#[command(after_help = TICKET_HELP)]
pub(crate) struct Ticket {
    #[command(flatten)]
    pub(crate) lock: LockArguments,
    /// How long the ticket is good for; never less than the ttl [default: the ttl]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub(crate) ticket_ttl: Option<Duration>,
}

impl From<Ticket> for Run {
    fn from(Ticket { lock, ticket_ttl }: Ticket) -> Run {
        Run {
            lock,
            ticket_ttl,
            detach: true,
            hold_max: Duration::from_secs(24 * 60 * 60),
            once: None,
            end_before: Duration::ZERO,
            kill_after: Duration::ZERO,
            ticket_retention: None,
            renewals_max: None,
            command: Vec::new(),
        }
    }
}

/// Arguments of `inspect`.
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// The resource
    pub(crate) key: String,
    /// As JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Arguments of `health`.
#[derive(Args, Debug)]
#[command(after_help = HEALTH_HELP)]
pub(crate) struct Health {
    /// Require every node to vote, not only a quorum
    #[arg(long)]
    pub(crate) all: bool,
    /// Repeat the check until it passes, for at most this long
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "0")]
    pub(crate) wait: Duration,
    /// As JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Arguments of `admit`.
#[derive(Args, Debug)]
#[command(after_help = ADMIT_HELP)]
pub(crate) struct Admit {
    /// The node, as `quorlock health` names it
    pub(crate) node: String,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Arguments of `watch`.
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// The resources
    #[arg(required = true, value_name = "KEY")]
    pub(crate) keys: Vec<String>,
    /// Between two looks
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "1s")]
    pub(crate) interval: Duration,
    /// End after so many looks [default: go on until interrupted]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// As JSON, one line for each resource and look
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Arguments of `bench`.
#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// How long each of the two parts lasts, one call after the other and concurrent
    #[arg(long, value_name = "S", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=60))]
    pub(crate) seconds: u64,
    /// How many locks at once in the concurrent part
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) concurrency: u64,
    /// As JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::CommandFactory;

    use super::*;

    /// The builder methods whose flag has a different name.
    const RENAMED: &[(&str, &str)] = &[
        ("connect", "nodes"),
        ("tls_ca_pem", "tls-ca-file"),
        ("tls_cert_pem", "tls-cert-file"),
        ("tls_key_pem", "tls-key-file"),
        ("credentials", "password-command"),
        ("credentials_blocking", "password-command"),
    ];

    /// The builder methods that have no flag, each with the reason.
    const WITHOUT_FLAG: &[(&str, &str)] = &[
        ("local_handover", "the process has only one waiter"),
        ("cohort", "the process has only one waiter"),
        ("waiters_max", "the process has only one waiter"),
        ("renew", "the lock is always renewed while the command runs"),
        ("on_event", "takes Rust code"),
        ("pulse", "takes Rust code"),
        ("runtime", "takes Rust code"),
        (
            "pool_worker",
            "applies only to memory://, which processes cannot share",
        ),
    ];

    #[test]
    fn every_option_of_a_client_is_an_option_and_a_variable() {
        let api = include_str!("../../api.txt");
        let methods = api
            .lines()
            .filter_map(|line| line.strip_prefix("pub fn quorlock::ClientBuilder::"));
        let methods: Vec<&str> = methods
            .filter_map(|rest| rest.split(['(', '<']).next())
            .collect();
        assert!(
            methods.contains(&"ttl"),
            "the format of api.txt has changed"
        );
        let variables: BTreeMap<String, Option<String>> = Arguments::command()
            .get_subcommands()
            // `health --wait` is not the client's `wait`, and must not read QUORLOCK_WAIT.
            .filter(|command| command.get_name() != "health")
            .flat_map(|command| command.get_arguments())
            .filter_map(|option| {
                let variable = option.get_env().map(|name| name.to_string_lossy().into());
                Some((option.get_long()?.to_owned(), variable))
            })
            .collect();
        for method in methods {
            if WITHOUT_FLAG.iter().any(|(name, _)| *name == method) {
                continue;
            }
            let named = RENAMED.iter().find(|(name, _)| *name == method);
            let flag = named.map_or_else(|| method.replace('_', "-"), |(_, flag)| (*flag).into());
            let variable = variables.get(&flag);
            let variable = variable.unwrap_or_else(|| panic!("{method} has no flag --{flag}"));
            assert!(variable.is_some(), "--{flag} has no variable");
        }
    }
}
