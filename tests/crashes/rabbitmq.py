"""Runs RabbitMQ for the sweep, and relays a victim's connections to it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import struct
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from polling import wait_until
from servers import free_port, is_listening

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

_PATH = os.pathsep.join(
    [
        str(Path(__file__).resolve().parents[2] / "target/services/bin"),
        "/usr/lib/rabbitmq/bin",
        os.environ["PATH"],
    ]
)
_START_SECONDS = 180

#: A frame's type, channel and payload size. The payload and one more byte follow.
FRAME_HEADER = struct.Struct(">BHI")
_PROTOCOL_HEADER_SIZE = 8
#: The frame `connection.close`, with the reply code 200.
_CLOSE = FRAME_HEADER.pack(1, 0, 11) + struct.pack(">HHHBHHB", 10, 50, 200, 0, 0, 0, 0xCE)
_CLOSE_OK = FRAME_HEADER.pack(1, 0, 4) + struct.pack(">HHB", 10, 51, 0xCE)


def is_installed() -> bool:
    """Returns whether `running_rabbitmq` can find its programs."""
    return all(shutil.which(name, path=_PATH) for name in ("epmd", "rabbitmq-server"))


@contextlib.contextmanager
def running_rabbitmq(directory: Path, log: Path) -> Iterator[int]:
    """Starts RabbitMQ with its data in `directory`, and returns its port."""
    port, epmd_port = free_port(), free_port()
    (directory / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\nlog.console.level = error\n"
    )
    environment = os.environ | {
        "PATH": _PATH,
        "HOME": str(directory),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "RABBITMQ_NODENAME": "crashes@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": (
            "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
        ),
        # Without this, the start script moves the server into another process group.
        "RUNNING_UNDER_SYSTEMD": "true",
    }
    # Erlang would otherwise start its port mapper as a daemon, which outlives the sweep.
    with (
        _running("epmd", environment, epmd_port, log),
        _running("rabbitmq-server", environment, port, log),
    ):
        yield port


@contextlib.contextmanager
def _running(program: str, environment: dict[str, str], port: int, log: Path) -> Iterator[None]:
    with (
        log.open("a") as output,
        subprocess.Popen(
            [program],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        ) as process,
    ):
        try:
            wait_until(
                f"{program} listens or exits",
                lambda: process.poll() is not None or is_listening(port),
                _START_SECONDS,
            )
            if process.poll() is not None:
                raise RuntimeError(f"{program} exited. See {log}")
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.asynccontextmanager
async def relay_to(port: int) -> AsyncIterator[int]:
    """Relays connections to RabbitMQ, and returns the relay's port.

    RabbitMQ cleans up after a broken connection in the background. The relay closes such a connection
    with AMQP's handshake instead. On exit, RabbitMQ has therefore processed every message that
    reached it, and has requeued the unacknowledged ones.
    """
    connections: list[asyncio.Task[None]] = []

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(asyncio.create_task(_relay(reader, writer, port)))

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        await asyncio.gather(*connections)


async def _relay(requests: asyncio.StreamReader, client: asyncio.StreamWriter, port: int) -> None:
    replies, broker = await asyncio.open_connection("127.0.0.1", port)

    async def forward_replies() -> None:
        async for frame in _frames(replies):
            if not client.is_closing():
                client.write(frame)
            if frame == _CLOSE_OK:
                break
        client.close()

    with contextlib.closing(client), contextlib.closing(broker):
        try:
            broker.write(await requests.readexactly(_PROTOCOL_HEADER_SIZE))
        except (asyncio.IncompleteReadError, ConnectionError):
            return
        replying = asyncio.create_task(forward_replies())
        async for frame in _frames(requests):
            broker.write(frame)
        broker.write(_CLOSE)
        await replying


async def _frames(stream: asyncio.StreamReader) -> AsyncIterator[bytes]:
    """Yields whole frames until the connection closes."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            header = await stream.readexactly(FRAME_HEADER.size)
            yield header + await stream.readexactly(FRAME_HEADER.unpack(header)[2] + 1)
