//! Runs an example as a user does, with `QUORLOCK_NODES` or without.

use std::path::Path;
use std::process::Command;

use crate::{ServerKind, Servers, repeat_if_paused};

/// An example program and its expected output.
#[derive(Debug, Clone, Copy)]
pub struct Example<'a> {
    /// The path of the executable.
    pub program: &'a Path,
    /// A string that the standard output must contain.
    pub expected_output: &'a str,
}

impl Example<'_> {
    /// Panics unless the example succeeds on the embedded node.
    #[track_caller]
    pub fn run_embedded(self) {
        if let Err(message) = self.run(None) {
            panic!("{message}");
        }
    }

    /// Panics unless the example succeeds on five new servers. A pause of the machine can expire a short lease.
    #[track_caller]
    pub fn run_over_servers(self) {
        repeat_if_paused("example on five servers", || {
            let servers = Servers::start(5, ServerKind::Valkey);
            self.run(Some(&servers.urls().join(", ")))
        });
    }

    fn run(self, nodes: Option<&str>) -> Result<(), String> {
        let mut command = Command::new(self.program);
        // Cargo adds its build directories to this path, and they may contain the library of another build.
        command.env_remove("LD_LIBRARY_PATH");
        command.env_remove("QUORLOCK_NODES");
        if let Some(nodes) = nodes {
            command.env("QUORLOCK_NODES", nodes);
        }
        let output = command.output().expect("the example starts");
        let printed = String::from_utf8_lossy(&output.stdout);
        if output.status.success() && printed.contains(self.expected_output) {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let (program, status) = (self.program.display(), output.status);
        Err(format!("{program}: {status}\n{printed}{stderr}"))
    }
}
