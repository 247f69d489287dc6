//! Runs an example as a user does, with `QUORLOCK_NODES` or without.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::{ServerKind, Servers};

/// Examples keep the default node timeout, which servers on a busy machine can miss.
const TRIES: usize = 3;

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

    /// Panics unless it goes well in one of three tries, each over five new servers.
    #[track_caller]
    pub fn run_over_servers(self) {
        let once = |_| {
            let servers = Servers::start(5, ServerKind::Valkey);
            self.run(Some(&servers.urls().join(", "))).err()
        };
        let failures: Vec<String> = (0..TRIES).map_while(once).collect();
        assert!(failures.len() < TRIES, "{}", failures.join("\n"));
        for failure in failures {
            // Not `eprintln!`, which the harness hides for a test that passes.
            writeln!(std::io::stderr(), "tried again after: {failure}").expect("open");
        }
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
