//! Tests `--nodes-file` with a `.env` file, and the size limits of all files.

use std::io::Write;
use std::process::Stdio;

use quorlock_test_support::{ServerKind, ServerOptions, TempDir};

use crate::rig::{Ran, bare, nodes, ran, servers};

/// Runs a subcommand with a `.env` file on a pipe. The file has the nodes in line 1, followed by `lines`.
fn with_file(lines: &str, environment: &[(&str, &str)], arguments: &str) -> Ran {
    let mut words = arguments.split(' ');
    let mut child = bare()
        .envs(environment.iter().copied())
        .args(words.next())
        .args(["--nodes-file", "/dev/stdin"])
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut pipe = child.stdin.take().expect("piped");
    write!(pipe, "QUORLOCK_NODES={}\n{lines}", nodes()).expect("written");
    drop(pipe);
    ran(child.wait_with_output().expect("it exits"))
}

/// Holds `name` as a service with the key prefix `billing:` would.
fn service(name: &str) -> (quorlock::blocking::Client, quorlock::blocking::Guard) {
    let builder = quorlock::Client::builder().key_prefix("billing:");
    let client =
        quorlock::blocking::Client::from(builder.connect(servers().urls()).expect("valid"));
    let guard = client.mutex(name).acquire(()).expect("free");
    (client, guard)
}

#[test]
fn a_command_and_a_service_with_the_same_file_exclude_each_other() {
    let _held = service("env:shared");
    for lines in [
        "export QUORLOCK_KEY_PREFIX=\"billing:\" # the team\r\n",
        "QUORLOCK_KEY_PREFIX=dev:\nDEBUG=1\nQUORLOCK_KEY_PREFIX = 'billing:'",
        "QUORLOCK_ENGINE=native\nQUORLOCK_TTL=\nQUORLOCK_KEY_PREFIX=billing:\n",
    ] {
        let run = with_file(lines, &[], "run env:shared --wait 0 -- echo second holder");
        assert_eq!((run.code, &*run.out), (Some(75), ""), "{lines:?}: {run:?}");
        assert!(!run.err.contains("warning"), "{run:?}");
    }
    let lines = "QUORLOCK_KEY_PREFIX=billing:\nQUORLOCK_WAIT=10ms\nQUORLOCK_HOLD_MAX=1h";
    let inspect = with_file(lines, &[], "inspect env:shared");
    assert!(
        inspect.out.starts_with("env:shared: held by "),
        "{inspect:?}"
    );
    let run = with_file(lines, &[], "run env:shared -- true");
    assert!(run.err.contains("timed out after 10ms"), "{run:?}");
}

#[test]
fn a_ticket_in_the_file_is_adopted_and_not_exported() {
    let ticket = with_file("QUORLOCK_TTL=1m", &[], "ticket env:ticket").out;
    let lines = format!("QUORLOCK_TICKET={ticket}");
    let run = with_file(&lines, &[], "run -- env");
    assert!(run.out.contains("QUORLOCK_RESOURCE=env:ticket"), "{run:?}");
    assert!(!run.out.contains("QUORLOCK_TICKET") && !run.out.contains("QUORLOCK_NODES"));
    assert_eq!(with_file(&lines, &[], "run -- true").code, Some(77));
}

#[test]
fn an_override_wins_and_prints_a_warning() {
    let _held = service("env:override");
    let lines = "QUORLOCK_KEY_PREFIX=other:\n";
    let variable = [("QUORLOCK_KEY_PREFIX", "billing:")];
    for (environment, flag, source) in [
        (&variable[..], "", "the environment"),
        (&[], " --key-prefix billing:", "--key-prefix"),
    ] {
        let arguments = format!("run env:override -q --wait 0{flag} -- true");
        let run = with_file(lines, environment, &arguments);
        assert_eq!(run.code, Some(75), "{run:?}");
        let warning = format!("line 2: QUORLOCK_KEY_PREFIX: {source} overrides it");
        assert!(run.err.contains(&warning), "{run:?}");
    }
    let same = [variable[0], ("QUORLOCK_NODES", &nodes())];
    let agreed = with_file("QUORLOCK_KEY_PREFIX=billing:", &same, "inspect a --json");
    assert_eq!((agreed.code, &*agreed.err), (Some(0), ""));
    let fewer = with_file("", &[("QUORLOCK_NODES", &servers()[0].url())], "inspect a");
    assert!(fewer.err.contains("lists different nodes"), "{fewer:?}");
}

#[test]
fn a_variable_that_cannot_be_used_is_an_error_that_names_it() {
    for (name, value, reason) in [
        ("QUORLOCK_PREFIX", "hunter2", "unknown variable"),
        ("quorlock_key_prefix", "hunter2", "unknown variable"),
        ("QUORLOCK_KEY_PREFIX", "${hunter2}:", "not expanded"),
        ("QUORLOCK_KEY_PREFIX", "\"$(hunter2)\"", "not expanded"),
        ("QUORLOCK_KEY_PREFIX", "hunter2:;", "single quotes"),
        ("QUORLOCK_KEY_PREFIX", "\"hunter2", "closing quotation mark"),
        ("QUORLOCK_KEY_PREFIX", "app:#hunter2", "start of a comment"),
        ("QUORLOCK_LABEL", "hunter2#1 # note", "start of a comment"),
        ("QUORLOCK_KEY_PREFIX", "“hunter2:”", "curly quotes"),
        ("QUORLOCK_LABEL", "‘hunter2’", "curly quotes"),
        ("QUORLOCK_NODES_FILE", "hunter2", "cannot include"),
        ("QUORLOCK_TTL", "hunter2", "unit"),
        ("QUORLOCK_TLS_VERIFY", "hunter2", "yes or no"),
        ("QUORLOCK_PASSWORD_FILE", "hunter2", "path"),
    ] {
        let run = with_file(&format!("{name}={value}"), &[], "run env:bad -- echo ran");
        assert_eq!((run.code, &*run.out), (Some(2), ""), "{name}: {run:?}");
        let place = format!("--nodes-file /dev/stdin: line 2: {name}: ");
        assert!(
            run.err.contains(&place) && run.err.contains(reason),
            "{run:?}"
        );
        assert!(!run.err.contains("hunter2"), "{run:?}");
    }
}

#[test]
fn a_hash_is_accepted_in_quotes_and_in_the_password_command() {
    for line in [
        "QUORLOCK_KEY_PREFIX='app:#1'",
        "QUORLOCK_LABEL=\"worker#1\"",
    ] {
        let run = with_file(line, &[], "run env:hash -- true");
        assert_eq!(run.code, Some(0), "{run:?}");
    }
    let health = with_file("QUORLOCK_PASSWORD_COMMAND=echo pa#ss", &[], "health");
    assert!(health.out.contains("nodes answer"), "{health:?}");
}

#[test]
fn oversized_files_are_rejected() {
    let directory = TempDir::new().expect("a directory");
    let large = directory.path().join("large");
    std::fs::write(&large, vec![b'a'; 4 * 1024 * 1024 + 1]).expect("written");
    for flag in ["nodes", "user", "password", "tls-ca", "tls-cert", "tls-key"] {
        for path in ["/dev/zero".as_ref(), large.as_path()] {
            let flag = format!("--{flag}-file");
            let mut command = bare();
            command.env("QUORLOCK_NODES", nodes());
            let health = ran(command
                .args(["health", &flag])
                .arg(path)
                .output()
                .expect("it starts"));
            assert_eq!(health.code, Some(2), "{flag}: {health:?}");
            assert!(
                health.err.contains(&flag) && health.err.contains("larger than"),
                "{health:?}"
            );
        }
    }
}

#[test]
fn a_password_can_come_from_a_pipe_but_not_from_endless_output() {
    let options = ServerOptions::new(ServerKind::Valkey).password("right-one");
    let server = options.start().expect("starts");
    let health = |option: &str| {
        let script = format!("echo right-one | \"$0\" health --nodes \"$1\" {option}");
        let mut shell = std::process::Command::new("sh");
        shell
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_quorlock"), &server.url()]);
        ran(shell.output().expect("it starts"))
    };
    let piped = health("--password-file /dev/stdin --wait 30s");
    assert_eq!(piped.code, Some(0), "{piped:?}");
    let endless = health("--password-command 'cat /dev/zero' --connect-timeout 5s");
    assert_eq!(endless.code, Some(69), "{endless:?}");
    assert!(endless.err.contains("longer than 64 KiB"), "{endless:?}");
}
