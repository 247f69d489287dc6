"""A lock that is lost before its deadline is not freed under running work."""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import dramatiq
import pytest
import redis
from dramatiq.brokers.stub import StubBroker
from polling import wait_until
from quorlock import (
    Client,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    LockTimeoutError,
    NotHeldError,
    Ticket,
)
from quorlock.compat.redis import Lock
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.dramatiq import QuorlockMiddleware
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# No lock with this TTL expires during a test.
TTL = 120


@pytest.fixture
def break_lock(client: Client) -> Iterator[Callable[[Guard], None]]:
    """Returns a function that starts a break, and waits until the guard reports it."""

    def start(guard: Guard) -> None:
        pool.submit(client.break_lock, guard.resource, reason="test", wait=TTL * 2)
        assert guard.lost.wait(30)

    with ThreadPoolExecutor() as pool:
        yield start
        client.close()


def assert_occupied(client: Client, name: str = "a") -> None:
    with pytest.raises(LockTimeoutError):
        client.mutex(name).acquire(wait=0.2)


@pytest.mark.parametrize("case", ["lost after return", "lost before return", "lost before keep_until"])
def test_a_thread_keeps_a_broken_lock_until_it_ends(
    client: Client, break_lock: Callable[[Guard], None], case: str
) -> None:
    finish = threading.Event()
    guards: list[Guard] = []

    @client.locked("a", ttl=TTL)
    def export() -> threading.Thread:
        guards.append(Guard.current())
        thread = threading.Thread(target=finish.wait, args=(30,), daemon=True)
        thread.start()
        if case != "lost after return":
            break_lock(guards[0])
        if case == "lost before keep_until":
            guards[0].keep_until(thread)
            pytest.fail("keep_until must report the loss")
        return thread

    if case == "lost after return":
        export()
        break_lock(guards[0])
    else:
        with pytest.raises(LeaseLostError):
            export()
    assert_occupied(client)
    finish.set()
    client.mutex("a").acquire().release()


def test_a_future_keeps_the_lock_after_hold_max(client: Client) -> None:
    future: Future[None] = Future()
    with contextlib.suppress(LeaseLostError), client.mutex("a").acquire(ttl=2.5, hold_max=2.5) as guard:
        guard.extend(TTL)
        guard.keep_until(future)
        guard.lost.wait(30)
    assert guard.loss == "hold_limit"
    assert_occupied(client)
    future.set_result(None)
    client.mutex("a").acquire().release()


def test_a_broken_term_blocks_the_next_leader_until_its_deadline(client: Client) -> None:
    with client.elect("a", ttl=1.5) as election:
        with contextlib.suppress(LeaseLostError), election.wait_until_leader() as term:
            deadline = time.monotonic() + term.remaining
        client.break_lock("a", reason="test")
        election.wait_until_leader(30)
        assert time.monotonic() >= deadline


def test_an_interrupted_firing_is_not_recorded(
    client: Client, break_lock: Callable[[Guard], None]
) -> None:
    schedule, due = client.schedule("a"), datetime.now(UTC)
    future: Future[None] = Future()
    guards: list[Guard] = []

    def settle(guard: Guard, _: datetime) -> Future[None]:
        guards.append(guard)
        return future

    schedule.run(settle, due, ttl=TTL)
    break_lock(guards[0])
    future.set_exception(RuntimeError("stopped partway"))
    assert schedule.run(lambda *_: None, due)


def test_releasing_a_lost_once_job_does_not_record_it(client: Client) -> None:
    job = client.once("a", TTL)
    guard = job.begin()
    assert guard is not None
    client.simulate_loss("a")
    with pytest.raises(InvalidArgumentError, match="complete"):
        guard.release()
    assert not job.is_done()


def is_consumed(client: Client, ticket: Ticket) -> bool:
    """Waits until the lock is free, and returns whether the ticket's job is recorded as done."""
    client.mutex("a").acquire().release()
    try:
        client.adopt(ticket, relock=True).abandon()
    except NotHeldError:
        return True
    return False


def test_releasing_a_lost_ticket_does_not_consume_it(client: Client) -> None:
    ticket = client.mutex("a").acquire().detach()
    guard = client.adopt(ticket)
    client.simulate_loss("a")
    guard.release()
    assert not is_consumed(client, ticket)


@pytest.mark.parametrize("releases_first", [True, False])
@pytest.mark.parametrize(
    "loss",
    [pytest.param("hold_limit", marks=pytest.mark.long("real hold limit")), "broken", "simulated"],
)
def test_one_guard_decides_whether_a_lost_job_is_done(
    client: Client, break_lock: Callable[[Guard], None], loss: str, releases_first: bool
) -> None:
    job = client.once("a", TTL)
    guard = job.begin(ttl=1, hold_max=1) if loss == "hold_limit" else job.begin(ttl=TTL)
    assert guard is not None
    guard.extend(TTL)
    inner = guard.reenter()
    if loss == "broken":
        break_lock(guard)
    elif loss == "simulated":
        client.simulate_loss("a")
    assert guard.lost.wait(30)
    # A queue adapter that cannot fail a returned job calls `_finish` even after a loss.
    for end in (guard._finish, inner.abandon) if releases_first else (guard.abandon, inner._finish):
        end()
    first_decides = loss == "hold_limit"
    assert job.is_done() == (releases_first == first_decides)


@pytest.mark.parametrize("is_released", [True, False])
def test_work_kept_after_a_loss_does_not_decide_whether_the_job_is_done(
    client: Client, break_lock: Callable[[Guard], None], is_released: bool
) -> None:
    ticket = client.mutex("a").acquire().detach()
    guard = client.adopt(ticket)
    break_lock(guard)
    future: Future[None] = Future()
    with pytest.raises(LeaseLostError):
        guard.keep_until(future)
    if is_released:
        guard._finish()
        future.cancel()
    else:
        guard.abandon()
        future.set_result(None)
    assert is_consumed(client, ticket) == is_released


def test_a_thread_that_ends_after_a_loss_does_not_consume_its_ticket(
    client: Client, break_lock: Callable[[Guard], None]
) -> None:
    ticket = client.mutex("a").acquire().detach()
    finish = threading.Event()
    thread = threading.Thread(target=finish.wait, args=(30,), daemon=True)
    thread.start()
    with client.adopt(ticket) as guard:
        guard.keep_until(thread)
    break_lock(guard)
    wait_until("the release starts", lambda: guard._is_releasing)
    finish.set()
    assert not is_consumed(client, ticket)


@pytest.mark.parametrize("is_pending", [False, True])
def test_an_actor_that_returns_after_a_loss_is_done_unless_work_is_pending(
    client: Client, break_lock: Callable[[Guard], None], is_pending: bool
) -> None:
    broker, middleware = StubBroker(), QuorlockMiddleware(client)
    broker.add_middleware(middleware)
    actor = dramatiq.actor(actor_name="pay", broker=broker)(lambda: None)
    ticket = client.mutex("a").acquire().detach()
    message = dramatiq.MessageProxy(actor.message().copy(options={FIELD: ticket.encode()}))
    middleware.before_process_message(broker, message)
    break_lock(Guard.current())
    future: Future[None] = Future()
    with pytest.raises(LeaseLostError):
        middleware.after_process_message(broker, message, result=future if is_pending else None)
    future.set_result(None)
    assert is_consumed(client, ticket) != is_pending


def test_a_failed_extension_does_not_free_a_broken_drop_in_lock() -> None:
    with Servers(1) as servers, ThreadPoolExecutor() as pool, Client(servers.urls) as operator:
        with redis.Redis.from_url(servers.urls[0]) as connection:
            lock = Lock(connection, "a", timeout=TTL)
            assert lock.acquire()
            breaking = pool.submit(operator.break_lock, "a", reason="test", wait=TTL * 2)
            wait_until("the lock is lost", lambda: not lock.owned())
            with pytest.raises(redis.exceptions.LockNotOwnedError):
                lock.extend(1)
            assert_occupied(operator)
            with pytest.raises(redis.exceptions.LockNotOwnedError):
                lock.release()
        assert breaking.result(30).outcome == "freed"
