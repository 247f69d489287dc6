//! Runs an example as a user does, with `QUORLOCK_NODES` or without.

use std::path::Path;
use std::process::Command;

use crate::{ServerKind, Servers, repeat_if_paused};

/// A program among the examples, and what it says when it went as it should.
#[derive(Debug, Clone, Copy)]
pub struct Example<'a> {
    /// Where it is.
    pub program: &'a Path,
    /// A part of its standard output.
    pub says: &'a str,
}

impl Example<'_> {
    /// Panics unless it goes well over the embedded node.
    #[track_caller]
    pub fn run_embedded(self) {
        if let Err(told) = self.run(None) {
            panic!("{told}");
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
        // Cargo's own folders, which may hold the library of another build.
        command.env_remove("LD_LIBRARY_PATH");
        command.env_remove("QUORLOCK_NODES");
        if let Some(nodes) = nodes {
            command.env("QUORLOCK_NODES", nodes);
        }
        let output = command.output().expect("the example starts");
        let said = String::from_utf8_lossy(&output.stdout);
        if output.status.success() && said.contains(self.says) {
            return Ok(());
        }
        let complained = String::from_utf8_lossy(&output.stderr);
        let (program, status) = (self.program.display(), output.status);
        Err(format!("{program}: {status}\n{said}{complained}"))
    }
}
