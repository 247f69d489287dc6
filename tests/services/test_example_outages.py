"""Runs the examples of long-running processes through outages of the lock server."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
import time
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from processes import ROOT, TIMEOUT
from task_pages import PageApplication, files_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from servers import Server

EXAMPLES = ROOT / "examples"
#: Twice the TTL of the programs, so that each outage ends every lease.
OUTAGE_SECONDS = 2
MANY_STEPS = {"STEPS = 3": "STEPS = 100000"}


def edited(code: str, changes: dict[str, str]) -> str:
    for old, new in changes.items():
        assert old in code, f"the example does not contain {old!r}"
        code = code.replace(old, new)
    return code


def example(path: str, changes: dict[str, str]) -> str:
    """Returns an example with `changes`, and with lock names that no other example uses."""
    return edited((EXAMPLES / path).read_text(), {**changes, "example:": f"{path}:"})


def loops(port: int) -> dict[str, str]:
    """Returns the code of programs that run indefinitely with a TTL of 1 s, by file name."""
    page = files_of("run-on-one-replica.md", "python") | files_of("run-on-one-replica.md", "js")
    comments = (ROOT / "bindings-node/ts/election.ts").read_text()
    python, node = {"(nodes())": "(nodes(), ttl=1)"}, {"(nodes)": "(nodes, { ttlMs: 1000 })"}
    # A schedule gets one replica that is almost always in a run, so that the outage interrupts a run.
    python_timer = {"range(3)": "range(9999)", "(1, 2, 3)": "[1]", "guard.check()": "time.sleep(0.5)"}
    node_timer = {
        "[0, 100, 200]": "[...Array(9999).keys()]",
        "[1, 2, 3]": "[1]",
        "runs++": "return setTimeout(500)",
    }
    return {
        "leader.py": edited(page["leader.py"], {'6379"': f'{port}", ttl=1, key_prefix="python:"'}),
        "leader.mjs": edited(page["leader.mjs"], {"6379'": f"{port}', {{ ttlMs: 1000 }}"}),
        "comment.mjs": "import { Client } from 'quorlock'\n"
        "import { setTimeout } from 'node:timers/promises'\n"
        "const client = new Client(process.env.QUORLOCK_NODES, { ttlMs: 1000 })\n"
        "const schedule = (token) => setTimeout(100, console.log('fencing token', token))\n"
        + comments.split("```")[1].removeprefix("ts").replace("\n *", "\n"),
        "11-leader.py": example("python/11-leader.py", python | MANY_STEPS),
        "11-leader.mjs": example("node/11-leader.mjs", node | MANY_STEPS),
        "11-leader.c": example("c/11-leader.c", MANY_STEPS),
        "13-schedule.py": example("python/13-schedule.py", python | python_timer),
        "13-schedule.mjs": example("node/13-schedule.mjs", node | node_timer),
    }


@pytest.fixture
def app(tmp_path: Path, server: Server) -> Iterator[PageApplication]:
    shutil.copy(EXAMPLES / "python/nodes.py", tmp_path)
    shutil.copy(EXAMPLES / "node/nodes.mjs", tmp_path)
    durations = {"= label;": "= label; options.ttl_ms = 1000; options.wait_ms = 100;"}
    (tmp_path / "example.h").write_text(edited((EXAMPLES / "c/example.h").read_text(), durations))
    (tmp_path / "node_modules").symlink_to(ROOT / "node_modules")
    with contextlib.closing(PageApplication("js", tmp_path)) as application:
        application.environment["QUORLOCK_NODES"] = server.url
        yield application


def start(app: PageApplication, name: str, code: str) -> subprocess.Popen[bytes]:
    """Starts a program, and writes its output to `<name>.log`."""
    (app.directory / name).write_text(code)
    command = [sys.executable, "-u", name] if name.endswith(".py") else ["node", name]
    if name.endswith(".c"):
        library, command = ROOT / "target/c/lib", [f"./{name}.out"]
        flags = [f"-I{ROOT}/bindings-c/include", f"-L{library}", f"-Wl,-rpath,{library}", "-pthread"]
        subprocess.run(
            ["cc", name, "-o", *command, *flags, "-lquorlock"], cwd=app.directory, check=True
        )
    with (app.directory / f"{name}.log").open("wb") as app.output:
        return app.start(command)


def test_loops_continue_after_a_stall_and_after_a_restart(app: PageApplication, server: Server) -> None:
    processes = {name: start(app, name, code) for name, code in loops(server.port).items()}

    def steps(name: str) -> int:
        output = (app.directory / f"{name}.log").read_text()
        assert processes[name].poll() is None, f"{name} has exited:\n{output}"
        return sum(map(output.count, ("fencing token", "writes the report", "runs firing")))

    def wait_for_more_than(counts: dict[str, int]) -> None:
        for name in counts:
            wait_until(f"{name} works", lambda name=name: steps(name) > counts[name], TIMEOUT)

    wait_for_more_than(dict.fromkeys(processes, 0))
    for fail, recover in ((server.pause, server.resume), (server.kill, server.start)):
        fail()
        time.sleep(OUTAGE_SECONDS)
        before = {name: steps(name) for name in processes}
        recover()
        wait_for_more_than(before)


def test_event_loop_finishes_every_request_in_an_outage(app: PageApplication, server: Server) -> None:
    server.kill()
    assert start(app, "loop.c", example("c/12-event-loop.c", {})).wait(TIMEOUT) == 0
    assert (app.directory / "loop.c.log").read_text().endswith("balances: 0 0 0\n")
