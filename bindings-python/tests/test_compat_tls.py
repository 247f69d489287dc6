"""The engine verifies certificates as the client's ``ssl_*`` settings ask: no more and no less."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import ssl
import subprocess
import threading
from typing import TYPE_CHECKING, Any

import pytest
import redis
import valkey
from quorlock import QuorumUnavailableError
from quorlock._redis_py.settings import settings_of
from quorlock.compat import _engines
from quorlock.compat.redis import Lock
from servers import Server

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("certificates")

    def openssl(command: str) -> str:
        done = subprocess.run(
            ["openssl", *command.split()], cwd=directory, capture_output=True, check=True
        )
        return done.stdout.decode().strip()

    key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout"
    for name in ("ca", "other"):
        openssl(
            f"req -x509 {key} {name}.key -out {name}.pem -subj /CN={name} -addext keyUsage=keyCertSign"
        )
    for name, host in (("right", "IP:127.0.0.1"), ("misnamed", "DNS:cache.test"), ("unnamed", None)):
        names = f"subjectAltName={host}\n" if host else ""
        (directory / "extensions").write_text(f"{names}authorityKeyIdentifier=keyid\n")
        openssl(f"req {key} {name}.key -out request -subj /CN=cache.test")
        signed = "-CA ca.pem -CAkey ca.key -CAcreateserial -extfile extensions"
        certificate = openssl(f"x509 -req -in request {signed}")
        (directory / f"{name}.pem").write_text(
            f"{certificate}\n{(directory / f'{name}.key').read_text()}"
        )
    for name, file in (
        ("hashed", f"{openssl('x509 -hash -noout -in ca.pem')}.0"),
        ("unhashed", "ca.pem"),
    ):
        (directory / name).mkdir()
        shutil.copy(directory / "ca.pem", directory / name / file)
    return directory


@pytest.fixture(scope="module")
def ports(files: Path) -> Iterator[dict[str, int]]:
    """Starts TLS proxies in front of a server, because the pinned servers are built without TLS."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
        writer.transport.abort()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection("127.0.0.1", server.port)
        try:
            await asyncio.gather(copy(reader, requests), copy(replies, writer))
        finally:
            # Stopping the proxy cancels the copies that have not yet read the end of their stream.
            requests.transport.abort()
            writer.transport.abort()

    async def serve() -> None:
        async with contextlib.AsyncExitStack() as stack:
            for name in ("right", "misnamed", "unnamed", "mutual"):
                context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=files / "ca.pem")
                context.load_cert_chain(files / f"{'right' if name == 'mutual' else name}.pem")
                context.verify_mode = ssl.CERT_REQUIRED if name == "mutual" else ssl.CERT_NONE
                proxy = await asyncio.start_server(forward, "127.0.0.1", 0, ssl=context)
                stack.callback(proxy.close)
                found[name] = proxy.sockets[0].getsockname()[1]
            ready.set()
            await asyncio.to_thread(stop.wait)

    found: dict[str, int] = {}
    ready, stop = threading.Event(), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    with contextlib.closing(Server()) as server:
        thread.start()
        try:
            assert ready.wait(60)
            yield found
        finally:
            for key in [key for key in _engines._engines if key[0].tls is not None]:
                _engines._engines.pop(key).client.close()
            stop.set()
            thread.join()


# The proxy, the settings with file names relative to `files`, and whether the connection is accepted.
CASES: list[tuple[str, dict[str, Any], bool]] = [
    ("right", {"ca_certs": "ca.pem"}, True),
    ("right", {}, False),
    ("right", {"ca_path": "hashed"}, True),
    ("right", {"ca_path": "unhashed"}, False),
    ("right", {"ca_path": "hashed", "ca_certs": "other.pem"}, True),
    ("right", {"ca_data": "other.pem", "ca_certs": "ca.pem"}, True),
    ("right", {"ca_data": "ca.der"}, True),
    ("right", {"cert_reqs": "optional"}, False),
    ("misnamed", {"ca_certs": "ca.pem", "check_hostname": True}, False),
    ("misnamed", {"ca_certs": "ca.pem", "check_hostname": False}, True),
    ("misnamed", {"ca_certs": "other.pem", "check_hostname": False}, False),
    ("unnamed", {"ca_path": "hashed", "check_hostname": False}, True),
    ("misnamed", {"cert_reqs": None}, True),
    ("misnamed", {"cert_reqs": ssl.CERT_NONE}, True),
    ("mutual", {"ca_certs": "ca.pem", "certfile": "misnamed.pem"}, True),
    ("mutual", {"ca_certs": "ca.pem", "certfile": "right.pem", "keyfile": "right.key"}, True),
]


@pytest.mark.parametrize(("proxy", "settings", "is_accepted"), CASES, ids=str)
def test_the_engine_accepts_what_the_client_accepts(
    proxy: str, settings: dict[str, Any], is_accepted: bool, files: Path, ports: dict[str, int]
) -> None:
    arguments: dict[str, Any] = {}
    for name, value in settings.items():
        if value == "ca.der":
            value = ssl.PEM_cert_to_DER_cert((files / "ca.pem").read_text())
        elif name == "ca_data":
            value = (files / value).read_text()
        elif name in ("ca_certs", "ca_path", "certfile", "keyfile"):
            value = str(files / value)
        arguments[f"ssl_{name}"] = value
    with redis.Redis.from_url(f"rediss://127.0.0.1:{ports[proxy]}", **arguments) as client:
        if is_accepted:
            with Lock(client, "a", 60) as lock:
                assert lock.local.token.startswith(b"q1.")
            return
        with pytest.raises(redis.ConnectionError, match="CERTIFICATE_VERIFY_FAILED"):
            client.ping()
        # The lock would fail through the client anyway, so this asks the engine directly.
        engine: Any = _engines._client(settings_of(client), is_async=False)
        with engine, pytest.raises(QuorumUnavailableError, match="certificate"):
            engine.mutex("a").acquire(wait=0)


def test_valkey_py_does_not_check_the_name_by_default(files: Path, ports: dict[str, int]) -> None:
    url = f"rediss://127.0.0.1:{ports['misnamed']}"
    client: Any = valkey.Valkey.from_url(url, ssl_ca_certs=str(files / "ca.pem"))
    with client, Lock(client, "a", 60) as lock:
        assert lock.owned()
