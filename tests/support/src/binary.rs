//! Finds the Valkey and Redis server binaries.

use std::env;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::long::{is_long_run, require_long_run};
use crate::{PortReservation, TempDir};

/// The variable by which `make test-servers` replaces the default server.
const UNDER_TEST: &str = "QUORLOCK_SERVER_UNDER_TEST";

/// The server product and version that a test needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServerKind {
    /// The default server: Valkey, or Redis 7.0 or later. All other kinds are only available in long tests.
    /// Use [`crate::Server::has_command`] to check for a command.
    Valkey,
    /// Always Valkey 9, for tests that need `DELIFEQ`, `SET … IFEQ` or `MSETEX`. Not part of [`ServerKind::ALL`].
    Valkey9,
    /// Redis 6.2: the oldest server that is supported, without `SET … NX GET`.
    Redis62,
    /// A current Redis: 8.8 from `make install-servers`, or an installed Redis 7.0 or later.
    Redis82,
}

impl ServerKind {
    /// The kinds that a long run covers. Tests loop over [`ServerKind::tested`].
    pub const ALL: [ServerKind; 3] = [ServerKind::Valkey, ServerKind::Redis62, ServerKind::Redis82];

    /// Returns [`ServerKind::ALL`] in a long run, and otherwise only the default server.
    pub fn tested() -> Vec<ServerKind> {
        ServerKind::tested_among(&ServerKind::ALL)
    }

    /// Returns `kinds` in a long run, and otherwise only the default server.
    pub fn tested_among(kinds: &[ServerKind]) -> Vec<ServerKind> {
        match is_long_run() {
            true => kinds.to_vec(),
            false => vec![ServerKind::Valkey],
        }
    }

    /// Returns this kind in a long run, and otherwise the default server. Use it if a test passes on any server.
    #[must_use]
    pub fn or_default(self) -> ServerKind {
        match is_long_run() {
            true => self,
            false => ServerKind::Valkey,
        }
    }

    /// Returns the path of the binary. Checks the kind's environment variable (`QUORLOCK_VALKEY_SERVER`,
    /// `QUORLOCK_REDIS62_SERVER` or `QUORLOCK_REDIS82_SERVER`), then the workspace's `.venv`, then `PATH`.
    ///
    /// The links in `.venv/servers` can point to installed servers, so the version may differ from the name of the kind.
    /// [`crate::Server::version`] returns the real version.
    pub fn binary(self) -> io::Result<PathBuf> {
        if self != ServerKind::Valkey {
            require_long_run(&format!("the server {self:?}")).map_err(io::Error::other)?;
        }
        if let Some(named) = env::var_os(self.variable()).filter(|named| !named.is_empty()) {
            let named = PathBuf::from(named);
            if named.is_file() {
                return Ok(named);
            }
            let message = format!(
                "{} points at {}, which is not a file",
                self.variable(),
                named.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }
        self.in_venv().or_else(|| self.on_path()).ok_or_else(|| {
            let target = match self {
                ServerKind::Valkey => "setup",
                _ => "install-servers",
            };
            let message = format!(
                "no server for {self:?}: not in .venv, and no `{}` on PATH; run `make {target}`, or point {} at a binary",
                self.file_name(),
                self.variable()
            );
            io::Error::new(io::ErrorKind::NotFound, message)
        })
    }

    /// Whether the binary was built with TLS. The pinned Valkey wheel was not.
    ///
    /// Binaries without TLS also know the TLS settings, so this starts the server and reads its startup error.
    pub fn supports_tls(self) -> io::Result<bool> {
        let dir = TempDir::new()?;
        let port = PortReservation::new()?;
        let output = Command::new(self.binary()?)
            .args([
                "--port",
                "0",
                "--bind",
                "127.0.0.1",
                "--save",
                "",
                "--tls-port",
                &port.port().to_string(),
            ])
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .output()?;
        let printed =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        Ok(!(printed.contains("Failed finding TLS support") || printed.contains("Bad directive")))
    }

    fn variable(self) -> &'static str {
        match self {
            ServerKind::Valkey if env::var_os(UNDER_TEST).is_some() => UNDER_TEST,
            ServerKind::Valkey | ServerKind::Valkey9 => "QUORLOCK_VALKEY_SERVER",
            ServerKind::Redis62 => "QUORLOCK_REDIS62_SERVER",
            ServerKind::Redis82 => "QUORLOCK_REDIS82_SERVER",
        }
    }

    fn file_name(self) -> &'static str {
        match self {
            ServerKind::Valkey | ServerKind::Valkey9 => "valkey-server",
            ServerKind::Redis62 | ServerKind::Redis82 => "redis-server",
        }
    }

    fn in_venv(self) -> Option<PathBuf> {
        let name = match self {
            ServerKind::Valkey | ServerKind::Valkey9 => "valkey-server",
            ServerKind::Redis62 => "redis-server-6.2",
            ServerKind::Redis82 => "redis-server-8.2",
        };
        let link = workspace_root()?.join(".venv/servers").join(name);
        link.is_file().then_some(link)
    }

    fn on_path(self) -> Option<PathBuf> {
        let path = env::var_os("PATH")?;
        env::split_paths(&path)
            .map(|dir| dir.join(self.file_name()))
            .find(|candidate| candidate.is_file())
    }
}

/// Returns the directory that contains the workspace's `Cargo.toml`.
fn workspace_root() -> Option<&'static Path> {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .find(|dir| {
            std::fs::read_to_string(dir.join("Cargo.toml"))
                .is_ok_and(|manifest| manifest.contains("[workspace]"))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_binary() {
        for kind in ServerKind::tested() {
            let binary = kind.binary().expect("run `make setup`");
            assert!(binary.is_file(), "{}", binary.display());
        }
    }

    #[test]
    fn other_versions_are_only_available_in_a_long_run() {
        for kind in [
            ServerKind::Valkey9,
            ServerKind::Redis62,
            ServerKind::Redis82,
        ] {
            assert_eq!(kind.binary().is_ok(), is_long_run(), "{kind:?}");
        }
    }

    #[test]
    fn tls_support_is_detected_without_a_certificate() {
        for kind in ServerKind::tested() {
            kind.supports_tls().expect("the server starts");
        }
    }
}
