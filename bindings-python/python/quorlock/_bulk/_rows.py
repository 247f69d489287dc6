"""Reads the rows of a bulk call, and collects their results."""

from __future__ import annotations

import time
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from quorlock._operations._sending import check_send, naming_ticket_ttl
from quorlock._quorlock import NativeCall, NativeGuard, seconds_of
from quorlock.async_lock import AsyncMutex
from quorlock.async_once import AsyncOnce
from quorlock.errors import PublishError, QuorlockError, excerpt, invalid
from quorlock.lock import Mutex
from quorlock.once import Once
from quorlock.options import Span
from quorlock.publish_result import PublishResult
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from quorlock._quorlock import _BulkRow

RowLock: TypeAlias = Mutex | Once | AsyncMutex | AsyncOnce

BATCH_ROWS = 2000

# A slow iterator fills a batch only partly, because acquired locks wait while rows are read.
_READ_SECONDS = 0.25

# The engine checks these options for each row before any I/O, but they are the same for all rows.
_CALL_FIELDS = frozenset(["detach.ttl_ms", "acquire.wait_ms"])

# The errors with which Celery and RQ interrupt a job that has reached its time limit.
_TIME_LIMITS = frozenset(["SoftTimeLimitExceeded", "BaseTimeoutException"])


class NotSent(Exception):
    """The queue has ignored the job, for example because its ID already exists."""


class Job(NamedTuple):
    """How to send one row."""

    send: Callable[[Ticket], Any]
    delay: Span | None
    expires: Span | None
    lock: RowLock | None = None
    """Set once the row is ready to send."""


class Rows:
    """The input and the results of one bulk call. It is not thread-safe."""

    def __init__(
        self,
        client: object,
        rows: object,
        lock_of: Callable[[Any], object],
        job_of: Callable[[Any], Job],
        ticket_ttl: Span | None,
        *,
        keeps_held: bool = False,
    ) -> None:
        """Checks that `rows` is iterable. If `lock_of` or `job_of` raises, only that row fails."""
        kind = type(rows)
        if issubclass(kind, (str, bytes, Mapping)) or not issubclass(kind, (Iterable, AsyncIterable)):
            raise invalid("jobs", f"must be an iterable of rows, but is a {kind.__name__}")
        self._client, self._lock_of, self._job_of = client, lock_of, job_of
        self._ticket_ttl, self._keeps_held = ticket_ttl, keeps_held
        self._input: Any = rows
        self._iterator: Iterator[Any] | None = None
        self._async_iterator: AsyncIterator[Any] | None = None
        self.is_in_memory = kind in (list, tuple)
        """Whether any thread may read the input. A database cursor can belong to one thread."""
        self.unsent: dict[int, tuple[RowLock, Job]] = {}
        """The rows that the engine has received, and has neither ended nor handed over."""
        self.held: dict[int, tuple[RowLock, Job]] = {}
        """With `keeps_held`, the rows whose lock is held."""
        self._again: list[int] = []
        self._names: list[str | None] = []
        self._results: list[PublishResult[Any] | None] = []
        self._input_error: Exception | None = None

    def read(self) -> list[_BulkRow]:
        """Returns the next batch for the engine. It is empty at the end of the input."""
        batch = [self._submit(index, *self.held.pop(index)) for index in self._again[:BATCH_ROWS]]
        del self._again[:BATCH_ROWS]
        if self._iterator is None:
            if not hasattr(self._input, "__iter__"):
                raise invalid("jobs", "is an asynchronous iterable, which requires AsyncClient")
            self._iterator = iter(self._input)
        deadline = time.monotonic() + _READ_SECONDS
        try:
            for row in self._iterator:
                if self._add(row, batch, deadline):
                    return batch
        except Exception as error:
            self._input_error = error
        self._iterator = iter(())
        return batch

    async def read_async(self) -> list[_BulkRow]:
        """Like `read`, but also for an asynchronous iterable."""
        if self._iterator is not None or not hasattr(self._input, "__aiter__"):
            return self.read()
        self._async_iterator = self._async_iterator or aiter(self._input)
        batch: list[_BulkRow] = []
        deadline = time.monotonic() + _READ_SECONDS
        try:
            async for row in self._async_iterator:
                if self._add(row, batch, deadline):
                    return batch
        except Exception as error:
            self._input_error = error
        self._iterator = iter(())
        return batch

    def _add(self, row: object, batch: list[_BulkRow], deadline: float) -> bool:
        """Adds a valid row to `batch`, or fails the row. Returns whether the batch is complete."""
        index = len(self._results)
        self._names.append(None)
        self._results.append(None)
        try:
            lock = self._checked(self._lock_of(row))
            self._names[index] = lock.name
            batch.append(self._submit(index, lock, self._job_of(row)))
        except Exception as error:
            self.fail(index, error)
        return len(batch) == BATCH_ROWS or (bool(batch) and time.monotonic() >= deadline)

    def _checked(self, lock: object) -> RowLock:
        if not isinstance(lock, (Once, Mutex, AsyncOnce, AsyncMutex)):
            kind = type(lock).__name__
            raise invalid("jobs", f"a row's lock must be from client.once() or mutex(), not {kind}")
        if lock._client is not self._client:
            raise invalid("jobs", f"the lock {excerpt(lock.name)!r} belongs to another client")
        return lock

    def _submit(self, index: int, lock: RowLock, job: Job) -> _BulkRow:
        self.unsent[index] = lock, job
        return index, lock._native, self._ticket_ttl, job.delay, job.expires

    def publish_again(self, index: int) -> None:
        """Makes the next `read` return a row of `held`."""
        self._again.append(index)
        self._results[index] = None

    def apply(self, steps: list[tuple[int, Any, Any]]) -> list[tuple[int, NativeGuard, Job]]:
        """Records the rows that the engine has ended. Returns the rows to send."""
        ready: list[tuple[int, NativeGuard, Job]] = []
        for index, kind, value in steps:
            row = self.unsent.pop(index, None)
            if kind == "send":
                assert row is not None
                ready.append((index, value, row[1]._replace(lock=row[0])))
            elif kind == "failed" and getattr(value, "field", None) in _CALL_FIELDS:
                with naming_ticket_ttl():
                    raise value
            elif kind != "finished" and self._results[index] is None:
                error = value if kind == "failed" else None
                self._results[index] = PublishResult(self._names[index], kind, None, error)
                if kind == "held" and self._keeps_held and row is not None:
                    self.held[index] = row
        return ready

    def acquire_again(self, job: Job, wait: Span | None) -> NativeCall:
        """Starts a single publication of a row that was ready to send."""
        assert job.lock is not None
        return job.lock._native.publish(self._ticket_ttl, job.delay, job.expires, wait=wait)

    def succeed(self, index: int, value: object) -> None:
        """Records the result of a row's send."""
        self._results[index] = PublishResult(self._names[index], "published", value)

    def fail(self, index: int, error: Exception) -> None:
        """Records a row's error. Raises `error` if it interrupts the caller, and not only the row."""
        if any(kind.__name__ in _TIME_LIMITS for kind in type(error).__mro__):
            raise error
        if isinstance(error, NotSent):
            self._results[index] = PublishResult(self._names[index], "held")
        else:
            self._results[index] = PublishResult(self._names[index], "failed", None, error)

    def results(self) -> list[PublishResult[Any]]:
        """Returns the results. Raises the input's error, or else `PublishError` if a row has failed."""
        results = [result for result in self._results if result is not None]
        try:
            _raise_if_failed(results)
        finally:
            if self._input_error is not None:
                raise self._input_error
        return results


def _raise_if_failed(results: list[PublishResult[Any]]) -> None:
    failed = [(index, result) for index, result in enumerate(results) if result.error is not None]
    if not failed:
        return
    index, first = failed[0]
    lock = "" if first.name is None else f", with lock {excerpt(first.name)!r}"
    # Another library's message can contain the job with its ticket, or a URL with a password.
    detail = f": {first.error}" if isinstance(first.error, QuorlockError) else ""
    raise PublishError(
        f"{len(failed)} of {len(results)} jobs could not be published. Publish the rows whose status "
        f"in this error's results is 'failed' again. The first is row {index}{lock}: "
        f"{type(first.error).__name__}{detail}",
        results=results,
    ) from first.error


def rows_of_pairs(
    client: object,
    jobs: Iterable[Any] | AsyncIterable[Any],
    send: Callable[[Ticket, Any], object],
    ticket_ttl: Span | None,
    delay: Span | None,
    expires: Span | None,
) -> Rows:
    """Checks the arguments of `publish_many`, whose rows are `(lock, data)`."""
    check_send(send)
    for name, span in (("delay", delay), ("expires", expires)):
        if span is not None:
            seconds_of(name, span)

    def lock_of(row: Any) -> object:
        match row:
            case (lock, _):
                return lock
            case _:
                raise invalid("jobs", "each row must be a (lock, data) tuple")

    def job_of(row: Any) -> Job:
        def send_row(ticket: Ticket) -> object:
            return send(ticket, row[1])

        return Job(send_row, delay, expires)

    return Rows(client, jobs, lock_of, job_of, ticket_ttl)
