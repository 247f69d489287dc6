"""Converts a client's events to metrics. `quorlock.prometheus` and `quorlock.opentelemetry` share it.

The names and labels are those of the engine, which defines them in `core/src/report/events.rs`.
"""

import _thread
import contextlib
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal, get_args
from weakref import WeakSet, ref

from quorlock._environment._platform import can_run_threads
from quorlock._quorlock import ERROR_TABLE
from quorlock._runtime import _events
from quorlock._runtime._process import flush_events, inbox
from quorlock.async_client import AsyncClient
from quorlock.client import Client
from quorlock.errors import invalid
from quorlock.reports import Event, LossReason, Stats

GROUPS_MAX = 100
OTHER_GROUP = "other"

_SECONDS = (
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1,
    2.5,
    5,
    10,
    30,
    60,
    300,
    900,
    3600,
)
_ROUNDS = (1, 2, 3, 5, 10, 25, 100)
_ERROR_KINDS = {code: kind for kind, _, code, _ in ERROR_TABLE}
_FAULT_CLASSES = (
    *("unreachable", "disconnected", "timeout", "stalled", "transient", "operator", "permission"),
    *("topology", "unsupported", "foreign_format", "protocol", "tls", "unknown", "closed", "guarded"),
)

# Held while a metric is written, and during a fork. Otherwise, a child could inherit a mutex of the
# metrics library that the callback thread had locked, and would deadlock on its first metric.
writing = _thread.RLock()


def _release_in_child() -> None:
    # uWSGI's `py-call-osafterfork` runs this hook without the one before the fork.
    with contextlib.suppress(RuntimeError):
        writing.release()


if sys.platform != "win32":
    os.register_at_fork(
        before=writing.acquire, after_in_parent=writing.release, after_in_child=_release_in_child
    )


@dataclass(frozen=True, eq=False)
class Metric:
    """The definition of one metric."""

    name: str
    kind: Literal["counter", "histogram", "gauge"]
    description: str
    label: str | None = None
    # The values of `label` whose series start at zero.
    values: tuple[str, ...] = ("",)
    buckets: tuple[float, ...] = ()
    # Whether the metric has the label `group`, if the user configured groups.
    is_per_lock: bool = True


ACQUIRE = Metric(
    "quorlock_acquire_total",
    "counter",
    "Calls that tried to acquire a lock, by outcome.",
    "outcome",
    ("acquired", "contended", *_ERROR_KINDS.values()),
)
ACQUIRE_SECONDS = Metric(
    "quorlock_acquire_seconds", "histogram", "Time to acquire a lock.", buckets=_SECONDS
)
ACQUIRE_ROUNDS = Metric(
    "quorlock_acquire_rounds", "histogram", "Attempts per acquired lock.", buckets=_ROUNDS
)
RENEW = Metric("quorlock_renew_total", "counter", "Confirmed renewals.")
RENEW_MARGIN = Metric(
    "quorlock_renew_margin_seconds",
    "histogram",
    "Time that a lock had left at its renewal.",
    buckets=_SECONDS,
)
LOST = Metric(
    "quorlock_lost_total", "counter", "Lost locks, by reason.", "reason", get_args(LossReason)
)
RELEASE = Metric(
    "quorlock_release_total",
    "counter",
    "Releases, by outcome.",
    "outcome",
    ("released", "already_expired", "unknown"),
)
HOLD_SECONDS = Metric(
    "quorlock_hold_seconds", "histogram", "Time for which locks were held.", buckets=_SECONDS
)
DETACH = Metric("quorlock_detach_total", "counter", "Tickets created.")
ADOPT = Metric("quorlock_adopt_total", "counter", "Tickets adopted.")
NODE_FAULT = Metric(
    "quorlock_node_fault_total",
    "counter",
    "Node errors in failed calls, by class.",
    "class",
    _FAULT_CLASSES,
    is_per_lock=False,
)
NODE = Metric(
    "quorlock_node_total",
    "counter",
    "Times that a node became unavailable, became slow or recovered.",
    "change",
    ("node_lost", "node_slow", "node_back"),
    is_per_lock=False,
)
NODE_GUARD = Metric(
    "quorlock_node_guard_total",
    "counter",
    "Times that the restart guard excluded or admitted a node.",
    "change",
    ("guarded", "admitted"),
    is_per_lock=False,
)
LEFT_BEHIND = Metric(
    "quorlock_left_behind_total",
    "counter",
    "Nodes that had not confirmed every release when a client closed.",
    is_per_lock=False,
)
DROPPED = Metric(
    "quorlock_events_dropped_total",
    "counter",
    "Events that were dropped because the process did not handle them fast enough.",
    is_per_lock=False,
)
FIRINGS_FAILED = Metric(
    "quorlock_firings_failed_total", "counter", "Runs of schedules that failed.", is_per_lock=False
)
FIRINGS_SKIPPED = Metric(
    "quorlock_firings_skipped_total",
    "counter",
    "Firings that the overlap option skipped.",
    is_per_lock=False,
)
TICKETS_EXPIRED = Metric(
    "quorlock_tickets_expired_total",
    "counter",
    "Run-once jobs that were published again because their ticket had expired.",
    is_per_lock=False,
)
TICKETS_LATE = Metric(
    "quorlock_tickets_late_total",
    "counter",
    "Adopt calls whose ticket had expired in the queue.",
    is_per_lock=False,
)
JOBS_PUBLISHED = Metric(
    "quorlock_jobs_published_total",
    "counter",
    "New jobs that were sent to a broker.",
    is_per_lock=False,
)
JOBS_SKIPPED_QUEUED = Metric(
    "quorlock_jobs_skipped_queued_total",
    "counter",
    "Jobs that were not published because they were queued or running.",
    is_per_lock=False,
)
JOBS_SKIPPED_DONE = Metric(
    "quorlock_jobs_skipped_done_total",
    "counter",
    "Run-once jobs that were not published because they were done.",
    is_per_lock=False,
)
JOBS_PAUSED = Metric(
    "quorlock_jobs_paused_total",
    "counter",
    "Run-once jobs that were requeued or not published because their workers keep dying.",
    is_per_lock=False,
)
RATE_WAITS = Metric(
    "quorlock_rate_waits_total",
    "counter",
    "Calls and job deliveries that a rate delayed or rejected.",
    is_per_lock=False,
)
FIRINGS_OVERDUE = Metric(
    "quorlock_firings_overdue",
    "gauge",
    "Firings that cannot start because of an earlier firing or a missing quorum.",
    is_per_lock=False,
)
HELD = Metric("quorlock_locks_held", "gauge", "Locks that are held now.", is_per_lock=False)
WAITERS = Metric("quorlock_waiters", "gauge", "Acquire calls that are in progress.", is_per_lock=False)
CONFIGURED = Metric(
    "quorlock_nodes_configured", "gauge", "Nodes of all open clients.", is_per_lock=False
)
VOTING = Metric("quorlock_nodes_voting", "gauge", "Nodes that can vote now.", is_per_lock=False)

COUNTERS = (
    *(ACQUIRE, RENEW, LOST, RELEASE, DETACH, ADOPT, TICKETS_EXPIRED, TICKETS_LATE),
    *(JOBS_PUBLISHED, JOBS_SKIPPED_QUEUED, JOBS_SKIPPED_DONE, JOBS_PAUSED, RATE_WAITS),
    *(NODE_FAULT, NODE, NODE_GUARD, LEFT_BEHIND, DROPPED, FIRINGS_FAILED, FIRINGS_SKIPPED),
)
HISTOGRAMS = (ACQUIRE_SECONDS, ACQUIRE_ROUNDS, RENEW_MARGIN, HOLD_SECONDS)
GAUGES = (HELD, WAITERS, CONFIGURED, VOTING, FIRINGS_OVERDUE)


class Metrics:
    """The metrics in one registry or meter provider. All clients that use it add to the same series."""

    def __init__(self) -> None:
        self.recorders: WeakSet[Recorder] = WeakSet()
        self._series: dict[tuple[Metric, str, str | None], Callable[[float], object]] = {}
        self._groups: set[str] = set()

    def create_series(self, metric: Metric, labels: dict[str, str]) -> Callable[[float], object]:
        """Creates a series, and returns the function that adds to a counter or records a sample."""
        raise NotImplementedError

    def start_in_process(self) -> None:
        """Hook for subclasses. Called once per client in each process that can run threads."""

    def write_gauges(self) -> None:
        """Writes the counters that come from `stats`. A subclass can also write its gauges here."""
        with writing:
            for recorder in self.recorders:
                recorder.count_from_stats()

    def start_counters(self, group: str | None, *, per_lock: bool) -> None:
        """Creates counters at zero, so that a query for their increase includes the first event."""
        for metric in COUNTERS:
            if metric.is_per_lock == per_lock:
                for value in metric.values:
                    self.add(metric, 0, group, value)

    def admit_group(self, group: str) -> str:
        """Returns the label value for `group`, which is `other` if there are too many groups."""
        if group not in self._groups:
            if len(self._groups) >= GROUPS_MAX and group != OTHER_GROUP:
                return self.admit_group(OTHER_GROUP)
            self._groups.add(group)
            self.start_counters(group, per_lock=True)
        return group

    def add(self, metric: Metric, amount: float, group: str | None = None, value: str = "") -> None:
        """Adds to a counter or records a sample. `value` is the value of the metric's own label."""
        write = self._series.get((metric, value, group))
        if write is None:
            labels = {} if metric.label is None else {metric.label: value}
            if group is not None:
                labels["group"] = group
            write = self._series[metric, value, group] = self.create_series(metric, labels)
        write(amount)

    def count_dropped(self, count: int) -> None:
        """Counts events that a bridge dropped. Their clients are unknown."""
        with writing:
            if self.recorders:
                self.add(DROPPED, count)

    def read_gauges(self) -> dict[Metric, int]:
        """Returns the gauges, summed over the clients that this process has used."""
        with writing:
            # `stats` would connect an inherited client that this process has never used.
            clients = [each.client() for each in self.recorders if each.pid == os.getpid()]
        stats = [client.stats() for client in clients if client is not None]
        return {
            HELD: sum(each.holding for each in stats),
            WAITERS: sum(each.waiting for each in stats),
            CONFIGURED: sum(each.nodes_configured for each in stats),
            VOTING: sum(each.nodes_voting for each in stats),
            FIRINGS_OVERDUE: sum(each.firings_overdue for each in stats),
        }


class Recorder:
    """Records the events of one client, from its creation until `stop`."""

    def __init__(
        self, client: Client | AsyncClient, metrics: Metrics, group: Callable[[str], object] | None
    ) -> None:
        self.client = ref(client)
        # The process that last used the client.
        self.pid = 0
        self._started_pid = 0
        self._metrics = metrics
        self._group = group
        self._has_group_failed = False
        stats = client.stats()
        # The client's counts that are already recorded or predate the recorder, and their process.
        self._counted = _counts_without_events(stats)
        self._counted_pid = os.getpid()
        with writing:
            if any(other.client() is client for other in metrics.recorders):
                raise already_instrumented()
            metrics.start_counters(None, per_lock=False)
            if group is None:
                metrics.start_counters(None, per_lock=True)
            metrics.recorders.add(self)
            _events.all_metrics[id(metrics)] = metrics
            client._reporter.set_recorders((*client._reporter.recorders, self), client._native)
        # An idle client starts no threads until its next call, because a server may be about to fork.
        stats = client.stats()
        if stats.holding or stats.waiting:
            self.prepare()
            if isinstance(client, Client) and can_run_threads():
                inbox().start()

    def stop(self) -> None:
        """Records the events that are still queued, and then stops recording."""
        flush_events()
        with writing:
            self._metrics.recorders.discard(self)
            if (client := self.client()) is not None:
                others = tuple(each for each in client._reporter.recorders if each is not self)
                client._reporter.set_recorders(others, client._native)
        self._metrics.write_gauges()

    def prepare(self) -> None:
        """Starts recording in this process, if necessary. The client runs this before each call."""
        if self._started_pid == os.getpid():
            return
        self.pid = os.getpid()
        if not can_run_threads():
            return
        self._started_pid = self.pid
        self._metrics.start_in_process()
        # A `multiprocessing` child can exit without running `atexit` handlers.
        if (util := sys.modules.get("multiprocessing.util")) is not None:
            util.Finalize(self, flush_events, exitpriority=0)

    def count_from_stats(self) -> None:
        """Adds the increase, since the last call, of the counters that have no events."""
        client = self.client()
        if client is None or self.pid != os.getpid():
            return
        if self._counted_pid != self.pid:
            # A forked child's statistics start at zero.
            self._counted, self._counted_pid = {}, self.pid
        for metric, count in _counts_without_events(client.stats()).items():
            self._metrics.add(metric, count - self._counted.get(metric, 0))
            self._counted[metric] = count

    def record(self, event: Event) -> None:
        """Updates the metrics that `event` affects."""
        group = self._group_of(event.resource)
        add, kind = self._metrics.add, event.kind
        with writing:
            if group is not None:
                group = self._metrics.admit_group(group)
            if kind == "acquired":
                add(ACQUIRE, 1, group, kind)
                add(ACQUIRE_SECONDS, event.span, group)
                add(ACQUIRE_ROUNDS, event.attempts, group)
            elif kind == "released":
                add(RELEASE, 1, group, event.detail)
                add(HOLD_SECONDS, event.span, group)
            elif kind == "renewed":
                add(RENEW, 1, group)
                add(RENEW_MARGIN, event.span, group)
            elif kind == "contended":
                add(ACQUIRE, 1, group, kind)
            elif kind == "failed":
                add(ACQUIRE, 1, group, _ERROR_KINDS[event.detail])
                for fault_class in event.fault_classes.split():
                    add(NODE_FAULT, 1, None, fault_class)
            elif kind == "lost":
                add(LOST, 1, group, event.detail)
            elif kind == "detached":
                add(DETACH, 1, group)
            elif kind == "adopted":
                add(ADOPT, 1, group)
            elif kind in NODE.values:
                add(NODE, 1, None, kind)
            elif kind in NODE_GUARD.values:
                add(NODE_GUARD, 1, None, kind)
            elif kind == "left_behind":
                add(LEFT_BEHIND, 1)

    def _group_of(self, name: str) -> str | None:
        """Returns the group of a lock. Returns `None` without groups, and for an event about a node."""
        if self._group is None or not name:
            return None
        try:
            group = self._group(name)
            if not isinstance(group, str):
                raise TypeError(f"the result must be a string, but is a {type(group).__name__}")
        except Exception:
            if not self._has_group_failed:
                self._has_group_failed = True
                _events.logger.exception(
                    "the group function failed for lock %r. Such locks are counted in the group %r, "
                    "and further failures are not logged",
                    name,
                    OTHER_GROUP,
                )
            return OTHER_GROUP
        return group


def _counts_without_events(stats: Stats) -> dict[Metric, int]:
    return {
        FIRINGS_FAILED: stats.firings_failed,
        FIRINGS_SKIPPED: stats.firings_skipped,
        TICKETS_EXPIRED: stats.tickets_expired,
        TICKETS_LATE: stats.tickets_late,
        JOBS_PUBLISHED: stats.jobs_published,
        JOBS_SKIPPED_QUEUED: stats.jobs_skipped_queued,
        JOBS_SKIPPED_DONE: stats.jobs_skipped_done,
        JOBS_PAUSED: stats.jobs_paused,
        RATE_WAITS: stats.rate_waits,
    }


def check_arguments(client: object, group: Any) -> None:
    """Raises `InvalidArgumentError` if an argument that both `instrument` functions take is invalid."""
    if not isinstance(client, (Client, AsyncClient)):
        raise invalid("client", f"must be a Client or AsyncClient, but is a {type(client).__name__}")
    if group is not None and not callable(group):
        raise invalid("group", "must be a function that takes a lock's name and returns a string")


def already_instrumented() -> Exception:
    """Returns the error for a second `instrument` call that would record everything twice."""
    return invalid(
        "client",
        "is already instrumented. Call instrument() once per client, or call uninstrument() on the "
        "result of the first call",
    )
