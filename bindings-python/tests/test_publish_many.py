"""`publish_many` on both clients. `integrations/rules/test_publishing_many.py` covers the adapters."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from quorlock import (
    AsyncClient,
    Client,
    ClientClosedError,
    InvalidArgumentError,
    LockTimeoutError,
    PublishError,
    PublishResult,
    Ticket,
)
from quorlock._bulk import _blocking, _rows

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

PATIENCE = 30


def echo(_: Ticket, data: Any) -> Any:
    return data


def rows(client: Any, numbers: Iterable[int]) -> list[Any]:
    return [(client.mutex(f"job:{number}"), number) for number in numbers]


def statuses(results: list[PublishResult[Any]]) -> list[str]:
    return [result.status for result in results]


def held(client: Client) -> list[str]:
    return sorted(lock.resource for lock in client.locks())


@pytest.fixture(params=["blocking", "asyncio"])
def publisher(request: pytest.FixtureRequest, client: Client, async_client: AsyncClient) -> Any:
    return client if request.param == "blocking" else async_client


def run(result: Any) -> Any:
    return asyncio.run(result) if asyncio.iscoroutine(result) else result


@pytest.fixture(autouse=True)
def _ignore_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps a pause of the machine from counting as a slow iterator or a hanging send."""
    monkeypatch.setattr(_rows, "_READ_SECONDS", PATIENCE)
    monkeypatch.setattr(_blocking, "_STALL_SECONDS", PATIENCE)


@pytest.fixture
def quick_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_blocking, "_STALL_SECONDS", 0.01)


@pytest.mark.long("the other sends must finish within a TTL of 1 s")
def test_a_lock_that_expires_behind_a_slow_send_is_acquired_again() -> None:
    def send(ticket: Ticket, number: int) -> bool:
        if number == 100:
            wait_until("the next lock expires", lambda: client.inspect("job:101").state == "free")
        return client.inspect(ticket.resource).state == "held"

    with Client("memory://", ttl=1) as client:
        jobs = [(client.once(f"job:{number}", 60), number) for number in range(130)]
        results = client.publish_many(jobs, send)
        # Only the rows that were acquired before the slow send need a second attempt.
        assert client.stats().acquired <= 130 + 30
    assert [result.value for result in results[101:]] == [True] * 29


def test_each_row_gets_its_status_in_order(publisher: Any, client: Client) -> None:
    error = OSError("redis://:secret@broker is down")

    def send(ticket: Ticket, data: str) -> float:
        if data.startswith("broken"):
            raise error
        return ticket.ttl

    client.once("queued", 60).publish(str)
    with client.once("done", 60).begin() or pytest.fail("the job is new"):
        pass
    names = ["broken", "queued", "new", "done", "new", "broken too"]
    jobs = [(publisher.once(name, 60), name) for name in names]
    with pytest.raises(PublishError, match=r"^2 of 6 jobs .* 'broken': OSError$") as raised:
        run(publisher.publish_many(jobs, send, ticket_ttl=500, delay=100))

    assert raised.value.results == [
        PublishResult("broken", "failed", None, error),
        PublishResult("queued", "held"),
        PublishResult("new", "published", 600),
        PublishResult("done", "done"),
        PublishResult("new", "held"),
        PublishResult("broken too", "failed", None, error),
    ]
    assert held(client) == ["new", "queued"]
    assert 500 < (client.inspect("new").nodes[0].remaining or 0) <= 600
    assert raised.value.__cause__ is error
    assert "secret" not in repr(raised.value)


def test_the_error_can_be_pickled_whatever_its_results_contain(client: Client) -> None:
    def send(_: Ticket, number: int) -> object:
        if number > 1:
            raise OSError(threading.Lock() if number == 2 else "down")
        return number or threading.Lock()

    with pytest.raises(PublishError) as raised:
        client.publish_many(rows(client, range(4)), send)
    results = pickle.loads(pickle.dumps(raised.value)).results
    assert [result.value for result in results] == [None, 1, None, None]
    assert [type(result.error) for result in results[2:]] == [RuntimeError, OSError]


def test_an_invalid_row_fails_alone(publisher: Any, memory: list[str]) -> None:
    foreign = type(publisher)(memory).mutex("a")
    invalid = [None, ("a", 1), (publisher.mutex("a"),), (foreign, 1), (publisher.once("b", 0), 1)]
    with pytest.raises(PublishError) as raised:
        run(publisher.publish_many([*invalid, *rows(publisher, [1])], echo))
    *failed, last = raised.value.results

    assert [type(result.error) for result in failed] == [InvalidArgumentError] * len(invalid)
    assert [result.name for result in failed] == [None, None, None, None, "b"]
    assert "must be a (lock, data) tuple" in str(failed[0].error)
    assert last == PublishResult("job:1", "published", 1)


@pytest.mark.parametrize(
    "wrong",
    [
        {"jobs": "a"},
        {"send": None},
        {"ticket_ttl": 600_000},
        {"delay": -1},
        {"expires": "1"},
        {"wait": "1"},
        {"wait": 1e12},
    ],
    ids=str,
)
def test_an_invalid_argument_is_raised(wrong: dict[str, Any], publisher: Any) -> None:
    with pytest.raises(InvalidArgumentError) as error:
        run(publisher.publish_many(**{"jobs": rows(publisher, [1]), "send": echo, **wrong}))
    assert [error.value.argument] == list(wrong)


def test_a_closed_client_raises(publisher: Any) -> None:
    assert run(publisher.publish_many([], echo)) == []
    run(publisher.close())
    with pytest.raises(ClientClosedError):
        run(publisher.publish_many(rows(publisher, [1]), echo))


def test_a_failed_confirmation_is_logged(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    with contextlib.suppress(ClientClosedError):
        client.publish_many(rows(client, [1]), lambda *_: client.close())
    assert "the job was sent" in caplog.text


def test_an_iterator_is_read_lazily_and_its_error_is_raised_last(
    publisher: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_rows, "BATCH_ROWS", 4)
    read: list[int] = []
    read_at_send: list[int] = []

    def jobs() -> Iterator[Any]:
        for row in rows(publisher, range(10)):
            read.append(row[1])
            yield row
        raise LookupError

    with pytest.raises(LookupError):
        run(publisher.publish_many(jobs(), lambda *_: read_at_send.append(len(read))))
    assert len(read_at_send) == 10
    assert read_at_send[0] < 10


def test_an_asynchronous_iterable_needs_the_asyncio_client(
    client: Client, async_client: AsyncClient
) -> None:
    async def jobs() -> AsyncIterator[Any]:
        for row in rows(async_client, range(3)):
            await asyncio.sleep(0)
            yield row

    assert [result.value for result in run(async_client.publish_many(jobs(), echo))] == [0, 1, 2]
    wrong: Any = jobs()
    with pytest.raises(InvalidArgumentError, match="requires AsyncClient"):
        client.publish_many(wrong, echo)


def test_schedulers_with_opposite_orders_send_each_job_once(memory: list[str]) -> None:
    both_sending, sent = threading.Barrier(2, timeout=PATIENCE), list[int]()

    def schedule(numbers: range) -> list[str]:
        def send(_: Ticket, number: int) -> None:
            if number == numbers[0]:
                both_sending.wait()
            sent.append(number)

        with Client(memory) as client:
            return statuses(client.publish_many(rows(client, numbers), send))

    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(schedule, [range(200), range(199, -1, -1)])
    assert sorted(sent) == list(range(200))
    assert all({*pair} == {"published", "held"} for pair in zip(first, second[::-1], strict=True))


@pytest.mark.usefixtures("quick_stall")
def test_extra_threads_continue_while_sends_hang(memory: list[str]) -> None:
    # The call must not rely on the TTL to notice that a send has finished.
    client = Client(memory, ttl=3000)
    tenant, last_sent = contextvars.ContextVar[str]("tenant"), threading.Event()
    tenant.set("acme")

    def send(_: Ticket, number: int) -> tuple[str, threading.Thread]:
        if number < 2:
            assert last_sent.wait(PATIENCE)
        elif number == 99:
            last_sent.set()
        return tenant.get(), threading.current_thread()

    results = client.publish_many(rows(client, range(100)), send, threads=8)
    values: list[Any] = [result.value for result in results]
    tenants, threads = zip(*values, strict=True)
    assert set(tenants) == {"acme"}
    assert threads[0] is threading.current_thread()
    assert len(set(threads[:3])) == 3
    assert "quorlock-publish" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.usefixtures("quick_stall")
def test_only_the_callers_thread_reads_an_iterator(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_rows, "BATCH_ROWS", 2)
    readers, second_sent = set[int](), threading.Event()

    def jobs() -> Iterator[Any]:
        for row in rows(client, range(6)):
            readers.add(threading.get_ident())
            yield row

    def send(_: Ticket, number: int) -> None:
        if number == 0:
            assert second_sent.wait(PATIENCE)
            # An extra thread that reads rows would do so now.
            threading.Event().wait(0.05)
        second_sent.set()

    assert statuses(client.publish_many(jobs(), send, threads=8)) == ["published"] * 6
    assert readers == {threading.get_ident()}


@pytest.mark.usefixtures("quick_stall")
def test_the_default_starts_no_extra_thread(client: Client) -> None:
    results = client.publish_many(
        rows(client, range(2)), lambda *_: [thread.name for thread in threading.enumerate()]
    )
    assert not any("quorlock-publish" in (result.value or ()) for result in results)
    with pytest.raises(InvalidArgumentError, match="threads"):
        client.publish_many([], echo, threads=0)


@pytest.mark.long("each send must finish within a quarter of a TTL of 2 s")
def test_locks_that_were_acquired_ahead_are_renewed_if_the_sends_slow_down(memory: list[str]) -> None:
    def send(*_: object) -> None:
        sent.append(None)
        if slow or client.stats().acquired - len(sent) > 30:
            slow.append(threading.Event().wait(0.1 if len(slow) < 30 else 0))

    sent, slow = list[None](), list[bool]()
    with Client(memory, ttl=2) as client:
        jobs = [(client.once(f"job:{number}", 60), number) for number in range(300)]
        assert statuses(client.publish_many(jobs, send)) == ["published"] * 300
        assert len(slow) > 30
        assert client.stats().acquired == 300


class SoftTimeLimitExceeded(Exception):
    """Has the name of the error with which Celery interrupts a task."""


@pytest.mark.parametrize("interruption", [KeyboardInterrupt, SoftTimeLimitExceeded])
def test_an_interruption_releases_the_unsent_locks(
    interruption: type[BaseException], client: Client
) -> None:
    sent: list[str] = []

    def send(ticket: Ticket, _: int) -> None:
        if len(sent) == 50:
            raise interruption
        sent.append(ticket.resource)

    with pytest.raises(interruption) as caught:
        client.publish_many(rows(client, range(300)), send, ticket_ttl=600)
    # `caught` keeps the call's frames alive, so garbage collection cannot release the locks.
    wait_until("only the sent jobs have locks", lambda: held(client) == sorted(sent))
    assert caught.traceback


@pytest.mark.long("the other sends must finish within a TTL of 1 s")
def test_a_hanging_asynchronous_send_fails_its_row_and_continues(memory: list[str]) -> None:
    async def main() -> None:
        client, reconnected, sent = AsyncClient(memory, ttl=1), asyncio.Event(), asyncio.Event()

        async def send(_: Ticket, number: int) -> None:
            if number == 0:
                await reconnected.wait()
                sent.set()

        with pytest.raises(PublishError) as raised:
            await client.publish_many(rows(client, range(3)), send)
        results = raised.value.results
        assert statuses(results) == ["failed", "published", "published"]
        assert isinstance(results[0].error, LockTimeoutError)
        reconnected.set()
        await asyncio.wait_for(sent.wait(), PATIENCE)

    asyncio.run(main())


@pytest.mark.parametrize("steps", range(8))
def test_cancellation_releases_every_lock(
    steps: int, async_client: AsyncClient, client: Client
) -> None:
    async def main() -> BaseException:
        call = asyncio.ensure_future(
            async_client.publish_many(rows(async_client, range(100)), lambda *_: asyncio.Event().wait())
        )
        for _ in range(steps):
            await asyncio.sleep(0)
            # Let the engine acquire locks between two iterations of the loop.
            threading.Event().wait(0.005)
        call.cancel()
        with pytest.raises(asyncio.CancelledError) as cancelled:
            await call
        assert asyncio.all_tasks() == {asyncio.current_task()}
        await asyncio.to_thread(wait_until, "all locks are released", lambda: not held(client), 5)
        return cancelled.value

    asyncio.run(main())
