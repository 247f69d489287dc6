"""Finds the code blocks of the Markdown pages, and runs `python` blocks against servers of the test.

Each block runs as a program in a separate process. The processes are forked from `fork_server.py`,
so that large libraries are imported only once.
"""

from __future__ import annotations

import ast
import contextlib
import os
import re
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from process_groups import process_group
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[2]
#: The ports that the pages use: three lock nodes, and the server at `redis://localhost`.
PORTS = ("7001", "7002", "7003", "6379")

_GENERATED_DIRECTORIES = {"build", "dist", "node_modules", "site", "target"}
_BLOCK = re.compile(
    r"(?:<!-- test: (?P<test>\S+) -->\s*?\n)?"
    r"^(?P<indent> *)```(?P<language>\w*)[^\n]*\n(?P<code>.*?)^(?P=indent)```",
    re.DOTALL | re.MULTILINE,
)
# The engine's connections are invisible to the audit hook of `fork_server.py`, so check the source.
_ADDRESS = re.compile(
    r"\b(?:(?:redis|valkey)[\w+-]*|unix)://(?:[^\s\"'@/]*@)?(?P<server>[^\s\"',?/]*)"
    r"|\b(?:Strict)?(?:Redis|Valkey)\(\)"
)
_TAB = re.compile(r"^<summary><b>(?P<name>[^<]+)</b>.*?^</details>$", re.DOTALL | re.MULTILINE)
_LOCALHOST = re.compile(r"redis://localhost(?![\w.:-])")


@dataclass(frozen=True)
class Block:
    """A fenced block of code."""

    page: str
    line: int
    code: str
    #: The path in the `<!-- test: PATH -->` comment before the block, if there is such a comment.
    test: str | None

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


def pages() -> Iterator[str]:
    """Yields the path of every Markdown page, relative to the repository."""
    for directory, children, files in os.walk(ROOT):
        children[:] = sorted(
            name for name in children if name not in _GENERATED_DIRECTORIES and name[0] != "."
        )
        for name in sorted(files):
            if name.endswith(".md"):
                yield Path(directory, name).relative_to(ROOT).as_posix()


def blocks(page: str, language: str = "python") -> list[Block]:
    """Returns the blocks of a page that are in `language`, with `redis://localhost` spelt out."""
    text = (ROOT / page).read_text()
    return [
        Block(
            page,
            text.count("\n", 0, found.start("code")),
            _LOCALHOST.sub("redis://127.0.0.1:6379", textwrap.dedent(found["code"])),
            found["test"],
        )
        for found in _BLOCK.finditer(text)
        if found["language"] == language
    ]


def queue_recipe(name: str) -> str:
    """Returns a program of `examples/queues`, with `redis://localhost` spelt out."""
    return _LOCALHOST.sub("redis://127.0.0.1:6379", (ROOT / "examples/queues" / name).read_text())


def section_code(page: str, heading: str, tab: str | None = None) -> list[str]:
    """Returns the code of all blocks in the `##` section whose heading starts with `heading`.

    With `tab`, omits the blocks in the section's other tabs.
    """
    sections = (ROOT / page).read_text().split("\n## ")
    (section,) = [section for section in sections if section.startswith(heading)]
    if tab is not None:
        section = _TAB.sub(lambda found: found[0] if found["name"] == tab else "", section)
    return [textwrap.dedent(found["code"]) for found in _BLOCK.finditer(section)]


class Runner:
    """Runs programs after replacing the ports of the pages with the ports of its servers."""

    def __init__(self, servers: Servers, fork_server: subprocess.Popen[str]) -> None:
        self._servers = servers.servers
        self._fork_server = fork_server
        #: The ports that replace `PORTS`.
        self.ports = [str(server.port) for server in servers.servers]

    def write(self, code: str, path: Path) -> None:
        """Writes `code` to `path` with the test's ports. Fails if `code` names another server."""
        allowed = {f"127.0.0.1:{port}" for port in PORTS}
        without_comments = ast.unparse(ast.parse(code))
        for address in _ADDRESS.finditer(without_comments):
            assert address["server"] in allowed, (
                f"{address[0]} is not a test server. Use 127.0.0.1 with a port of {PORTS}"
            )
        ports = dict(zip(PORTS, self.ports, strict=True))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(re.sub(rf"\b({'|'.join(PORTS)})\b", lambda port: ports[port[0]], code))

    def run(self, code: str, directory: Path) -> str:
        """Runs `code` in `directory` on empty servers, and returns its output. It must exit with 0."""
        for server in self._servers:
            assert server.command("FLUSHALL") == b"+OK"
        return self.run_with_existing_keys(code, directory)

    def run_with_existing_keys(self, code: str, directory: Path) -> str:
        """Runs `code` like `run`, without emptying the servers."""
        program = directory / "example.py"
        self.write(code, program)
        assert self._fork_server.stdin is not None
        assert self._fork_server.stdout is not None
        print(program, file=self._fork_server.stdin, flush=True)
        status = int(self._fork_server.stdout.readline())
        output = program.with_suffix(".log").read_text()
        assert status == 0, f"exit status {status}\n{output}"
        return output


@contextlib.contextmanager
def start_runner() -> Iterator[Runner]:
    """Starts the servers and the fork server, and stops them at the end of the block."""
    with Servers(len(PORTS)) as servers:
        script = Path(__file__).with_name("fork_server.py")
        with process_group(
            [sys.executable, str(script), *(str(server.port) for server in servers.servers)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "QUORLOCK_NODES": ",".join(servers.urls[:3])},
        ) as fork_server:
            yield Runner(servers, fork_server)
