"""Measures the CPU time of one acquire and release, without and with metrics and spans.

The node is `memory://`, so the figures contain no network I/O. They cover all threads of the process,
including the callback thread. The spans go to a processor that discards them.
"""

from __future__ import annotations

import asyncio
import time

from opentelemetry.metrics import NoOpMeterProvider
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.trace import NoOpTracerProvider
from prometheus_client import CollectorRegistry
from quorlock import AsyncClient, Client, opentelemetry, prometheus

SETUPS = ["off", "prometheus", "otel metrics", "otel spans"]
_PAIRS = 2_000


def blocking_cost(setup: str) -> float:
    """Returns the microseconds of CPU time per pair for a `Client`."""
    client = Client(["memory://telemetry"])
    _instrument(client, setup)
    lock = client.mutex("invoice:42")
    lock.acquire().release()
    start = time.process_time()
    for _ in range(_PAIRS):
        lock.acquire().release()
    # Closing waits until the queued events are recorded.
    client.close()
    return (time.process_time() - start) / _PAIRS * 1e6


def asyncio_cost(setup: str) -> float:
    """Returns the microseconds of CPU time per pair for an `AsyncClient`."""

    async def measure() -> float:
        client = AsyncClient(["memory://telemetry"])
        _instrument(client, setup)
        lock = client.mutex("invoice:42")
        await (await lock.acquire()).release()
        start = time.process_time()
        for _ in range(_PAIRS):
            await (await lock.acquire()).release()
        await client.close()
        return (time.process_time() - start) / _PAIRS * 1e6

    return asyncio.run(measure())


def _instrument(client: Client | AsyncClient, setup: str) -> None:
    if setup == "prometheus":
        prometheus.instrument(client, registry=CollectorRegistry())
    elif setup == "otel metrics":
        meters = MeterProvider([InMemoryMetricReader()], shutdown_on_exit=False)
        opentelemetry.instrument(client, meter_provider=meters, tracer_provider=NoOpTracerProvider())
    elif setup == "otel spans":
        tracers = TracerProvider(shutdown_on_exit=False)
        tracers.add_span_processor(SpanProcessor())
        opentelemetry.instrument(client, meter_provider=NoOpMeterProvider(), tracer_provider=tracers)
