//! The version, ACL and deployment of a simulated server. The engine's handshake has to discover all three.

use crate::plan::Plan;
use crate::rng::Rng;
use crate::scenario::{SlowReconnect, SocketScenario};
use crate::sockets::resp::Reply;

/// The server versions, which differ in the commands that the engine can use instead of scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Redis62,
    /// Adds `SET NX GET` and `PEXPIRE GT`.
    Redis70,
    /// Adds `SET IFEQ`, `MSETEX` and `DELEX`.
    Redis84,
    /// Has `DELIFEQ` instead of `DELEX`.
    Valkey91,
}

/// The properties of one node. Only `denies_scripts` can change during a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile {
    version: Version,
    denies_client: bool,
    pub(super) denies_scripts: bool,
    /// `INFO` has no `run_id`, as on some managed services.
    pub(super) hides_run_id: bool,
    /// The server sees the address of a proxy instead of the client's address.
    pub(super) is_proxied: bool,
    /// A subscribed connection accepts only Pub/Sub commands, so the client needs a second connection.
    pub(super) restricts_subscribers: bool,
}

impl Profile {
    /// Draws the profile of one node.
    pub(super) fn draw(rng: &mut Rng, plan: &Plan, scenario: &SocketScenario) -> Self {
        use Version::{Redis62, Redis70, Redis84, Valkey91};
        // Without scripts, renewal needs `SET IFEQ`.
        let versions: &[Version] = match scenario.denies_scripts {
            true => &[Redis84, Valkey91],
            false => &[Redis62, Redis70, Redis84, Valkey91],
        };
        Profile {
            version: versions[rng.index(versions.len())],
            denies_client: rng.chance(scenario.denies_client),
            denies_scripts: scenario.denies_scripts,
            hides_run_id: rng.chance(scenario.hides_run_id) || plan.nameless,
            is_proxied: rng.chance(scenario.proxied)
                || plan.scenario.has_proxies()
                || plan.slow_reconnect == Some(SlowReconnect::RetryingProxy),
            restricts_subscribers: rng.chance(scenario.restricts_subscribers),
        }
    }

    /// Returns true if a client can see that no proxy is in between.
    pub(super) fn is_direct(&self) -> bool {
        !self.is_proxied && !self.denies_client
    }

    /// Returns the server name and the version for `HELLO` and `INFO`.
    pub(super) fn name_and_version(&self) -> (&'static str, &'static str) {
        match self.version {
            Version::Redis62 => ("redis", "6.2.0"),
            Version::Redis70 => ("redis", "7.0.0"),
            Version::Redis84 => ("redis", "8.4.0"),
            Version::Valkey91 => ("valkey", "9.1.0"),
        }
    }

    /// Returns the error for a command that this version lacks or that the ACL denies.
    pub(super) fn rejection(&self, args: &[&[u8]]) -> Option<Reply> {
        let denied = |command| {
            let message = format!("User app has no permissions to run the '{command}' command");
            Reply::error("NOPERM", &message)
        };
        let unknown = || Reply::error("ERR", "unknown command");
        let syntax = || Reply::error("ERR", "syntax error");
        match args {
            [b"CLIENT", ..] => self.denies_client.then(|| denied("client")),
            [b"EVAL" | b"EVALSHA", ..] => self.denies_scripts.then(|| denied("eval")),
            [b"DELIFEQ", ..] => (self.version != Version::Valkey91).then(unknown),
            [b"DELEX", ..] => (self.version != Version::Redis84).then(unknown),
            [b"MSETEX", ..] => (self.version < Version::Redis84).then(unknown),
            [b"SET", _, _, b"IFEQ", ..] => (self.version < Version::Redis84).then(syntax),
            [b"SET", _, _, b"NX", b"GET", ..] => (self.version < Version::Redis70).then(syntax),
            [b"PEXPIRE", _, _, _] => (self.version < Version::Redis70)
                .then(|| Reply::error("ERR", "wrong number of arguments for 'pexpire' command")),
            _ => None,
        }
    }
}
