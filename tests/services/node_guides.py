"""Builds and runs the programs of the Node.js guides. The TypeScript parts are in `node/`."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import threading
import urllib.error
import urllib.request
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from pages import blocks
from polling import wait_until
from processes import HERE, ROOT, TIMEOUT

if TYPE_CHECKING:
    from pathlib import Path

SOURCES = HERE / "node"
GUIDES = ROOT / "docs/guides"
EXAMPLES = ROOT / "examples/web"
NODE = r"'redis://[^']*'"
FENCE = r" *await guard\.fence\([^\n]*\n"
ROW_LOCK = r" *lock: \{ mode: 'pessimistic_write' \},\n"


def block(page: str, language: str, text: str) -> str:
    """Returns the page's only block in `language` that contains `text`."""
    (found,) = (one.code for one in blocks(f"docs/guides/{page}", language) if text in one.code)
    return found


def build(directory: Path) -> Path:
    """Type-checks and compiles all programs. Returns the directory that has one subdirectory for each.

    A program whose name ends in `-control` has only the lock: no fence and no `FOR UPDATE`.
    """
    if not (SOURCES / "node_modules").is_dir():
        pytest.fail("Run `make test-services`, which installs the Node.js libraries.", pytrace=False)
    programs = {
        "pg": _express(),
        "pg-control": _express(FENCE),
        "typeorm-postgres": _nestjs("postgres"),
        "typeorm-postgres-control": _nestjs("postgres", FENCE, ROW_LOCK),
        "typeorm-mariadb": _nestjs("mariadb"),
        "typeorm-mariadb-control": _nestjs("mariadb", FENCE, ROW_LOCK),
        "typeorm-mariadb-plain-read": _nestjs("mariadb", ROW_LOCK),
        "libraries": _libraries(),
    }
    root = directory / "programs"
    for name, files in programs.items():
        (root / name).mkdir(parents=True)
        for file, code in files.items():
            (root / name / file).write_text(code)
    (directory / "node_modules").symlink_to(ROOT / "node_modules")
    (root / "node_modules").symlink_to(SOURCES / "node_modules")
    shutil.copytree(SOURCES / "node_modules/.prisma-client", root / "libraries/prisma")
    shutil.copy(SOURCES / "tsconfig.json", root)
    subprocess.run([ROOT / "node_modules/.bin/tsc"], cwd=root, check=True)
    return root


def _replace(code: str, pattern: str, replacement: str) -> str:
    changed, count = re.subn(pattern, lambda _: replacement, code, flags=re.DOTALL)
    assert count == 1, f"{pattern} matches {count} times in:\n{code}"
    return changed


def _without(code: str, patterns: tuple[str, ...]) -> str:
    for pattern in patterns:
        code = _replace(code, pattern, "")
    return code


def _express(*removed: str) -> dict[str, str]:
    server = (EXAMPLES / "express/server.ts").read_text()
    server = _replace(server, NODE, "process.env.NODE!, { ttlMs: Number(process.env.TTL_MS) }")
    port = "console.log('port', (server.address() as { port: number }).port)"
    server = _replace(server, r"listen\(3000\)", f"listen(0, '127.0.0.1', (): void => {port})")
    return {
        "package.json": '{ "type": "module" }',
        "server.ts": server,
        "payments.ts": _without((EXAMPLES / "express/payments.ts").read_text(), removed),
        "breakpoints.ts": (SOURCES / "breakpoints.ts").read_text(),
        "main.ts": (SOURCES / "express-main.ts").read_text(),
    }


def _nestjs(database: str, *removed: str) -> dict[str, str]:
    app = block("nestjs.md", "ts", "// app.module.ts")
    app = _replace(app, rf"\[{NODE}\]", "[process.env.NODE!], ttlMs: Number(process.env.TTL_MS)")
    app = _replace(app, r"imports: \[", "imports: [PaymentsModule,")
    service = block("nestjs.md", "ts", "class PaymentsService")
    module = (EXAMPLES / "nestjs/payments.module.ts").read_text()
    # The guide advises against joining a caller's transaction, but doing so must not lose an update.
    service = _replace(service, r"key: string\)", "key: string, manager = this.dataSource.manager)")
    service = _replace(service, r"this\.dataSource\.transaction", "manager.transaction")
    if database == "mariadb":
        service = _replace(service, "'postgresql'", "'mysql', snapshot: 'off'")
        module = _replace(module, "'postgres'", "'mariadb'")
    return {
        "package.json": '{ "type": "commonjs" }',
        "app.module.ts": f"import {{ PaymentsModule }} from './payments.module.js'\n{app}",
        "payments.module.ts": module,
        "payments.service.ts": _without(service, removed),
        "breakpoints.ts": (SOURCES / "breakpoints.ts").read_text(),
        "main.ts": (SOURCES / "nestjs-main.ts").read_text(),
    }


def _libraries() -> dict[str, str]:
    """Replaces each `documented('LIBRARY')` with the library's function from the fencing guide."""
    section = (GUIDES / "fencing.md").read_text().split("## Drivers and ORMs\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\|(.*?)\| `await guard\.fence\((.*)\)`", section, re.MULTILINE)

    def function(call: re.Match[str]) -> str:
        (found,) = (code for names, code in rows if call[1] in names.strip().split(", "))
        return str(found)

    program = re.sub(r"documented\('([\w ]+)'\)", function, (SOURCES / "libraries.ts").read_text())
    return {"package.json": '{ "type": "commonjs" }', "main.ts": program}


class WebServer:
    """One process of a guide's web server. `node/breakpoints.ts` describes the steps."""

    def __init__(self, program: Path, database_url: str, node: str, ttl_ms: int) -> None:
        environment = {**os.environ, "DATABASE_URL": database_url, "NODE": node, "TTL_MS": str(ttl_ms)}
        self.process = subprocess.Popen(
            ["node", program / "main.js"],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self._lines: list[str] = []
        self._requests = ThreadPoolExecutor(10)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def post(self, invoice: int, amount: int, key: str, action: str = "pay") -> Future[int]:
        """Sends a payment. The result is the HTTP status."""
        return self._post(f"{invoice}/{action}", amount, {"Idempotency-Key": key})

    def post_until(
        self, step: str, invoice: int, amount: int, key: str, action: str = "pay"
    ) -> Future[int]:
        """Sends a payment, and returns when the payment is suspended at `step`."""
        headers = {"Idempotency-Key": key, "Test-Name": str(invoice), "Test-Wait": step}
        status = self._post(f"{invoice}/{action}", amount, headers)
        wait_until(
            "the request reaches the step or finishes",
            lambda: f"{invoice} {step}" in self._lines or status.done(),
            TIMEOUT,
        )
        assert not status.done(), f"status {status.result()} before the step {step}"
        return status

    def resume_requests(self) -> None:
        """Resumes all suspended payments."""
        print(file=self.process.stdin, flush=True)

    def close(self) -> None:
        """Kills the process."""
        with self.process:
            self.process.kill()
            self._reader.join()
        self._requests.shutdown()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.append(line.strip())
            if "[Nest]" in line:
                print(line, end="")

    def _port(self) -> str | None:
        assert self.process.poll() is None, "the server has exited"
        return next((line.split()[1] for line in self._lines if line.startswith("port ")), None)

    def _post(self, path: str, amount: int, headers: dict[str, str]) -> Future[int]:
        wait_until("the server prints its port", self._port, TIMEOUT)
        request = urllib.request.Request(
            f"http://127.0.0.1:{self._port()}/invoices/{path}",
            json.dumps({"amount": amount}).encode(),
            {"Content-Type": "application/json", **headers},
        )
        return self._requests.submit(_status, request)


def _status(request: urllib.request.Request) -> int:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with without_proxy.open(request, timeout=TIMEOUT) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        with error:
            return error.code
