"""Writes the example of a page in docs/tasks to a directory, and runs its programs."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import sys
from typing import IO, TYPE_CHECKING

from databases import schema
from pages import blocks
from process_groups import process_group
from processes import HERE, ROOT

if TYPE_CHECKING:
    import subprocess
    from pathlib import Path

    from databases import Database

PACKAGES = {
    **{name: ROOT / "node_modules" / name for name in ("bullmq", "express", "node-cron")},
    "pg": HERE / "node/node_modules/pg",
    "quorlock": ROOT / "bindings-node",
}
SUFFIXES = {"python": ".py", "js": ".mjs"}
_IMPORTS = {"python": "import {} as faults\n", "js": "import * as faults from './{}.mjs'\n"}


def files_of(page: str, language: str) -> dict[str, str]:
    """Returns the code of a page's blocks, by the file name in the first line of each block."""
    return {block.code.split()[1]: block.code for block in blocks(f"docs/tasks/{page}", language)}


class PageApplication:
    """The files of one page in one language, and their processes."""

    def __init__(self, language: str, directory: Path) -> None:
        self.language, self.directory = language, directory
        self.environment = dict(os.environ)
        self.packages = dict(PACKAGES)
        #: The number of child processes of a Celery worker.
        self.concurrency = 4
        #: The file that receives the programs' output. Default: this process's output.
        self.output: IO[bytes] | None = None
        self.processes: list[subprocess.Popen[bytes]] = []
        self._groups = contextlib.ExitStack()
        self.services: list[tuple[list[str], subprocess.Popen[bytes]]] = []

    def install(self, files: dict[str, str], replacements: dict[str, str], faults: Path) -> None:
        """Writes `files` with `replacements`. Each imports `faults`, a path without a suffix."""
        for name, code in files.items():
            for old, new in replacements.items():
                code = code.replace(old, new)
            (self.directory / name).write_text(_IMPORTS[self.language].format(faults.name) + code)
        shutil.copy(faults.with_suffix(SUFFIXES[self.language]), self.directory)
        (self.directory / "events").touch()
        (self.directory / "node_modules").mkdir()
        for name, package in self.packages.items():
            (self.directory / "node_modules" / name).symlink_to(package)

    def create_tables(self, page: str, postgresql: Database, name: str | None = None) -> Database:
        """Creates a database with the page's first SQL block, which must match `quorlock schema`."""
        tables, *_ = blocks(f"docs/tasks/{page}", "sql")
        for statement in schema("postgresql"):
            assert statement.strip() in tables.code.replace("IF NOT EXISTS ", "")
        name = name or f"{page.removesuffix('.md')}_{self.language}"
        database = postgresql.create(name.replace("-", "_"))
        database.query("DROP TABLE quorlock_fences, quorlock_done")
        database.query(tables.code)
        self.environment["DATABASE_URL"] = database.url
        return database

    def command(self, name: str) -> list[str]:
        """Returns the command that starts one of the page's programs, such as `worker`."""
        if self.language == "js":
            return ["node", f"{name}.mjs"]
        if name == "worker":
            options = [f"-c{self.concurrency}", "--without-mingle"]
            return [sys.executable, "-m", "celery", "-A", "tasks", "worker", *options]
        return [sys.executable, f"{name}.py"]

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        """Starts a program, which `close` kills."""
        group = process_group(
            command, cwd=self.directory, env=self.environment, stdout=self.output, stderr=self.output
        )
        process = self._groups.enter_context(group)
        self.processes.append(process)
        return process

    def serve(self, *names: str) -> None:
        """Starts programs that `restart_killed` restarts. Celery replaces its own children."""
        self.services += [(command, self.start(command)) for command in map(self.command, names)]

    def restart_killed(self) -> None:
        """Restarts each killed service. Fails if a service has exited for another reason."""
        for index, (command, process) in enumerate(self.services):
            if process.poll() is not None:
                assert process.returncode == -signal.SIGKILL, f"{command} has failed"
                self.services[index] = (command, self.start(command))

    def close(self) -> None:
        """Kills all programs and their children."""
        self._groups.close()
        self.processes.clear()
