"""The servers of a run, and the relay that adds network latency."""

from __future__ import annotations

import os
import re
import shutil
import socket
import statistics
import time
from contextlib import ExitStack, closing
from pathlib import Path

from packages import SCRATCH, compile_c
from processes import BenchmarkError, Process, Program
from servers import Servers, binary


class Network:
    """Five servers, which clients reach directly or through the relay."""

    def __init__(self, stack: ExitStack, server: str | None) -> None:
        path = shutil.which(server or binary())
        if path is None:
            raise BenchmarkError(f"server binary {server} not found. Pass a path or a name on PATH.")
        os.environ["QUORLOCK_VALKEY_SERVER"] = path
        self._servers = stack.enter_context(Servers(5)).servers
        info = self._servers[0].command("INFO", "server").decode()
        versions = dict(re.findall(r"(redis|valkey)_version:(\S+)", info))
        product = "valkey" if "valkey" in versions else "redis"
        self.server_version = f"{product.title()} {versions[product]}"

        program = compile_c(Path(__file__).with_name("delay.c"), SCRATCH / "delay")
        ports = [str(one.port) for one in self._servers]
        self._relay = stack.enter_context(closing(Process("the relay", Program((program, *ports)))))
        self._relay_ports = [int(port) for port in self._relay.receive()]
        self._delays_us: dict[float, float] = {}

    def prepare(self, servers: int, round_trip_ms: float) -> tuple[list[str], float]:
        """Sets the latency, and returns the URLs and the measured time of a `PING` in milliseconds."""
        ports = [server.port for server in self._servers]
        if round_trip_ms:
            ports = self._relay_ports
            if round_trip_ms not in self._delays_us:
                self._delays_us[round_trip_ms] = self._calibrate(round_trip_ms * 1000)
            self._set_delay(self._delays_us[round_trip_ms])
        return [f"redis://127.0.0.1:{port}" for port in ports[:servers]], _ping_us(ports[0]) / 1000

    def _calibrate(self, round_trip_us: float) -> float:
        """Returns the delay for a round trip that includes the time spent in the relay and server."""
        delay_us = round_trip_us
        for _ in range(4):
            self._set_delay(delay_us)
            delay_us = max(0.0, delay_us + round_trip_us - _ping_us(self._relay_ports[0]))
        return delay_us

    def _set_delay(self, delay_us: float) -> None:
        self._relay.send(f"{delay_us:.0f}")
        self._relay.receive()


def _ping_us(port: int) -> float:
    times = []
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
        for _ in range(31):
            start = time.perf_counter()
            connection.sendall(b"PING\r\n")
            connection.recv(16)
            times.append(time.perf_counter() - start)
    return statistics.median(times) * 1e6
