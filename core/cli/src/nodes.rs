//! The connection flags that all subcommands share, and the code that creates a client from them.
//!
//! A node is a Redis or Valkey server, or a Sentinel or cluster deployment, with one vote in the quorum. A flag that is
//! not set is not passed to the builder, so the default of the `quorlock` crate applies.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorlock::{Client, ClientBuilder, RestartGuard, split_nodes};

use crate::certificates::Certificates;
use crate::duration;
use crate::exit;
use crate::failure::Failure;
use crate::input;
use crate::nodes_file;
use crate::output;
use crate::password_command;

/// The nodes and the options for connecting to them.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct Nodes {
    /// The servers that keep the locks: redis://, rediss://, unix://, redis+sentinel:// or redis+cluster://
    #[arg(
        long,
        value_name = "URL,URL",
        env = "QUORLOCK_NODES",
        hide_env_values = true
    )]
    nodes: Vec<String>,
    /// What every key begins with; the same for all who share locks
    #[arg(
        long,
        value_name = "PREFIX",
        env = "QUORLOCK_KEY_PREFIX",
        hide_env_values = true,
        default_value = ""
    )]
    key_prefix: String,
    /// How long to wait for a node that the majority needs [default: half of the ttl, 5s at most]
    #[arg(long, value_name = "TIME", env = "QUORLOCK_NODE_TIMEOUT", hide_env_values = true, value_parser = duration::parse)]
    node_timeout: Option<Duration>,
    /// How long making a connection may take, each phase [default: 1s]
    #[arg(long, value_name = "TIME", env = "QUORLOCK_CONNECT_TIMEOUT", hide_env_values = true, value_parser = duration::parse)]
    connect_timeout: Option<Duration>,
    /// Keep nodes that came back without their data from voting: auto (with three or more), on, off [default: auto]
    #[arg(long, value_name = "WORD", env = "QUORLOCK_RESTART_GUARD", hide_env_values = true, value_parser = input::choice::<RestartGuard>)]
    restart_guard: Option<RestartGuard>,
    /// Use a cluster at once of which no node knows anything; no waits for one ttl [default: yes]
    #[arg(long, value_name = "YES|NO", env = "QUORLOCK_ASSUME_FRESH", hide_env_values = true, value_parser = input::yes_or_no)]
    assume_fresh: Option<bool>,
    /// Check the servers' certificates; with no, whoever is in between can read and change everything [default: yes]
    #[arg(long, value_name = "YES|NO", env = "QUORLOCK_TLS_VERIFY", hide_env_values = true, value_parser = input::yes_or_no)]
    tls_verify: Option<bool>,
    #[command(flatten)]
    certificates: Certificates,
    /// A file with the user to log in as, read again for each connection
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORLOCK_USER_FILE",
        hide_env_values = true
    )]
    user_file: Option<PathBuf>,
    /// A file with the password, in place of one in the URLs: read again for each connection, so that it may change
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORLOCK_PASSWORD_FILE",
        hide_env_values = true
    )]
    password_file: Option<PathBuf>,
    /// A shell command that prints the password: asked for each connection, with the server's address in QUORLOCK_NODE
    #[arg(
        long,
        value_name = "COMMAND",
        env = "QUORLOCK_PASSWORD_COMMAND",
        hide_env_values = true
    )]
    password_command: Option<String>,
    /// A file with one URL per line, or a .env file with QUORLOCK_NODES and other QUORLOCK_ variables
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORLOCK_NODES_FILE",
        hide_env_values = true
    )]
    nodes_file: Option<PathBuf>,
}

impl Nodes {
    /// Sets the URLs that were read from `--nodes-file`.
    pub(crate) fn set_urls(&mut self, urls: Vec<String>) {
        self.nodes = urls;
    }

    /// Creates a client for these nodes. `configure` adds the options of the subcommand.
    pub(crate) fn connect(
        &self,
        configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, Failure> {
        self.build(configure)
            .map_err(|failure| match &self.nodes_file {
                Some(path) => nodes_file::attribute_to_file(failure, path),
                None => failure,
            })
    }

    fn build(
        &self,
        configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, Failure> {
        let invalid = |message: String| Failure::new(exit::USAGE, message);
        let mut urls = Vec::new();
        for text in &self.nodes {
            let listed = split_nodes(text)?;
            // Keep an empty value, so that it is rejected. It may be an unset shell variable, as in `--nodes "$A"`.
            urls.extend(listed.is_empty().then(String::new));
            urls.extend(listed);
        }
        if urls.iter().all(String::is_empty) {
            let message = "no nodes are configured. Pass --nodes URL,URL,URL or --nodes-file FILE, or set QUORLOCK_NODES or QUORLOCK_NODES_FILE";
            return Err(invalid(message.to_owned()));
        }
        if let Some(index) = urls.iter().position(|url| is_memory(url)) {
            let message =
                "memory:// cannot be shared between processes. Use a Redis or Valkey server";
            return Err(invalid(format!("--nodes, URL {}: {message}", index + 1)));
        }
        if input::unquote(&self.key_prefix) != self.key_prefix {
            // Warn instead of trimming, because other clients of these locks may use exactly this prefix.
            output::log(
                "warning: --key-prefix is surrounded by quotes or whitespace, which become part of every key. \
                 Clients that use the prefix without them do not share these locks",
            );
        }
        let mut builder = Client::builder().key_prefix(&self.key_prefix);
        if let Some(timeout) = self.node_timeout {
            builder = builder.node_timeout(timeout);
        }
        if let Some(command) = self.password_command.clone() {
            builder =
                builder.credentials_blocking(move |node| password_command::fetch(&command, &node));
        }
        if let Some(timeout) = self.connect_timeout {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(guard) = self.restart_guard {
            builder = builder.restart_guard(guard);
        }
        if let Some(assume) = self.assume_fresh {
            builder = builder.assume_fresh(assume);
        }
        if let Some(verify) = self.tls_verify {
            builder = builder.tls_verify(verify);
        }
        builder = self.certificates.set(builder)?;
        type Setter = fn(ClientBuilder, PathBuf) -> ClientBuilder;
        let files: [(&Option<PathBuf>, Setter); 2] = [
            (&self.user_file, ClientBuilder::user_file),
            (&self.password_file, ClientBuilder::password_file),
        ];
        for (path, set) in files {
            if let Some(path) = path {
                builder = set(builder, input::existing_path(path));
            }
        }
        Ok(configure(builder).connect(urls)?)
    }
}

fn is_memory(url: &str) -> bool {
    let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("memory")
}
