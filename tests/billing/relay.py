"""Adds network latency between the programs and their servers, with tests/bench/compare/delay.c."""

from __future__ import annotations

import socket
import statistics
import time

import bench_tools

#: The measured round trip may differ from the requested round trip by this share.
TOLERANCE = 0.03


class Relay:
    """Listens on one port for each of `ports`. The first of `ports` must be a Redis server's port."""

    def __init__(self, ports: list[int]) -> None:
        source, program = bench_tools.COMPARE / "delay.c", bench_tools.packages.SCRATCH / "delay"
        command = (bench_tools.packages.compile_c(source, program), "direct", *map(str, ports))
        self._process = bench_tools.programs.Process("the relay", bench_tools.programs.Program(command))
        #: The relay's port for each server's port.
        self.ports = dict(zip(ports, map(int, self._process.receive()), strict=True))
        self._redis_port = self.ports[ports[0]]

    def calibrate(self, round_trip_ms: float) -> float:
        """Adjusts the delay until a `PING` takes `round_trip_ms`. Returns the measured milliseconds."""
        delay_ms = round_trip_ms
        for _ in range(10):
            self._process.send(f"{delay_ms * 1000:.0f}")
            self._process.receive()
            ping_ms = self._ping_ms()
            if abs(ping_ms - round_trip_ms) <= TOLERANCE * round_trip_ms:
                break
            # The lower limit keeps a load peak from removing the delay.
            delay_ms = max(round_trip_ms / 2, delay_ms + round_trip_ms - ping_ms)
        return ping_ms

    def close(self) -> None:
        """Kills the relay."""
        self._process.close()

    def _ping_ms(self) -> float:
        times = []
        with socket.create_connection(("127.0.0.1", self._redis_port), timeout=10) as connection:
            for _ in range(41):
                began = time.perf_counter()
                connection.sendall(b"PING\r\n")
                connection.recv(16)
                times.append(time.perf_counter() - began)
        return statistics.median(times) * 1000
