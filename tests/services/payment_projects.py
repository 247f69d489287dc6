"""Runs a copy of a project in examples/charge-once."""

from __future__ import annotations

import shutil
import subprocess
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING

from processes import HERE, ROOT
from task_pages import PageApplication

if TYPE_CHECKING:
    from pathlib import Path

    from databases import Database

EXAMPLE = ROOT / "examples/charge-once"
MIGRATIONS = EXAMPLE / "migrations"
FROZEN_FUNCTIONS = MIGRATIONS / "payment-functions-1.5.0.sql"
LANGUAGES = {"celery": "python", "bullmq": "js", "nestjs": "js"}
#: The commands of each project's README.
COMMANDS = {
    "celery": {
        "scheduler": "python scheduler.py",
        "worker": "celery -A tasks worker",
        "webhook": "gunicorn --preload webhook:app",
        "beat": "celery -A beat beat",
        "beat worker": "celery -A beat worker",
        "test": "pytest",
    },
    "bullmq": {
        "scheduler": "node --max-old-space-size=100 --max-semi-space-size=4 scheduler.mjs",
        "worker": "node worker.mjs",
        "webhook": "node webhook.mjs",
        "test": "npm test",
    },
    "nestjs": {
        "scheduler": "node --max-old-space-size=100 --max-semi-space-size=4 dist/scheduler.js",
        "worker": "node dist/handler.js",
        "webhook": "node dist/handler.js",
        "test": "npm test",
    },
}
SECRET = "whsec_test"
_SOURCES = {"celery": "*.py", "bullmq": "*.mjs", "nestjs": "dist/*.js"}


@dataclass(frozen=True)
class Installation:
    """A project with its dependencies."""

    name: str
    directory: Path
    python: str = sys.executable

    @classmethod
    def in_clone(cls, name: str) -> Installation:
        """Returns the project as `make build-charge-once` has prepared it."""
        return cls(name, EXAMPLE / name if name == "celery" else ROOT / "target/charge-once" / name)

    @classmethod
    def from_packages(cls, name: str, packages: Path, directory: Path) -> Installation:
        """Copies the project to `directory`, and installs its dependency file and built packages."""

        def run(*command: object) -> None:
            subprocess.run(list(map(str, command)), cwd=directory, check=True)

        ignored = shutil.ignore_patterns("node_modules", "dist", ".*", "__pycache__")
        shutil.copytree(EXAMPLE / name, directory, ignore=ignored)
        if name == "celery":
            python = directory / ".venv/bin/python3"
            run(sys.executable, "-m", "venv", ".venv")
            wheels = packages.glob("quorlock-*.whl")
            run(python, "-m", "pip", "install", "--quiet", "-r", "requirements.txt", *wheels)
            return cls(name, directory, str(python))
        run("npm", "install", "--include=dev", "--loglevel=error", *packages.glob("quorlock-*.tgz"))
        run("node_modules/.bin/tsc")
        return cls(name, directory)

    def files(self) -> dict[str, str]:
        """Returns the code of the programs, without the unit tests, by relative path."""
        paths = (path for path in self.directory.glob(_SOURCES[self.name]) if "test" not in path.name)
        return {str(path.relative_to(self.directory)): path.read_text() for path in paths}

    def command(self, role: str) -> list[str]:
        """Returns a command of the README, with this installation's Python."""
        program, *arguments = COMMANDS[self.name][role].split()
        if self.name != "celery":
            return [program, *arguments]
        return [self.python, *([] if program == "python" else ["-m", program]), *arguments]


class Project(PageApplication):
    """A copy of a project's programs, and their processes."""

    def __init__(self, installation: Installation, directory: Path) -> None:
        super().__init__(LANGUAGES[installation.name], directory)
        self.name, self.installation = installation.name, installation
        self.packages = {path.name: path for path in installation.directory.glob("node_modules/*")}
        # A developer's own settings must not send a test's requests to Stripe.
        for name in ("STRIPE_API_KEY", "BROKER_URL", "LISTEN_ADDRESS"):
            self.environment.pop(name, None)
        self.environment |= {"STRIPE_WEBHOOK_SECRET": SECRET, "PORT": "0", "no_proxy": "127.0.0.1"}
        # Stripe's libraries and gunicorn write files there.
        self.environment |= dict.fromkeys(("XDG_CONFIG_HOME", "XDG_RUNTIME_DIR"), str(directory))

    def write(
        self,
        changes: dict[str, str],
        extra: dict[str, str] | None = None,
        faults: Path = HERE / "task_faults",
    ) -> None:
        """Writes the programs and the `extra` files. They must contain each key of `changes`."""
        files = self.installation.files() | (extra or {})
        for old in changes:
            assert any(old in code for code in files.values()), f"{self.name} does not contain {old!r}"
        if self.name == "nestjs":
            (self.directory / "dist").mkdir()
            (self.directory / "package.json").write_text('{"type": "module"}')
            shutil.copy(faults.with_suffix(".mjs"), self.directory / "dist")
        self.install(files, changes, faults)

    def create_payments(self, postgresql: Database, count: int) -> Database:
        """Creates a database from schema.sql, with `count` payments that are numbered from 1."""
        database = create_database(postgresql, self.directory.name)
        add_payments(database, 1, count)
        self.environment["DATABASE_URL"] = database.url
        return database

    def command(self, name: str) -> list[str]:
        """Returns the README's command for a role, or the command that starts the file `name`."""
        if name not in COMMANDS[self.name]:
            return super().command(name)
        is_celery_worker = self.name == "celery" and name.endswith("worker")
        options = [f"-c{self.concurrency}", "--without-mingle"] if is_celery_worker else []
        return [*self.installation.command(name), *options]


def create_database(postgresql: Database, name: str) -> Database:
    """Creates a database that has only the content of schema.sql."""
    database = postgresql.create(name.lower().replace("-", "_"))
    database.query("DROP TABLE quorlock_fences, quorlock_done")
    database.query((EXAMPLE / "schema.sql").read_text())
    return database


def add_payments(database: Database, first: int, last: int, method: str = "'pm_card_visa'") -> None:
    """Adds unpaid payments. Each has its own customer. `method` is an SQL expression."""
    database.query(
        "INSERT INTO payments (id, amount, customer, payment_method) "
        f"SELECT id, 1000 + abs(id) % 90, 'cus_' || id, {method} "
        f"FROM generate_series({first}, {last}) AS id"
    )
    database.query("ANALYZE payments")
