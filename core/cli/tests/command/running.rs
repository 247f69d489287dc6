//! Tests `quorlock run`: the command's environment, streams and exit code, and `--once`.

use quorlock_test_support::{Server, ServerKind, eventually};

use crate::rig::{
    INTERRUPTED, LONG, Ran, Running, bare, is_locked, nodes, quorlock, ran, run, servers, steal,
    wait_for_waiters,
};

#[test]
fn the_command_receives_its_resource_and_an_increasing_token() {
    let seen = |value: &str| {
        let script = format!("echo \"{value}\"");
        run(&["run", "running:env", "--", "sh", "-c", &script])
    };
    let first = seen("$QUORLOCK_FENCING_TOKEN $QUORLOCK_RESOURCE");
    assert_eq!(first.code, Some(0), "{first:?}");
    let (token, resource) = first.out.trim().split_once(' ').expect("two words");
    assert_eq!(resource, "running:env");
    let second = seen("$QUORLOCK_FENCING_TOKEN");
    let number = |text: &str| text.trim().parse::<u64>().expect("a number");
    assert!(number(&second.out) > number(token), "{second:?} {token}");
}

#[test]
fn exit_codes_are_passed_on() {
    let cases: [(&[&str], i32); 7] = [
        (&["true"], 0),
        (&["false"], 1),
        (&["sh", "-c", "exit 42"], 42),
        (&["sh", "-c", "exit 255"], 255),
        (&["sh", "-c", "kill -TERM $$"], 143),
        (&["sh", "-c", "kill -KILL $$"], 137),
        (&["sh", "-c", "kill -USR1 $$"], 138),
    ];
    for (command, code) in cases {
        let args = [&["run", "running:codes", "--"], command].concat();
        let ran = run(&args);
        assert_eq!((ran.code, &ran.err[..]), (Some(code), ""), "{command:?}");
        assert!(!is_locked("running:codes"));
    }
}

#[test]
fn an_unexecutable_command_exits_like_a_shell_and_releases_the_lock() {
    let missing = run(&["run", "running:missing", "--", "no-such-command-here"]);
    assert_eq!(missing.code, Some(127), "{missing:?}");
    assert!(missing.err.contains("no-such-command-here"), "{missing:?}");
    let folder = run(&["run", "running:missing", "--", "/"]);
    assert_eq!(folder.code, Some(126), "{folder:?}");
    assert!(folder.err.contains("/: "), "{folder:?}");
    eventually(LONG, "the lock is released", || {
        !is_locked("running:missing")
    });
}

#[test]
fn arguments_and_streams_reach_the_command_unchanged() {
    use std::io::Write;
    let mut command = quorlock();
    command.args(["run", "running:streams", "--", "sh", "-c"]);
    command.args(["cat; printf '<%s>' \"$@\" >&2", "sh", "--ttl", "a b", "--"]);
    command.stdin(std::process::Stdio::piped());
    command.stdout(std::process::Stdio::piped());
    command.stderr(std::process::Stdio::piped());
    let mut child = command.spawn().expect("the process starts");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(b"through\n").expect("the input is written");
    drop(stdin);
    let Ran { code, out, err } = ran(child.wait_with_output().expect("the process exits"));
    assert_eq!(
        (code, &out[..], &err[..]),
        (Some(0), "through\n", "<--ttl><a b><-->")
    );
}

#[test]
fn a_variable_that_is_empty_counts_as_not_set() {
    let mut command = bare();
    command.env("QUORLOCK_NODES", nodes());
    for name in [
        "TICKET",
        "TTL",
        "WAIT",
        "HOLD_MAX",
        "NODE_TIMEOUT",
        "CA_FILE",
        "CERT_FILE",
        "CERT_KEY_FILE",
        "USER_FILE",
        "PASSWORD_FILE",
        "PASSWORD_COMMAND",
    ] {
        command.env(format!("QUORLOCK_{name}"), "");
    }
    command.args(["run", "running:empty", "--", "true"]);
    let ran = ran(command.output().expect("the process starts"));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[test]
fn options_come_from_the_environment_too() {
    let mut command = bare();
    command.env("QUORLOCK_NODES", nodes().replace(',', " , "));
    command.env("QUORLOCK_KEY_PREFIX", "team:");
    command.env("QUORLOCK_TTL", "7s");
    command.env("QUORLOCK_NODE_TIMEOUT", "5s");
    command.args(["run", "running:prefix", "--"]);
    command.args([
        env!("CARGO_BIN_EXE_quorlock"),
        "inspect",
        "running:prefix",
        "--json",
    ]);
    let ran = ran(command.output().expect("the process starts"));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let left = ran
        .out
        .lines()
        .find_map(|line| line.trim().strip_prefix("\"remaining_ms\": "));
    let left: u64 = left
        .and_then(|left| left.trim_end_matches(',').parse().ok())
        .expect("held");
    assert!((1..=7_000).contains(&left), "{ran:?}");
    assert!(!is_locked("running:prefix"));
}

/// `docker run --env-file` keeps the quotation marks of a file that was written for a shell.
#[test]
fn variables_that_kept_their_quotation_marks_are_understood() {
    let server = Server::start(ServerKind::Valkey);
    let mut command = bare();
    command.env("QUORLOCK_NODES", format!("\"{}\"", server.url()));
    command.env("QUORLOCK_TTL", "'7s'");
    command.env("QUORLOCK_NODE_TIMEOUT", "\"5s\"\r");
    command.args(["run", "running:quoted", "--", "true"]);
    let good = ran(command.output().expect("the process starts"));
    assert_eq!((good.code, &good.err[..]), (Some(0), ""), "{good:?}");
    // Other clients may have the same quotation marks in their keys.
    command.env("QUORLOCK_KEY_PREFIX", "\"team:\"");
    let odd = ran(command.output().expect("the process starts"));
    assert_eq!(odd.code, Some(0), "{odd:?}");
    assert!(odd.err.contains("warning: --key-prefix"), "{odd:?}");
    command.env("QUORLOCK_KEY_PREFIX", "team: # a comment");
    let odd = ran(command.output().expect("the process starts"));
    assert_eq!(odd.err.matches("contains whitespace").count(), 1, "{odd:?}");
}

#[test]
fn a_run_once_job_is_skipped_until_its_retention_ends() {
    let once = |span: &str, command: &str| {
        run(&[
            "run",
            "running:once",
            "--once",
            span,
            "--",
            "sh",
            "-c",
            command,
        ])
    };
    let failed = once("1h", "echo tried; exit 3");
    assert_eq!((failed.code, &failed.out[..]), (Some(3), "tried\n"));
    let done = once("1h", "echo done");
    assert_eq!((done.code, &done.out[..]), (Some(0), "done\n"), "{done:?}");
    let skipped = once("1h", "echo again");
    assert_eq!(
        (skipped.code, &skipped.out[..]),
        (Some(0), ""),
        "{skipped:?}"
    );
    eventually(LONG, "it is to be done again", || {
        // Simulate the expiry of the completion record.
        steal("quorlock:{running:once}:spent:once");
        once("1h", "echo again").out == "again\n"
    });
    let wrong = once("0s", "true");
    assert_eq!(wrong.code, Some(2), "{wrong:?}");
    assert!(wrong.err.contains("--once"), "{wrong:?}");
}

/// Otherwise a nightly job that took longer than usual would skip the next night.
#[test]
fn retention_is_measured_from_the_start_of_the_job() {
    let once = ["run", "running:due", "--once", "1h", "--", "sleep", "1.2"];
    assert_eq!(run(&once).code, Some(0));
    let mark = "quorlock:{running:due}:spent:once";
    let marks = servers()
        .iter()
        .map(|server| server.command(&["PTTL", mark]));
    let left_ms = marks.filter_map(|left| left.int()).max();
    assert!(
        matches!(left_ms, Some(3_500_000..=3_598_800)),
        "{left_ms:?}"
    );
}

/// Many programs exit with 0 after SIGTERM, although their work is incomplete.
#[test]
fn a_job_that_was_interrupted_is_not_done() {
    let once = |script: &str, more: &[&str]| {
        let job = ["run", "running:broken", "--once", "1h"];
        Running::start(&[&job[..], more, &["--", "sh", "-c", script]].concat())
    };
    for (name, code, is_told) in [
        ("TERM", 143, true),
        ("INT", 130, true),
        ("HUP", 129, true),
        ("QUIT", 131, false),
    ] {
        let script = format!("trap 'exit 0' {name}; echo in; while :; do sleep 0.05; done");
        let broken = once(&script, if is_told { &[] } else { &["--quiet"] });
        assert_eq!(broken.line(), "in", "the one before has not done it");
        broken.signal(name);
        let ran = broken.end();
        assert_eq!(ran.code, Some(code), "{name}: {ran:?}");
        let says =
            format!("exited with code 0 after SIG{name}. The job does not count as completed");
        assert_eq!(ran.err.contains(&says), is_told, "{ran:?}");
        assert_eq!(ran.err.contains("quorlock:"), is_told, "{ran:?}");
    }
    // Control signals do not interrupt the work, so the job still counts as completed.
    let steered = once(
        "trap 'exit 0' USR1; echo in; while :; do sleep 0.05; done",
        &[],
    );
    assert_eq!(steered.line(), "in");
    steered.signal("USR1");
    assert_eq!(steered.end().code, Some(0));
    let skipped = once("echo in", &[]).end();
    assert_eq!(
        (skipped.code, &skipped.out[..]),
        (Some(0), ""),
        "{skipped:?}"
    );
}

#[test]
fn other_exit_codes_are_not_replaced() {
    for (flags, script, code) in [
        (&[][..], INTERRUPTED, 0),
        (&[], "exit 77", 77),
        (&["--once=1h"], "exit 77", 77),
    ] {
        let command = ["--", "sh", "-c", script];
        let ran = run(&[&["run", "running:own-code"], flags, &command].concat());
        assert_eq!(ran.code, Some(code), "{flags:?} {script}: {ran:?}");
    }
}

#[test]
fn a_job_whose_record_fails_reports_that_its_command_succeeded() {
    let server = Server::start(ServerKind::Valkey);
    let nodes = format!("--nodes={}", server.url());
    let script = "echo in; read line; true";
    let mut job =
        Running::start_with_input(&["run", "a", "--once=1h", &nodes, "--", "sh", "-c", script]);
    assert_eq!(job.line(), "in");
    server.kill();
    job.close_input();
    let ran = job.end();
    assert_eq!(ran.code, Some(69), "{ran:?}");
    let notice = "exited with code 0, but its run may not be recorded, so the job can run again";
    assert!(ran.err.contains(notice), "{ran:?}");
}

/// Flushes the server while the command runs, before the first renewal. `job` receives the `--nodes` flag.
fn assert_recorded_after_a_flush(job: impl FnOnce(&str) -> String, repeat_code: i32) {
    let server = Server::start(ServerKind::Valkey);
    let nodes = format!("--nodes={}", server.url());
    let job = job(&nodes);
    let mut args = vec!["run", "--ttl=2m", &nodes];
    args.extend(job.split_whitespace());
    args.extend(["--", "sh", "-c", "echo in; read line; true"]);
    let mut first = Running::start_with_input(&args);
    assert_eq!(first.line(), "in");
    server.expect_ok(&["FLUSHDB"]);
    first.close_input();
    let ran = first.end();
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.err.contains("The run is recorded"), "{ran:?}");
    let again = run(&args);
    assert_eq!((again.code, &again.out[..]), (Some(repeat_code), ""));
}

#[test]
fn a_run_once_job_succeeds_if_only_its_release_finds_the_key_gone() {
    assert_recorded_after_a_flush(|_| "a --once=1h".to_owned(), 0);
}

#[test]
fn a_job_with_a_ticket_succeeds_if_only_its_release_finds_the_key_gone() {
    let job = |nodes: &str| format!("--ticket={}", run(&["ticket", "a", nodes]).out);
    assert_recorded_after_a_flush(job, 77);
}

#[test]
fn a_waiter_takes_over_an_unfinished_run_once_job() {
    let once = ["run", "running:works", "--once", "1h", "--", "sh", "-c"];
    let dies = Running::start(&[&once[..], &["echo in; sleep 1000"]].concat());
    assert_eq!(dies.line(), "in");
    let next = Running::start(&[&once[..], &["echo mine; sleep 0.2"]].concat());
    let third = Running::start(&[&once[..], &["echo mine; sleep 0.2"]].concat());
    wait_for_waiters("running:works", 2);
    dies.crash("running:works");
    let ends = [next.end(), third.end()];
    assert!(
        ends.iter()
            .all(|ran| ran.code == Some(0) && ran.err.is_empty()),
        "{ends:?}"
    );
    let outs: Vec<&str> = ends.iter().map(|ran| &ran.out[..]).collect();
    assert!(
        outs == ["mine\n", ""] || outs == ["", "mine\n"],
        "one of them: {outs:?}"
    );
    // An explicit `--wait` limits the wait.
    let busy = Running::start(&[
        "run",
        "running:patience",
        "--once",
        "1h",
        "--",
        "sh",
        "-c",
        "echo in; sleep 1000",
    ]);
    assert_eq!(busy.line(), "in");
    let brief = run(&[
        "run",
        "running:patience",
        "--once",
        "1h",
        "--wait",
        "100ms",
        "--",
        "true",
    ]);
    assert_eq!(brief.code, Some(75), "{brief:?}");
}
