"""Unfinished work keeps the lock, and no result fails a call. See docs/guides/return-values.md."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import functools
import itertools
import multiprocessing
import subprocess
import sys
import threading
import time
from concurrent.futures import Future
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import MagicMock, Mock

import pytest
from quorlock import (
    AsyncClient,
    AsyncGuard,
    Client,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    NotHeldError,
)
from quorlock._holding import _scopes
from quorlock._results import _generators
from quorlock._results._deferred_results import hold_for

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

Pair = collections.namedtuple("Pair", "name work")  # noqa: PYI024


def is_free(client: Client) -> bool:
    guard = client.mutex("a").try_acquire()
    return guard is not None and guard.release() is not None


def until_free(client: Client) -> None:
    client.mutex("a").acquire(wait=5).release()


def returned(client: Client, value: Any) -> Any:
    return client.locked("a")(lambda: value)()


def held() -> Iterator[bool]:
    for _ in range(2):
        yield Guard.current().is_held


@pytest.mark.parametrize(
    "place",
    [
        lambda future: ["id", future],
        lambda future: [*range(5000), future],
        lambda future: {**dict.fromkeys(range(100)), 100: future},
        lambda future: {future: "url"},
        lambda future: frozendict(id=1, work=future),
        lambda future: frozendict({future: "url"}),
        lambda future: (set(), {future}),
        lambda future: Pair("id", [None, future]),
        lambda future: collections.deque([1, future]),
        lambda future: {future: "url"}.keys(),
        lambda future: {"id": 1, "work": future}.values(),
        lambda future: collections.OrderedDict(work=[[future]]).items(),
        lambda future: collections.OrderedDict(id=1, work=future),
    ],
)
def test_a_future_keeps_the_lock_at_any_position(place: Any, client: Client) -> None:
    future: Future[None] = Future()
    result = place(future)
    assert returned(client, result) is result
    assert not is_free(client)
    future.set_result(None)
    until_free(client)


@pytest.mark.parametrize(
    ("make", "read"),
    [
        (lambda: held(), list),
        (lambda: map(bool, held()), list),
        (lambda: enumerate(held()), lambda result: [state for _, state in result]),
        (lambda: zip(held(), "ab", strict=True), lambda result: [state for state, _ in result]),
        (lambda: iter(held().__next__, None), list),
        (lambda: itertools.chain.from_iterable([held()]), list),
        (lambda: itertools.islice(held(), 5), list),
        (lambda: itertools.takewhile(bool, held()), list),
        (lambda: itertools.tee(held(), 1), lambda result: list(result[0])),
        (lambda: {"rows": held()}.values(), lambda result: list(*result)),
        (lambda: {"rows": held()}.items(), lambda result: list(dict(result)["rows"])),
        (lambda: frozendict(id=1, rows=held()), lambda result: list(result["rows"])),
        (lambda: [frozendict(rows=[held()])], lambda result: list(result[0]["rows"][0])),
        (lambda: frozendict(rows=held()).values(), lambda result: list(*result)),
        (lambda: (held(), 200), lambda result: list(result[0])),
        (lambda: Pair("id", held()), lambda result: list(result.work)),
        (lambda: {"id": 1, "rows": [0, held()]}, lambda result: list(result["rows"][1])),
        (lambda: SimpleNamespace(status_code=200, response=held()), lambda got: list(got.response)),
        (lambda: SimpleNamespace(status_code=200, _iterator=held()), lambda got: list(got._iterator)),
    ],
)
def test_a_generator_is_read_under_the_lock(make: Any, read: Any, client: Client) -> None:
    result = client.locked("a")(make)()
    assert not is_free(client)
    assert read(result) == [True, True]
    until_free(client)


def test_a_frozendict_with_a_generator_keeps_its_class_and_order(client: Client) -> None:
    class Page(frozendict[str, Any]):
        def __new__(cls, rows: Iterator[bool]) -> Any:
            return super().__new__(cls, rows=rows, number=1)

    original: Any
    for original in (frozendict(rows=held(), number=1), Page(held())):
        result = returned(client, original)
        assert type(result) is type(original)
        assert (list(result), result["number"]) == (["rows", "number"], 1)
        assert list(result["rows"]) == [True, True]
        until_free(client)


def test_a_job_that_returns_a_generator_in_a_frozendict_is_not_done(client: Client) -> None:
    with client.mutex("a") as guard, pytest.raises(InvalidArgumentError, match="has not run"):
        hold_for(frozendict(rows=held()), guard)


def test_an_iterator_that_runs_no_code_is_an_ordinary_value(client: Client) -> None:
    over_lists = (zip([1], "a", strict=True), enumerate(range(9)), itertools.chain([1], {2: 3}))
    for value in (
        itertools.count(),
        itertools.product("ab"),
        iter([1]),
        {"id": 1}.items(),
        *over_lists,
    ):
        assert returned(client, value) is value
        assert is_free(client)


def test_using_without_parentheses_names_the_remedy(client: Client) -> None:
    async def async_locks() -> list[Any]:
        async with AsyncClient(["memory://"]) as other:
            return [other.mutex("a"), other.semaphore("b", 2)]

    locks: list[Any] = [client.mutex("a"), client.semaphore("b", 2), *asyncio.run(async_locks())]
    for lock in locks:
        with pytest.raises(TypeError, match=r"@lock\.using\(\)"):
            lock.using(held)
        with pytest.raises(TypeError, match="positional argument"):
            lock.using(5)


def test_current_guard_under_using_names_the_remedy(client: Client) -> None:
    with pytest.raises(LookupError, match=r"@client\.locked\(lock\)"):
        client.mutex("a").using()(Guard.current)()


def test_keep_until_after_release_does_not_mention_reenter(client: Client) -> None:
    guard = client.mutex("a").acquire()
    guard.release()
    with pytest.raises(NotHeldError) as raised:
        guard.keep_until(Future())
    assert "reenter" not in str(raised.value)


def test_a_streamed_flask_response_is_produced_under_the_lock(client: Client) -> None:
    import flask

    app = flask.Flask(__name__)

    @app.get("/")
    @client.locked("a")
    def index() -> Any:
        return flask.Response(flask.stream_with_context(f"{state} " for state in held()))

    assert app.test_client().get("/").text == "True True "
    until_free(client)


def test_a_context_manager_keeps_the_lock_for_its_block(client: Client) -> None:
    @client.locked("a")
    @contextlib.contextmanager
    def session() -> Iterator[None]:
        yield

    with session():
        assert not is_free(client)
    until_free(client)
    with pytest.raises(KeyError), session():
        raise KeyError
    until_free(client)


def test_async_results_run_under_the_lock(client: Client, async_client: AsyncClient) -> None:
    async def feed() -> AsyncIterator[bool]:
        yield AsyncGuard.current().is_held

    async def mail() -> bool:
        return Guard.current().is_held

    @async_client.locked("b")
    async def subscribe() -> AsyncIterator[bool]:
        return feed()

    async def main() -> None:
        assert [state async for state in await subscribe()] == [True]
        await (await async_client.mutex("b").acquire(wait=5)).release()

    asyncio.run(main())
    assert asyncio.run(client.locked("a")(lambda: mail())())
    until_free(client)


def test_a_closed_or_dropped_generator_releases_the_lock(client: Client) -> None:
    closed: Any = client.locked("a")(lambda: held())()
    closed.close()
    until_free(client)
    shared = (number for number in range(3))
    assert next(returned(client, shared)) == 0
    until_free(client)
    assert list(shared) == [1, 2]


def test_an_unread_generator_expires_and_the_original_stays_usable(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_generators, "UNREAD_SECONDS", 0.01)
    shared = (number for number in range(2))
    late = returned(client, shared)
    until_free(client)
    for _ in range(2):
        with pytest.raises(NotHeldError, match="did not start reading or awaiting it within"):
            next(late)
    assert list(shared) == [0, 1]


def test_a_generator_stops_when_its_lock_is_lost(client: Client) -> None:
    rows = client.locked("a")(lambda: held())()
    assert next(rows)
    client.close()
    with pytest.raises(LeaseLostError):
        next(rows)


def start_thread() -> tuple[Any, Any]:
    stop = threading.Event()
    thread = threading.Thread(target=stop.wait, args=(30,), daemon=True)
    thread.start()
    return thread, stop.set


def start_process() -> tuple[Any, Any]:
    process = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    return process, process.communicate


def start_multiprocessing() -> tuple[Any, Any]:
    process = multiprocessing.get_context("fork").Process(target=time.sleep, args=(30,), daemon=True)
    process.start()
    return process, process.kill


# Only Linux reports the age of a process.
@pytest.mark.parametrize("start", [start_thread, start_process, start_multiprocessing])
def test_only_a_new_thread_or_process_keeps_the_lock(start: Any, client: Client) -> None:
    work, stop = client.locked("a")(start)()
    assert not is_free(client)
    stop()
    until_free(client)

    work, stop = start()
    time.sleep(0.03)
    assert returned(client, work) is work
    assert is_free(client) == (start is start_thread or sys.platform == "linux")
    stop()


def test_ordinary_values_are_untouched(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    class Lazy:
        @property  # type: ignore[misc]
        def __class__(self) -> type:
            pytest.fail("the proxy was evaluated")

    class Query:
        def __await__(self) -> Any:
            pytest.fail("the query ran")

    class Broken(Future[None]):
        def done(self) -> bool:
            raise RuntimeError

    cyclic: list[Any] = []
    cyclic.append(cyclic)
    values = [Lazy(), Query(), Broken(), MagicMock(), Mock(spec=Future), Mock(spec=threading.Thread)]
    for value in (*values, cyclic, sys.stdout, caplog.handler, functools.partial(print)):
        assert returned(client, value) is value
        assert is_free(client)
    assert "of type Query. If the object runs later, it does not hold the lock" in caplog.text


def test_inspection_can_be_turned_off(client: Client, async_client: AsyncClient) -> None:
    result = [Future[None](), held()]
    assert client.locked("a", inspect_result=False)(lambda: result)() is result
    assert client.mutex("a").using(wait=0, inspect_result=False)(lambda: result)() is result
    function: Any = lambda: asyncio.sleep(0, result)  # noqa: E731
    assert (
        asyncio.run(async_client.mutex("a").using(wait=0, inspect_result=False)(function)()) is result
    )
    assert asyncio.run(async_client.locked("a", wait=0, inspect_result=False)(function)()) is result
    assert is_free(client)
    with pytest.raises(InvalidArgumentError, match="inspect_result"):
        client.locked("a", inspect_result="no")  # type: ignore[call-overload]
    with pytest.raises(InvalidArgumentError, match="inspect_result"):
        client.mutex("a").using(inspect_result="no")  # type: ignore[arg-type]


def test_keep_until_outlasts_the_block_and_a_release(client: Client) -> None:
    first, second = Future[None](), Future[None]()
    with client.mutex("a") as guard:
        guard.keep_until(first)
        with pytest.raises(InvalidArgumentError, match="must be a future"):
            guard.keep_until(42)
    guard.check()
    guard.keep_until(second)
    first.set_result(None)
    assert not is_free(client)
    second.cancel()
    until_free(client)

    thread, stop = start_thread()
    guard = client.mutex("a").acquire()
    guard.keep_until(thread)
    guard.release()
    assert not is_free(client)
    stop()
    until_free(client)


@pytest.mark.parametrize("failing", ["block", "future", None])
def test_a_job_is_done_only_if_block_and_future_succeed(failing: str | None, client: Client) -> None:
    job, future = client.once("a", 60), Future[None]()
    guard = job.begin()
    assert guard is not None
    with contextlib.suppress(KeyError), guard:
        guard.keep_until(future)
        if failing == "block":
            raise KeyError
    assert not is_free(client)
    if failing == "future":
        future.set_exception(KeyError())
    else:
        future.set_result(None)
    until_free(client)
    assert job.is_done() == (failing is None)


def test_keep_until_takes_a_task(async_client: AsyncClient) -> None:
    async def main() -> None:
        mutex, go_on = async_client.mutex("a"), asyncio.Event()
        async with mutex as guard:
            guard.keep_until(asyncio.create_task(go_on.wait()))
        assert await mutex.try_acquire() is None
        go_on.set()
        assert not await asyncio.wait_for(guard.lost.wait(), 5)
        await (await mutex.acquire(wait=5)).release()

    asyncio.run(main())


def test_a_queued_job_fails_only_if_its_body_has_not_run(client: Client) -> None:
    with client.mutex("a") as guard:
        _scopes.end(_scopes.begin(guard))
        with pytest.raises(InvalidArgumentError, match="has not run"):
            hold_for(held(), guard, function=lambda: held())
        hold_for(held(), guard, inspect_result=False, function=lambda: held())
        hold_for(Future(), guard, inspect_result=False)
        with pytest.raises(InvalidArgumentError, match="generator function"):
            hold_for(held(), guard, function=held)
        with pytest.raises(InvalidArgumentError, match="never awaited"):
            hold_for(asyncio.sleep(0), guard)
    assert is_free(client)
