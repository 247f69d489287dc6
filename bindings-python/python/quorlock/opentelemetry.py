"""OpenTelemetry metrics and spans. Requires `pip install 'quorlock[opentelemetry]'`.

This module uses only the OpenTelemetry API. Your application configures the SDK and the exporters. See
docs/operations/metrics.md.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any, cast
from weakref import WeakKeyDictionary, WeakSet, ref

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock._quorlock import __version__
from quorlock._runtime._process import flush_events
from quorlock._telemetry import _metrics
from quorlock._telemetry._instrumentation import Instrumentation
from quorlock.async_client import AsyncClient
from quorlock.client import Client
from quorlock.errors import invalid

try:
    from opentelemetry.metrics import MeterProvider, NoOpMeterProvider, Observation, get_meter_provider
    from opentelemetry.trace import NoOpTracerProvider, TracerProvider, get_tracer_provider
except ModuleNotFoundError:
    raise ModuleNotFoundError(
        "quorlock.opentelemetry requires the opentelemetry-api package. "
        "Install it with: pip install 'quorlock[opentelemetry]'",
        name="opentelemetry",
    ) from None

from quorlock._telemetry._spans import LockTracer

__all__ = ["Instrumentation", "instrument"]

warn_of_old_version("opentelemetry-api", "1.30")


def instrument(
    client: Client | AsyncClient,
    *,
    meter_provider: MeterProvider | None = None,
    tracer_provider: TracerProvider | None = None,
    group: Callable[[str], str] | None = None,
) -> Instrumentation:
    """Records a client's metrics, and creates spans for acquiring and holding its locks.

    Clients that share a meter provider add to the same series. The client's `on_event` callback keeps
    working. Locks and decorated functions that already exist are traced too.

    Args:
        client: A `Client` or an `AsyncClient`.
        meter_provider: The provider for metrics. Default: the global provider. Pass a
            `NoOpMeterProvider` to create only spans.
        tracer_provider: The provider for spans. Default: the global provider. Pass a
            `NoOpTracerProvider` to record only metrics.
        group: A function that maps a lock's name to the value of the metric attribute `group`. After
            100 different values, further values are recorded as `other`. Default: no such attribute.

    Raises:
        InvalidArgumentError: An argument has an invalid type, or the client is already instrumented.
    """
    _metrics.check_arguments(client, group)
    meters = cast("object", get_meter_provider() if meter_provider is None else meter_provider)
    tracers = cast("object", get_tracer_provider() if tracer_provider is None else tracer_provider)
    if not isinstance(meters, MeterProvider):
        raise invalid("meter_provider", f"must be a MeterProvider, but is a {type(meters).__name__}")
    if not isinstance(tracers, TracerProvider):
        raise invalid("tracer_provider", f"must be a TracerProvider, but is a {type(tracers).__name__}")
    recorder = None
    with _instrumenting:
        if client in _instrumented:
            raise _metrics.already_instrumented()
        if not isinstance(meters, NoOpMeterProvider):
            recorder = _metrics.Recorder(client, _metrics_of(meters), group)
        if not isinstance(tracers, NoOpTracerProvider):
            client._tracer = LockTracer(tracers.get_tracer("quorlock", __version__), client)
        _instrumented.add(client)
    return Instrumentation(partial(_undo, ref(client), recorder))


def _undo(
    get_client: Callable[[], Client | AsyncClient | None], recorder: _metrics.Recorder | None
) -> None:
    if recorder is not None:
        recorder.stop()
    if (client := get_client()) is not None:
        client._tracer = None
        _instrumented.discard(client)


class _ProviderMetrics(_metrics.Metrics):
    """The metrics in one meter provider."""

    def __init__(self, provider: MeterProvider) -> None:
        super().__init__()
        meter = provider.get_meter("quorlock", __version__)
        self._writers: dict[_metrics.Metric, Callable[..., object]] = {}
        for metric in _metrics.COUNTERS:
            self._writers[metric] = meter.create_counter(metric.name, "", metric.description).add
        for metric in _metrics.HISTOGRAMS:
            self._writers[metric] = meter.create_histogram(
                metric.name,
                "s" if metric.name.endswith("_seconds") else "",
                metric.description,
                explicit_bucket_boundaries_advisory=metric.buckets,
            ).record
        for metric in _metrics.GAUGES:
            meter.create_observable_up_down_counter(
                metric.name, [partial(self._observe, metric)], "", metric.description
            )

    def create_series(
        self, metric: _metrics.Metric, labels: dict[str, str]
    ) -> Callable[[float], object]:
        return partial(self._writers[metric], attributes=labels)

    def _observe(self, metric: _metrics.Metric, _options: Any) -> list[Observation]:
        # The SDK runs this callback before it reads the counters, including in its last export at exit.
        flush_events()
        return [Observation(self.read_gauges()[metric])]


def _metrics_of(provider: MeterProvider) -> _ProviderMetrics:
    """Returns the provider's metrics. They are created once, because a gauge has only one callback."""
    global _global_metrics
    if provider not in _by_provider:
        if provider is not get_meter_provider():
            _by_provider[provider] = _ProviderMetrics(provider)
        else:
            # Until the application sets the global provider, it is a proxy that later forwards to it.
            _global_metrics = _by_provider[provider] = _global_metrics or _ProviderMetrics(provider)
    return _by_provider[provider]


# Not `_metrics.writing`: the SDK holds a mutex while it reads a gauge, and needs it to create a gauge.
_instrumenting = threading.Lock()
_instrumented: WeakSet[Client | AsyncClient] = WeakSet()
_by_provider: WeakKeyDictionary[MeterProvider, _ProviderMetrics] = WeakKeyDictionary()
_global_metrics: _ProviderMetrics | None = None
