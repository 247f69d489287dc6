"""Follows quick-start.md in each language, first on one server and then on three servers.

The pages' commands start the servers, with free ports in place of the documented ports. The tests use
the packages that are built in this repository instead of running the installation commands, which
`make test-git` covers.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import select
import shlex
import subprocess
import sys
import termios
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import redis
from pages import ROOT, section_code
from polling import wait_until
from process_groups import process_group
from servers import binary, free_port, is_listening

if TYPE_CHECKING:
    from collections.abc import Iterator

COMMAND = ROOT / "target/debug/quorlock"
SERVERS_PAGE = "docs/operations/servers.md"
PAGE = "docs/quick-start.md"
#: The tabs of `PAGE`. The other tabs are on `OTHER_PAGE`, which has the steps 3 and 4 without numbers.
MAIN_TABS = ("Python", "Node.js")
OTHER_PAGE = "examples/quick-start/README.md"
OTHER_HEADINGS = {"3.": "Write the program", "4.": "Run two processes"}
#: The file in which the reader saves the program of each tab.
PROGRAMS = {
    "Python": "worker.py",
    "Node.js": "worker.mjs",
    "NestJS": "main.ts",
    "C": "worker.c",
    "Rust": "src/main.rs",
    "Shell": "work.sh",
}
READMES = [
    f"{path}/README.md" for path in (".", "core", "core/cli", "bindings-node", "bindings-python")
]
ONE_SERVER = ("6379",)
THREE_SERVERS = ("7001", "7002", "7003")
TIMEOUT = 60
TOKEN = re.compile(r"(?<=fencing token )\d+")


def page_of(tab: str) -> str:
    return PAGE if tab in MAIN_TABS else OTHER_PAGE


def tab_code(tab: str, heading: str) -> list[str]:
    """Returns the blocks of a step, from the page that has the tab."""
    if tab not in MAIN_TABS:
        heading = OTHER_HEADINGS.get(heading, heading)
    return section_code(page_of(tab), heading, tab)


def write_script(path: Path, body: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


def link(path: Path, target: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


class Workspace:
    """The reader's directory, with every package installed and a free port for each server."""

    def __init__(self, directory: Path, documented_ports: tuple[str, ...]) -> None:
        self.directory = directory
        self.documented_ports = documented_ports
        self.ports = [free_port() for _ in documented_ports]
        self.env = {key: value for key, value in os.environ.items() if not key.startswith("QUORLOCK_")}
        self.env |= {"HOME": str(directory), "PATH": f"{directory}/bin:{os.environ['PATH']}"}
        node = subprocess.check_output(["node", "--print", "process.execPath"], text=True).strip()
        link(directory / "bin/valkey-server", Path(binary()))
        link(directory / "bin/quorlock", COMMAND)
        link(directory / "bin/node", Path(node))
        link(directory / "node_modules", ROOT / "node_modules")
        link(directory / ".local/include", ROOT / "bindings-c/include")
        for name in ("libquorlock.so", "libquorlock.so.2"):
            link(directory / ".local/lib" / name, ROOT / "target/c/libquorlock.so")
        write_script(directory / ".venv/bin/python", f'exec {shlex.quote(sys.executable)} "$@"')
        # Unlike npx, this script never downloads a missing tool.
        write_script(directory / "bin/npx", 'tool=$1; shift; exec "node_modules/.bin/$tool" "$@"')
        # The workspace's build has compiled the Rust program already.
        program = shlex.quote(str(ROOT / "target/debug/quick-start"))
        write_script(directory / "bin/cargo", f'[ "$1" = run ] && exec {program}')

    def localize(self, code: str) -> str:
        """Replaces the documented ports with this workspace's ports. Fails on any other server."""
        ports = dict(zip(self.documented_ports, map(str, self.ports), strict=True))
        code = re.sub(r"redis://localhost(?![\w.:-])", "redis://localhost:6379", code)
        code = re.sub(r"\b(6379|700[123])\b", lambda match: ports[match[0]], code)
        allowed = {f"{host}:{port}" for host in ("localhost", "127.0.0.1") for port in self.ports}
        assert set(re.findall(r"://([\w.:@-]*)", code)) <= allowed, f"not a test server: {code}"
        return code

    def step(self, tab: str, heading: str) -> list[str]:
        """Returns the blocks of a step. With three servers, applies the page's last step to them."""
        blocks = tab_code(tab, heading)
        if self.documented_ports == ONE_SERVER:
            return blocks
        (line,) = tab_code(tab, "Use three servers")
        return [re.sub(r".*redis://localhost.*\n", line, block) for block in blocks]

    def run(self, code: str) -> None:
        command = ["bash", "-ec", self.localize(code)]
        subprocess.run(command, cwd=self.directory, env=self.env, check=True, timeout=TIMEOUT)

    def quorlock(self, subcommand: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        nodes = ",".join(f"redis://127.0.0.1:{port}" for port in self.ports)
        command = [str(COMMAND), subcommand, "--nodes", nodes, "--connect-timeout=5s", *arguments]
        return subprocess.run(command, env=self.env, capture_output=True, text=True, timeout=TIMEOUT)

    def inspect(self) -> Any:
        return json.loads(self.quorlock("inspect", "lock:invoice:42", "--json").stdout)

    def prepare(self, tab: str) -> None:
        """Saves the tab's program and compiles it if the tab has a command for that."""
        program, *build = self.step(tab, "3.")
        assert f"`{PROGRAMS[tab]}`" in (ROOT / page_of(tab)).read_text()
        path = self.directory / PROGRAMS[tab]
        path.parent.mkdir(exist_ok=True)
        path.write_text(self.localize(program))
        for command in build:
            self.run(command)


class Terminal:
    """A shell command that runs on a pseudo-terminal."""

    def __init__(self, workspace: Workspace, code: str) -> None:
        self._output = ""
        self._screen, device = os.openpty()
        self._cleanup = contextlib.ExitStack()
        group = process_group(
            ["bash", "-ec", workspace.localize(code)],
            cwd=workspace.directory,
            env=workspace.env,
            stdin=device,
            stdout=device,
            stderr=device,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        self._process = self._cleanup.enter_context(group)
        os.close(device)

    def lines(self) -> list[str]:
        """Returns the complete, non-empty lines printed so far, without escape sequences."""
        # Reading fails with EIO after the command has exited.
        with contextlib.suppress(OSError):
            while select.select([self._screen], [], [], 0)[0] and (data := os.read(self._screen, 4096)):
                self._output += data.decode()
        text = re.sub(r"\x1b\[[0-9;]*[A-Za-z]|\r", "", self._output)
        return [line for line in text.split("\n")[:-1] if line.strip()]

    def expect(self, output: str) -> None:
        """Checks that the terminal shows exactly `output`, with any fencing token."""
        expected = TOKEN.sub("N", output).splitlines()
        wait_until(
            f"the terminal shows {expected}",
            lambda: len(self.lines()) >= len(expected) or self._process.poll() is not None,
            TIMEOUT,
        )
        assert [TOKEN.sub("N", line) for line in self.lines()] == expected

    def token(self) -> int:
        (token,) = TOKEN.findall("\n".join(self.lines()))
        return int(token)

    def press_enter(self) -> None:
        """Presses Enter and checks that the command exits successfully."""
        os.write(self._screen, b"\r")
        assert self._process.wait(TIMEOUT) == 0, self.lines()

    def close(self) -> None:
        self._cleanup.close()
        os.close(self._screen)


@contextlib.contextmanager
def started(workspace: Workspace, start: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the command that starts the workspace's servers, and waits until the servers are ready."""
    directory = workspace.directory
    command = ["bash", "-ec", workspace.localize(start) + "wait"]
    with process_group(command, cwd=directory, env=workspace.env) as shell:
        wait_until("the servers listen", lambda: all(map(is_listening, workspace.ports)), TIMEOUT)
        for port in workspace.ports:
            with redis.Redis("127.0.0.1", port) as server:
                data = Path(server.config_get("dir")["dir"] or "")
            assert data.is_relative_to(directory), f"another server listens on port {port}"
        wait_until(
            "all nodes vote", lambda: workspace.quorlock("health", "--all").returncode == 0, TIMEOUT
        )
        yield shell


@contextlib.contextmanager
def running_servers(directory: Path) -> Iterator[Workspace]:
    """Starts and stops three servers with the commands of the servers page."""
    workspace = Workspace(directory, THREE_SERVERS)
    _, start, _, stop = section_code(SERVERS_PAGE, "Three local servers")
    with started(workspace, start) as shell:
        yield workspace
        workspace.run(stop)
        shell.wait(TIMEOUT)


@pytest.fixture(scope="module")
def one_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workspace]:
    workspace = Workspace(tmp_path_factory.mktemp("one-server"), ONE_SERVER)
    _, without_docker = section_code(PAGE, "1.")
    assert "--port 6379" in without_docker, "the test cannot replace an implicit port"
    with started(workspace, without_docker):
        yield workspace


@pytest.fixture(scope="module")
def three_servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workspace]:
    with running_servers(tmp_path_factory.mktemp("three-servers")) as workspace:
        yield workspace


def compete(workspace: Workspace, first_tab: str, second_tab: str) -> None:
    """Runs steps 3 and 4 of the quick start, and checks the terminals against the page."""
    for tab in {first_tab, second_tab}:
        workspace.prepare(tab)
    first_command, *_ = workspace.step(first_tab, "4.")
    second_command, *_ = workspace.step(second_tab, "4.")
    *_, holding, waiting, acquired = section_code(PAGE, "4.")
    with contextlib.closing(Terminal(workspace, first_command)) as first:
        first.expect(holding)
        with contextlib.closing(Terminal(workspace, second_command)) as second:
            second.expect(waiting)
            wait_until(
                "the second process is queued", lambda: workspace.inspect()["waiters"] == 1, TIMEOUT
            )
            assert workspace.inspect()["state"] == "held"
            second.expect(waiting)

            first.press_enter()
            first.expect(holding)
            second.expect(waiting + acquired)
            assert second.token() > first.token()
            second.press_enter()
            second.expect(waiting + acquired)
    assert workspace.inspect()["state"] == "free"


@pytest.mark.parametrize("tab", PROGRAMS)
def test_two_processes_take_turns(one_server: Workspace, tab: str) -> None:
    compete(one_server, tab, tab)


@pytest.mark.parametrize(
    "tab",
    [
        tab if tab == "Python" else pytest.param(tab, marks=pytest.mark.long("slow variation"))
        for tab in PROGRAMS
    ],
)
def test_the_last_step_uses_three_servers(three_servers: Workspace, tab: str) -> None:
    (line,) = tab_code(tab, "Use three servers")
    assert tuple(re.findall(r"redis://127\.0\.0\.1:(\d+)", line)) == THREE_SERVERS
    compete(three_servers, tab, tab)


def test_different_languages_share_the_lock(one_server: Workspace) -> None:
    compete(one_server, "Python", "Node.js")


def test_three_servers_have_no_health_warnings(three_servers: Workspace) -> None:
    assert json.loads(three_servers.quorlock("health", "--json").stdout)["warnings"] == []


@pytest.mark.long("slow variation")
def test_locking_survives_one_stopped_server_but_not_two(tmp_path: Path) -> None:
    _, _, stop_one, _ = section_code(SERVERS_PAGE, "Three local servers")
    with running_servers(tmp_path) as workspace:
        compete(workspace, "Shell", "Shell")
        workspace.run(stop_one)
        wait_until(
            "the third server has stopped", lambda: not is_listening(workspace.ports[2]), TIMEOUT
        )
        compete(workspace, "Rust", "Rust")
        workspace.run(stop_one.replace("7003", "7002"))
        pid_file = tmp_path / workspace.localize("servers/7002/pid")
        wait_until("the second server has stopped", lambda: not pid_file.exists(), TIMEOUT)
        assert (
            workspace.quorlock("run", "lock:invoice:42", "--wait", "0", "--", "true").returncode == 69
        )


def test_the_rust_tab_shows_the_compiled_program() -> None:
    assert tab_code("Rust", "3.") == [(ROOT / "examples/rust/src/bin/quick-start.rs").read_text()]


def test_the_docker_command_uses_the_image_of_the_compose_file() -> None:
    with_docker, _ = section_code(PAGE, "1.")
    (image,) = re.findall(r"image: (.+)", (ROOT / "docs/operations/compose.yaml").read_text())
    assert with_docker == f"docker run --rm --publish 127.0.0.1:6379:6379 {image}\n"


def test_the_compose_file_matches_the_page_and_the_tested_settings() -> None:
    compose = (ROOT / "docs/operations/compose.yaml").read_text()
    assert section_code(SERVERS_PAGE, "Three local servers")[0] == compose
    (settings,) = re.findall(r"command: valkey-server (.+)", compose)
    assert f" {settings} &" in section_code(SERVERS_PAGE, "Three local servers")[1]
    assert re.findall(r'"127\.0\.0\.1:(\d+):6379"', compose) == ["7001", "7002", "7003"]


@pytest.mark.parametrize("source", [*MAIN_TABS, *READMES])
def test_the_installation_command_matches_the_installation_page(source: str) -> None:
    block, *_ = (
        section_code(PAGE, "2.", source) if source in MAIN_TABS else section_code(source, "Install")
    )
    lines = [line.split("#")[0].strip().removeprefix(".venv/bin/") for line in block.splitlines()]
    commands = {line for line in lines if "$CLONE" in line or "quorlock" in line}
    assert commands
    assert commands <= set((ROOT / "docs/install.md").read_text().splitlines())
