"""Measures the cost of a call into the native module, and the cost of metrics and spans."""

from __future__ import annotations

import asyncio
import time
from statistics import median

import telemetry
import uvloop
from quorlock import AsyncClient, Client

CALLS = 5_000
ROUNDS = 5


def blocking_call() -> float:
    """Returns the microseconds of a call that does nothing: releasing a guard again."""
    guard = Client(["memory://bench"]).mutex("bridge").acquire()
    guard.release()
    start = time.perf_counter()
    for _ in range(CALLS):
        guard.release()
    return (time.perf_counter() - start) / CALLS * 1e6


async def async_call() -> float:
    """Returns the microseconds of releasing an asynchronous guard again."""
    guard = await AsyncClient(["memory://bench"]).mutex("bridge").acquire()
    await guard.release()
    start = time.perf_counter()
    for _ in range(CALLS):
        await guard.release()
    return (time.perf_counter() - start) / CALLS * 1e6


def show(title: str, figures: dict[str, float]) -> None:
    """Prints one table."""
    print(f"\n{title} (µs)")
    for name, value in figures.items():
        print(f"  {name:12} {value:12,.2f}")


def main() -> None:
    """Prints all tables."""
    calls = {"blocking": blocking_call(), "asyncio": asyncio.run(async_call())}
    show("a call that does nothing", calls | {"uvloop": uvloop.run(async_call())})
    for api, cost in (("threads", telemetry.blocking_cost), ("asyncio", telemetry.asyncio_cost)):
        rounds = [{setup: cost(setup) for setup in telemetry.SETUPS} for _ in range(ROUNDS)]
        costs = {setup: median(one[setup] for one in rounds) for setup in telemetry.SETUPS}
        show(f"{api}: CPU time of an acquire and release", costs)


if __name__ == "__main__":
    main()
