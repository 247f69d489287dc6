//! Options for starting a test server.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use crate::{Server, ServerKind};

/// The kind and configuration of a test server.
///
/// By default, a server listens on a free loopback port and a Unix socket, and has no persistence and no password.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    pub(crate) kind: ServerKind,
    pub(crate) append_only: bool,
    pub(crate) sentinel: bool,
    pub(crate) tls: Option<TlsFiles>,
    /// The credentials for [`Server::command`] and [`crate::Monitor`]. A user of `None` is the default user.
    pub(crate) admin: Option<(Option<String>, String)>,
    lines: Vec<String>,
}

/// The files of a server with TLS, in PEM.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The server's certificate, or its chain.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA certificate.
    pub authority: PathBuf,
}

impl ServerOptions {
    /// The defaults for a kind of server.
    pub fn new(kind: ServerKind) -> ServerOptions {
        ServerOptions {
            kind,
            append_only: false,
            sentinel: false,
            tls: None,
            admin: None,
            lines: Vec::new(),
        }
    }

    /// Adds a line to the configuration file, such as `maxmemory 3mb`. A later line overrides an earlier one.
    #[must_use]
    pub fn config(mut self, line: impl Into<String>) -> ServerOptions {
        self.lines.push(line.into());
        self
    }

    /// The default user has this password; [`Server::command`] uses it.
    #[must_use]
    pub fn password(self, password: &str) -> ServerOptions {
        self.config(format!("requirepass {password}"))
            .admin(None, password)
    }

    /// Adds a user with ACL rules such as `on >secret ~lock:* resetchannels -@all +set`.
    #[must_use]
    pub fn user(self, name: &str, rules: &str) -> ServerOptions {
        self.config(format!("user {name} {rules}"))
    }

    /// Sets the credentials for [`Server::command`] and [`crate::Monitor`]. Use it if the default user is restricted.
    #[must_use]
    pub fn admin(mut self, user: Option<&str>, password: &str) -> ServerOptions {
        self.admin = Some((user.map(str::to_owned), password.to_owned()));
        self
    }

    /// Enables an append-only file with `appendfsync always`, so that data survives [`Server::restart`].
    #[must_use]
    pub fn append_only(mut self) -> ServerOptions {
        self.append_only = true;
        self
    }

    /// A replica of `primary`.
    #[must_use]
    pub fn replica_of(self, primary: &Server) -> ServerOptions {
        self.config(format!("replicaof 127.0.0.1 {}", primary.port()))
    }

    /// Starts a sentinel that monitors `primary` as `name`. A failover begins a few seconds after `quorum` sentinels
    /// lose contact with the primary.
    #[must_use]
    pub fn sentinel(mut self, name: &str, primary: &Server, quorum: usize) -> ServerOptions {
        self.sentinel = true;
        // If a busy machine stalls a server for `down-after-milliseconds`, the sentinels start an extra failover.
        self.config(format!(
            "sentinel monitor {name} 127.0.0.1 {} {quorum}",
            primary.port()
        ))
        .config(format!("sentinel down-after-milliseconds {name} 2500"))
        .config(format!("sentinel failover-timeout {name} 5000"))
    }

    /// Listens with TLS on a second port. If the binary lacks TLS, starting fails with [`io::ErrorKind::Unsupported`].
    /// See [`ServerKind::supports_tls`].
    #[must_use]
    pub fn tls(mut self, files: TlsFiles) -> ServerOptions {
        self.tls = Some(files);
        self
    }

    /// Starts the server.
    pub fn start(&self) -> io::Result<Server> {
        Server::start_with(self)
    }

    /// Returns the configuration file. Unlike arguments, a file can repeat `user`, and uses the server's quoting rules.
    pub(crate) fn config_file(
        &self,
        dir: &Path,
        data: &Path,
        port: u16,
        tls_port: Option<u16>,
    ) -> String {
        let mut file = String::new();
        let mut line = |text: std::fmt::Arguments<'_>| {
            writeln!(file, "{text}").expect("writing to a String cannot fail");
        };
        line(format_args!("bind 127.0.0.1"));
        line(format_args!("port {port}"));
        line(format_args!(
            "unixsocket \"{}\"",
            socket_path(dir).display()
        ));
        line(format_args!("dir \"{}\"", data.display()));
        line(format_args!("logfile \"{}\"", log_path(dir).display()));
        line(format_args!("save \"\""));
        if self.append_only {
            line(format_args!("appendonly yes"));
            line(format_args!("appendfsync always"));
        }
        if let (Some(files), Some(tls_port)) = (&self.tls, tls_port) {
            line(format_args!("tls-port {tls_port}"));
            line(format_args!(
                "tls-cert-file \"{}\"",
                files.certificate.display()
            ));
            line(format_args!("tls-key-file \"{}\"", files.key.display()));
            line(format_args!(
                "tls-ca-cert-file \"{}\"",
                files.authority.display()
            ));
            line(format_args!("tls-auth-clients no"));
        }
        for extra in &self.lines {
            line(format_args!("{extra}"));
        }
        file
    }
}

impl From<ServerKind> for ServerOptions {
    fn from(kind: ServerKind) -> ServerOptions {
        ServerOptions::new(kind)
    }
}

pub(crate) fn socket_path(dir: &Path) -> PathBuf {
    dir.join("socket")
}

pub(crate) fn log_path(dir: &Path) -> PathBuf {
    dir.join("log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_lines_come_last_and_tls_is_off_by_default() {
        let options = ServerOptions::new(ServerKind::Valkey)
            .config("port 1")
            .user("a", "on nopass");
        let file = options.config_file(Path::new("/d"), Path::new("/d/data"), 2, Some(3));
        assert!(file.ends_with("port 1\nuser a on nopass\n"), "{file}");
        assert!(!file.contains("tls"), "{file}");
    }
}
