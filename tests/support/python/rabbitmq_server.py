"""Runs a real RabbitMQ on free loopback ports."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from process_groups import process_group, wait_for_port
from servers import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

# Selects another installation. Its directory must come first in PATH, so that it uses its own Erlang.
_SELECTED = os.environ.get("QUORLOCK_RABBITMQ_SERVER")
_SERVER = _SELECTED or "rabbitmq-server"
_INSTALLED = Path(__file__).resolve().parents[3] / "target/services/bin"
_PATH = os.pathsep.join(
    [
        str(Path(_SELECTED).parent if _SELECTED else _INSTALLED),
        "/usr/lib/rabbitmq/bin",
        os.environ["PATH"],
    ]
)
_START_SECONDS = 180


def is_installed() -> bool:
    """Returns whether `running_rabbitmq` can find its programs."""
    return all(shutil.which(name, path=_PATH) for name in ("epmd", _SERVER))


@contextlib.contextmanager
def running_rabbitmq(directory: Path, log: Path | None = None) -> Iterator[int]:
    """Starts RabbitMQ with its data in `directory`, and returns its port. `log` gets its output."""
    port, epmd_port = free_port(), free_port()
    (directory / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\nlog.console.level = error\n"
    )
    environment = os.environ | {
        "PATH": _PATH,
        "HOME": str(directory),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": (
            "+S 2 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
        ),
        # Without this, the start script moves the server into another process group.
        "RUNNING_UNDER_SYSTEMD": "true",
    }
    with contextlib.ExitStack() as stack:
        output = stack.enter_context(log.open("a")) if log else None
        # Erlang would otherwise start its port mapper as a daemon, which outlives the test.
        for program, its_port in (("epmd", epmd_port), (_SERVER, port)):
            group = process_group(
                [program], env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
            wait_for_port(stack.enter_context(group), its_port, _START_SECONDS)
        yield port
