//! Runs the pipelines of the shell guide and of `run --help` on several machines.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use quorlock_test_support::{CodeBlock, TempDir};

use crate::rig::{CONNECT_TIMEOUT, LONG, Running, nodes, run, write_script};

fn documented_lines() -> Vec<String> {
    let mut text = run(&["run", "--help"]).out;
    text.extend(
        CodeBlock::of_page("docs/guides/shell.md")
            .into_iter()
            .map(|block| block.code + "\n"),
    );
    let lines = text.lines().filter(|line| line.contains("./dump"));
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    assert_eq!(lines.len(), 4, "{lines:?}");
    lines
}

/// Runs `line` on two machines concurrently, and then on a third. Returns the exit codes and a log of all uploads.
fn run_on_three_machines(line: &str, dump_code: u8) -> ([Option<i32>; 3], String) {
    // All machines must start in the same window of `--scheduled=1h`.
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let rest_of_hour = Duration::from_secs(3600 - now % 3600);
    if rest_of_hour < LONG {
        std::thread::sleep(rest_of_hour);
    }
    let directory = TempDir::new().expect("a directory");
    write_script(&directory, "dump", &format!("echo rows; exit {dump_code}"));
    write_script(
        &directory,
        "upload",
        r#"echo "<$(gzip -dc "$1")>" >>uploads"#,
    );
    let start = || {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("quorlock() {{ \"$0\" \"$@\"; }}; {line}")])
            .arg(env!("CARGO_BIN_EXE_quorlock"))
            .current_dir(directory.path())
            .envs([CONNECT_TIMEOUT])
            .env("QUORLOCK_NODES", nodes())
            .env("QUORLOCK_KEY_PREFIX", format!("pipelines:{dump_code}:"));
        Running::spawn(shell)
    };
    let [first, second] = [start(), start()].map(Running::end);
    let codes = [first.code, second.code, start().end().code];
    (
        codes,
        std::fs::read_to_string(directory.join("uploads")).unwrap_or_default(),
    )
}

#[test]
fn standbys_upload_nothing() {
    for line in documented_lines() {
        let (codes, uploads) = run_on_three_machines(&line, 0);
        assert_eq!((codes, &*uploads), ([Some(0); 3], "<rows>\n"), "{line}");
    }
}

#[test]
fn a_failed_dump_fails_the_job_and_is_not_uploaded() {
    for line in documented_lines() {
        let (codes, uploads) = run_on_three_machines(&line, 3);
        assert!(
            codes.iter().all(|code| matches!(code, Some(3 | 79))),
            "{line}: {codes:?}"
        );
        assert_eq!(uploads, "", "{line}");
    }
}
