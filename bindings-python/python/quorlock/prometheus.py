"""Prometheus metrics. Requires `pip install 'quorlock[prometheus]'`.

See docs/operations/metrics.md for the metrics, and for servers with several worker processes.
"""

import _thread
import os
import time
from collections.abc import Callable
from typing import Any, cast
from weakref import WeakKeyDictionary

from quorlock._arguments._mistakes import warn_of_old_version
from quorlock._runtime._events import suppress_metric_errors
from quorlock._runtime._process import flush_events
from quorlock._telemetry import _metrics
from quorlock._telemetry._instrumentation import Instrumentation
from quorlock.async_client import AsyncClient
from quorlock.client import Client
from quorlock.errors import invalid

try:
    from prometheus_client import REGISTRY, CollectorRegistry, Counter, Gauge, Histogram
except ModuleNotFoundError:
    raise ModuleNotFoundError(
        "quorlock.prometheus requires the prometheus-client package. "
        "Install it with: pip install 'quorlock[prometheus]'",
        name="prometheus_client",
    ) from None

__all__ = ["Instrumentation", "instrument"]

warn_of_old_version("prometheus-client", "0.17")

# The interval at which a process writes its gauges in multiprocess mode.
_GAUGE_SECONDS = 1.0


def instrument(
    client: Client | AsyncClient,
    *,
    registry: CollectorRegistry | None = None,
    group: Callable[[str], str] | None = None,
) -> Instrumentation:
    """Records a client's metrics in a Prometheus registry.

    Clients that share a registry add to the same series. The client's `on_event` callback keeps
    working. In the multiprocess mode of `prometheus_client`, you can call this function before or after
    the fork.

    Args:
        client: A `Client` or an `AsyncClient`.
        registry: The registry for the metrics. Default: the global registry of `prometheus_client`.
        group: A function that maps a lock's name to the value of the label `group`. After 100 different
            values, further values are recorded as `other`. Default: no such label.

    Raises:
        InvalidArgumentError: An argument has an invalid type, the client already uses this registry, or
            only some of the registry's clients have a `group`.

    Examples:
        >>> from prometheus_client import CollectorRegistry
        >>> from quorlock import Client
        >>> client, registry = Client(["memory://prometheus-doc"]), CollectorRegistry()
        >>> instrumentation = instrument(client, registry=registry)
        >>> with client.mutex("invoice:42"):
        ...     registry.get_sample_value("quorlock_locks_held")
        1.0
    """
    _metrics.check_arguments(client, group)
    chosen = cast("object", REGISTRY if registry is None else registry)
    if not isinstance(chosen, CollectorRegistry):
        raise invalid("registry", f"must be a CollectorRegistry, but is a {type(chosen).__name__}")
    with _metrics.writing:
        metrics = _by_registry.get(chosen)
        if metrics is None:
            metrics = _by_registry[chosen] = _RegistryMetrics(chosen, has_groups=group is not None)
    if metrics.has_groups != (group is not None):
        raise invalid(
            "group",
            "must be set for all clients of a registry or for none, because a metric's labels are "
            f"fixed. The registry's first client had {'a' if metrics.has_groups else 'no'} group",
        )
    return Instrumentation(_metrics.Recorder(client, metrics, group).stop)


class _RegistryMetrics(_metrics.Metrics):
    """The metrics in one registry."""

    def __init__(self, registry: CollectorRegistry, *, has_groups: bool) -> None:
        super().__init__()
        self.has_groups = has_groups
        self._is_multiprocess = any(
            name in os.environ for name in ("PROMETHEUS_MULTIPROC_DIR", "prometheus_multiproc_dir")
        )
        self._writer_pid = 0
        self._families: dict[_metrics.Metric, Any] = {
            metric: self._create_family(metric)
            for metric in (*_metrics.COUNTERS, *_metrics.HISTOGRAMS, *_metrics.GAUGES)
        }
        # A registry collects in registration order, so `collect` runs before the metrics are read.
        for collector in (self, *self._families.values()):
            registry.register(collector)

    def _create_family(self, metric: _metrics.Metric) -> Counter | Histogram | Gauge:
        name, description = metric.name, metric.description
        labels = [] if metric.label is None else [metric.label]
        if self.has_groups and metric.is_per_lock:
            labels.append("group")
        if metric.kind == "counter":
            return Counter(name, description, labels, registry=None)
        if metric.kind == "histogram":
            return Histogram(name, description, labels, registry=None, buckets=metric.buckets)
        return Gauge(name, description, registry=None, multiprocess_mode="livesum")

    def create_series(
        self, metric: _metrics.Metric, labels: dict[str, str]
    ) -> Callable[[float], object]:
        family = self._families[metric]
        series = family.labels(**labels) if labels else family
        write: Callable[[float], object] = series.inc if metric.kind == "counter" else series.observe
        return write

    def collect(self) -> list[Any]:
        """Brings the metrics up to date for a scrape. Returns no metrics itself."""
        flush_events()
        return []

    def describe(self) -> list[Any]:
        """Prevents the registry from calling `collect` at registration."""
        return []

    def write_gauges(self) -> None:
        with _metrics.writing:
            super().write_gauges()
            for metric, value in self.read_gauges().items():
                self._families[metric].set(value)

    def start_in_process(self) -> None:
        # In multiprocess mode, another process serves the scrape, so the gauges are written on a timer.
        with _metrics.writing:
            if self._is_multiprocess and self._writer_pid != os.getpid():
                self._writer_pid = os.getpid()
                # Bypass `threading`, so that the exit handler does not assume that it holds a lock.
                _thread.start_new_thread(self._write_gauges_periodically, (self._writer_pid,))

    def _write_gauges_periodically(self, pid: int) -> None:
        # With gevent, this is a greenlet, which a forked child inherits.
        while pid == os.getpid():
            with _metrics.writing:
                with suppress_metric_errors:
                    self.write_gauges()
                if not self.recorders:
                    self._writer_pid = 0
                    return
            time.sleep(_GAUGE_SECONDS)


_by_registry: WeakKeyDictionary[CollectorRegistry, _RegistryMetrics] = WeakKeyDictionary()
