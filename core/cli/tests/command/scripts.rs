//! A script without `#!` runs with every C library.

use std::process::Command;

use quorlock_test_support::{TempDir, eventually};

use crate::rig::{LONG, Running, is_alive, quorlock, quorlock_with_preload, write_script};

/// An `execvp` that fails with `ENOEXEC` like musl's, instead of starting a shell. It searches only `bin`.
const STRICT_EXECVP: &str = r#"#include <string.h>
#include <unistd.h>
int execvp(const char *file, char *const argv[]) { return execv(strcmp(file, "job") ? file : "bin/job", argv); }
"#;

/// Writes `script` to `bin/job`. Returns a command with the system's `execvp`, and a command with [`STRICT_EXECVP`].
fn commands(directory: &TempDir, script: &str) -> [Command; 2] {
    std::fs::create_dir(directory.join("bin")).expect("created");
    write_script(directory, "bin/job", script);
    let path = format!("bin:{}", std::env::var("PATH").expect("set"));
    [quorlock(), quorlock_with_preload(directory, STRICT_EXECVP)].map(|mut command| {
        command.current_dir(directory.path()).env("PATH", &path);
        command
    })
}

#[test]
fn a_script_without_a_shebang_keeps_its_arguments_environment_and_exit_code() {
    let directory = TempDir::new().expect("a directory");
    let script =
        r#"printf '<%s>' "$QUORLOCK_RESOURCE" "${QUORLOCK_FENCING_TOKEN-unset}" "$@"; exit 42"#;
    for mut command in commands(&directory, script) {
        command.env("QUORLOCK_FENCING_TOKEN", "1");
        command.args([
            "run",
            "scripts:plain",
            "--fencing=off",
            "--",
            "job",
            "a b",
            "",
            "$x",
        ]);
        let ran = Running::spawn(command).end();
        assert_eq!(ran.code, Some(42), "{ran:?}");
        assert_eq!(ran.out, "<scripts:plain><unset><a b><><$x>\n");
    }
}

#[test]
fn the_children_of_a_script_without_a_shebang_are_killed_with_quorlock() {
    let directory = TempDir::new().expect("a directory");
    let commands = commands(&directory, "sleep 60 & echo $!; wait");
    for (mut command, key) in commands
        .into_iter()
        .zip(["scripts:system", "scripts:strict"])
    {
        command.args(["run", key, "--", "bin/job"]);
        let running = Running::spawn(command);
        let child = running.line().parse().expect("a pid");
        running.signal("KILL");
        eventually(LONG, "the child is killed", || !is_alive(child));
    }
}
