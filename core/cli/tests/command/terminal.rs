//! Tests `run` on a terminal: the command can read input, and Ctrl-C and Ctrl-Z reach it.

use std::process::Command;

use quorlock_test_support::{Server, ServerKind};

use crate::rig::{Ran, Running, is_locked, quorlock, ran, run, servers};

/// A script that runs a command on a new pseudo-terminal, and types each answer after its prompt appears.
const ON_A_TERMINAL: &str = r#"
import os, pty, signal, sys, time
signal.alarm(30)
argv, talk = sys.argv[1:sys.argv.index("::")], sys.argv[sys.argv.index("::") + 1:]
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(argv[0], argv)
def states(group):
    found = set()
    for one in filter(str.isdigit, os.listdir("/proc")):
        try:
            state, _, its_group, *_ = open(f"/proc/{one}/stat").read().rpartition(") ")[2].split()
        except OSError:
            continue
        if its_group == str(group):
            found.add(state)
    return found
def until_all(state, group):
    # A program that gets the key a moment before it reads stops twice, under a shell too.
    while states(group) != {state}:
        time.sleep(0.01)
def read():
    try:
        return os.read(terminal, 1000)
    except OSError:
        return b""
seen, at = b"", 0
while True:
    # If the last process writes and exits during a read, Linux can return EIO before that output.
    more = read() or read()
    if not more:
        break
    seen += more
    while talk and talk[0].encode() in seen[at:]:
        at = seen.index(talk[0].encode(), at) + len(talk[0])
        if talk[1] == "close":
            os.close(terminal)
            print("closed")
            sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        elif talk[1] == "stop and go":
            group = os.tcgetpgrp(terminal)
            until_all("S", group)
            os.write(terminal, b"\x1a")
            os.waitpid(pid, os.WUNTRACED)
            until_all("T", group)
            print("stopped")
            os.kill(pid, 18)
        else:
            os.write(terminal, talk[1].encode().decode("unicode_escape").encode())
        talk = talk[2:]
print(seen.decode())
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

fn on_a_terminal(key: &str, script: &str, talk: &[&str]) -> Ran {
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    talking(&[quorlock, "run", key, "--", "sh", "-c", script], talk)
}

fn talking(command: &[&str], talk: &[&str]) -> Ran {
    let quorlock = quorlock();
    let mut python = Command::new("python3");
    for (name, value) in quorlock.get_envs() {
        match value {
            Some(value) => python.env(name, value),
            None => python.env_remove(name),
        };
    }
    python.args(["-c", ON_A_TERMINAL]).args(command).arg("::");
    ran(python.args(talk).output().expect("python3 is installed"))
}

#[test]
fn the_command_reads_what_is_typed() {
    let script = "echo ready; read line; echo got $line; read line; echo and $line";
    let ran = on_a_terminal(
        "terminal:read",
        script,
        &["ready", "hello\\n", "got", "more\\n"],
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(
        ran.out.contains("got hello") && ran.out.contains("and more"),
        "{ran:?}"
    );
    assert!(!is_locked("terminal:read"));
}

/// Otherwise cron would send an email after every run.
#[test]
fn safety_warnings_are_printed_only_on_a_terminal() {
    let user = ["deaf", "on", ">pw", "~*", "resetchannels", "+@all"];
    for server in servers() {
        assert!(
            server
                .command(&[&["ACL", "SETUSER"], &user[..]].concat())
                .is_ok()
        );
    }
    let urls: Vec<String> = servers()
        .iter()
        .map(|one| one.url_as("deaf", "pw"))
        .collect();
    let nodes = urls.join(",");
    let command = [
        "run",
        "terminal:weak",
        "--nodes",
        &nodes,
        "--",
        "echo",
        "done",
    ];
    let seen = talking(
        &[&[env!("CARGO_BIN_EXE_quorlock")], &command[..]].concat(),
        &[],
    );
    assert_eq!(seen.out.matches("warning: ").count(), 1, "{seen:?}");
    let (command_s, ours) = seen.out.split_once("done").expect("the process ran");
    assert!(
        !command_s.contains("warning") && ours.contains("&quorlock:wake:*"),
        "{seen:?}"
    );
    let job = run(&command);
    assert_eq!((job.code, &*job.out, &*job.err), (Some(0), "done\n", ""));
}

#[test]
fn a_requested_restart_guard_that_cannot_work_is_reported_without_a_terminal() {
    let server = Server::start(ServerKind::Valkey);
    server.expect_ok(&["ACL", "SETUSER", "default", "-@scripting"]);
    let nodes = format!("--nodes={}", server.url());
    for (flag, warnings) in [("--restart-guard=on", 1), ("--restart-guard=off", 0)] {
        let job = run(&["run", "a", &nodes, flag, "--", "true"]);
        let count = job.err.matches("detects data loss").count();
        assert_eq!((job.code, count), (Some(0), warnings), "{job:?}");
    }
}

#[test]
fn a_server_that_is_unreachable_at_exit_is_reported_on_a_terminal() {
    let gone = Server::start(ServerKind::Valkey);
    gone.kill();
    let there = servers()[..2].iter().map(Server::url);
    let nodes: Vec<String> = there.chain([gone.url()]).collect();
    let command = [
        "run",
        "terminal:away",
        "--nodes",
        &nodes.join(","),
        "--",
        "sleep",
        "2",
    ]
    .map(str::to_owned);
    let ours = env!("CARGO_BIN_EXE_quorlock").to_owned();
    let all: Vec<String> = std::iter::once(ours).chain(command).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let seen = talking(&all, &[]);
    let told = format!("warning: {} is unavailable: connection refused", gone.url());
    assert!(seen.out.contains(&told), "{seen:?}");
}

#[test]
fn ctrl_c_reaches_the_command_with_either_foreground_group() {
    let waits = "trap 'echo interrupted; exit 7' INT; echo ready; while :; do sleep 0.05; done";
    let reads = "trap 'echo interrupted; exit 7' INT; echo begin; read line; echo ready; read line";
    for (script, talk) in [
        (waits, &["ready", "\\x03"][..]),
        (reads, &["begin", "a\\n", "ready", "\\x03"]),
    ] {
        let ran = on_a_terminal("terminal:interrupt", script, talk);
        assert_eq!(ran.code, Some(7), "{ran:?}");
        assert_eq!(ran.out.matches("interrupted").count(), 1, "{ran:?}");
    }
}

#[test]
fn ctrl_z_stops_quorlock_and_the_command_and_both_resume() {
    // The script uses only built-ins, because a shell cannot be stopped while it is starting a program.
    let script = "echo ready; read line; echo done";
    let ran = on_a_terminal(
        "terminal:stop",
        script,
        &["ready", "stop and go", "^Z", "a\\n"],
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(
        ran.out.contains("stopped") && ran.out.contains("done"),
        "{ran:?}"
    );
}

/// A program that behaves like `top` or an editor. It changes the terminal's mode. On a stop signal, it restores the
/// mode and then stops itself.
const FULL_SCREEN: &str = r#"
import os, signal, sys, termios
def stop(*_):
    os.kill(os.getpid(), signal.SIGSTOP)
    print("goes on", flush=True)
for key in (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
    signal.signal(key, stop)
mode = termios.tcgetattr(0)
while True:
    try:
        termios.tcsetattr(0, termios.TCSADRAIN, mode)
        break
    except termios.error:
        pass
print("shown", os.tcgetpgrp(0) == os.getpgrp(), flush=True)
print("read", sys.stdin.readline(), flush=True)
"#;

#[test]
fn a_full_screen_program_runs_in_the_foreground() {
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    let alone = ["terminal:top", "--", "python3", "-c", FULL_SCREEN];
    let inside = "python3 -c \"$0\"; echo after";
    let in_a_script = ["terminal:top", "--", "sh", "-c", inside, FULL_SCREEN];
    for command in [&alone[..], &in_a_script] {
        let command = [&[quorlock, "run"], command].concat();
        let talk = ["shown True", "stop and go", "goes on", "a\\n"];
        let ran = talking(&command, &talk);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(ran.out.contains("stopped"), "{ran:?}");
        assert!(ran.out.contains("read a"), "{ran:?}");
        // Programs such as `top` exit if they do not start in the foreground.
        assert_eq!(ran.out.matches("goes on").count(), 1, "{ran:?}");
        let closed = talking(&command, &["shown True", "close"]);
        assert!(closed.out.contains("closed"), "it ends: {closed:?}");
        assert!(!is_locked("terminal:top"));
    }
}

#[test]
fn a_program_in_a_pipeline_gets_the_terminal_when_it_asks_for_it() {
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    let pipeline = "\"$0\" run terminal:pipeline -- python3 -c \"$1\" | cat";
    let command = ["sh", "-c", pipeline, quorlock, FULL_SCREEN];
    let ran = talking(&command, &["shown True", "a\\n"]);
    assert!(
        ran.out.contains("goes on"),
        "the program did not start in the foreground: {ran:?}"
    );
    assert!(ran.out.contains("read a"), "{ran:?}");
}

#[test]
fn ctrl_c_also_terminates_the_calling_script() {
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    let script = "\"$0\" run terminal:script -- sh -c 'echo begin; read line; echo ready; read line'; echo next";
    let command = ["sh", "-c", script, quorlock];
    let ran = talking(&command, &["begin", "a\\n", "ready", "\\x03"]);
    assert!(ran.out.contains("ready"), "{ran:?}");
    assert!(!ran.out.contains("next"), "{ran:?}");
}

/// Unlike `sh`, Bash continues a script after any exit code, even that of an interrupted program.
#[test]
#[ignore = "long: slow"]
fn ctrl_c_also_terminates_a_calling_bash_script() {
    let holder = Running::start(&[
        "run",
        "terminal:busy",
        "--",
        "sh",
        "-c",
        "echo in; sleep 60",
    ]);
    assert_eq!(holder.line(), "in");
    for run in [
        "\"$0\" run terminal:bash -- sh -c 'echo ready; while :; do :; done'",
        "\"$0\" run terminal:bash -- sh -c 'echo ready >/dev/tty; while :; do :; done' >/dev/null",
        "(sleep 0.3; echo ready) & \"$0\" run terminal:busy -- true",
    ] {
        let interrupted = |script: &str, key: &str| {
            let command = ["bash", "-c", script, env!("CARGO_BIN_EXE_quorlock")];
            let ran = talking(&command, &["ready", key]);
            assert!(ran.out.contains("ready"), "{run}: {ran:?}");
            ran.out
        };
        let out = interrupted(&format!("{run}; echo next"), "\\x03");
        assert!(!out.contains("next"), "{run}: {out}");
        // A script that traps the signal continues and sees the exit code.
        let heeds = format!("ulimit -c 0; trap : INT QUIT; {run}; echo code $?");
        for (key, code) in [("\\x03", "code 130"), ("\\x1c", "code 131")] {
            let out = interrupted(&heeds, key);
            assert!(out.contains(code), "{run}: {out}");
        }
    }
    assert!(!is_locked("terminal:bash"));
}
