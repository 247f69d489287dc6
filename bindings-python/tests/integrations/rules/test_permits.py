"""Jobs that hold both a ticket's lock and a key or permit, and retries of jobs with a limit."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import subprocess
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import pytest
import redis
from acquiring import adopt_ticket
from celery import Celery, Task
from celery.exceptions import Retry
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import Retries
from polling import wait_until
from quorlock import (
    AsyncClient,
    AsyncGuard,
    Client,
    Guard,
    InvalidArgumentError,
    LeaseLostError,
    Ticket,
)
from quorlock.integrations._rules._acquiring import acquire
from quorlock.integrations._rules._jobs import (
    FIELD,
    Delivery,
    JobDone,
    JobRejected,
    JobSkipped,
    Policy,
    WhenHeld,
)
from quorlock.integrations._rules._pairs import covers
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator

PATIENCE = 30


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[str]]:
    with Servers(1) as servers:
        yield servers.urls


def ticket_for(client: Client, name: str = "invoice") -> str:
    return client.mutex(name).acquire().detach(600).encode()


def adopt(client: Client, ticket: str, when_held: WhenHeld = "retry", key: str = "customer") -> Guard:
    return adopt_ticket(client, ticket, Policy(when_held), key=client.semaphore(key, 1))


def is_permit_free(client: Client) -> bool:
    permit = client.semaphore("customer", 1).try_acquire()
    if permit is not None:
        permit.release()
    return permit is not None


def delete(nodes: list[str], pattern: str) -> None:
    with redis.Redis.from_url(nodes[0]) as server:
        (key,) = server.scan_iter(pattern)
        server.delete(key)


@pytest.mark.parametrize("name", ["invoice", "customer"])
def test_a_job_holds_and_releases_both_locks(name: str, client: Client) -> None:
    ticket = ticket_for(client, name)
    with adopt(client, ticket) as guard:
        assert (guard.resource, guard.is_adopted) == (name, True)
        guard.reenter().release()
        assert client.mutex(name).locked()
        assert not is_permit_free(client)
    assert not client.mutex(name).locked()
    with pytest.raises(JobRejected) as redelivery:
        adopt(client, ticket)
    assert not redelivery.value.requeue
    assert is_permit_free(client)


@pytest.mark.parametrize("pattern", ["{0}-invoice", "*{0}-customer*:slots:0"], ids=["ticket", "permit"])
def test_losing_either_lock_reaches_the_job(pattern: str, nodes: list[str]) -> None:
    name = f"blocking{len(pattern)}"
    with Client(nodes) as client:
        ticket = ticket_for(client, f"{name}-invoice")
        guard = adopt(client, ticket, key=f"{name}-customer")
        delete(nodes, pattern.format(name))
        with contextlib.suppress(LeaseLostError):
            guard.extend()
        assert guard.lost.wait(PATIENCE)
        assert not guard.is_held
        with pytest.raises(LeaseLostError):
            guard.check()
        with pytest.raises(LeaseLostError), guard:
            pass
        # Both locks are free, and the job is not recorded as done.
        adopt(client, ticket, key=f"{name}-customer").release()


@pytest.mark.parametrize("pattern", ["{0}-invoice", "*{0}-customer*:slots:0"], ids=["ticket", "permit"])
def test_losing_either_lock_wakes_an_asyncio_job(pattern: str, nodes: list[str]) -> None:
    name = f"asyncio{len(pattern)}"

    async def main() -> None:
        async with AsyncClient(nodes) as client:
            ticket = await (await client.mutex(f"{name}-invoice").acquire()).detach(600)
            semaphore = client.semaphore(f"{name}-customer", 1)
            guard = await acquire(client, ticket.encode(), semaphore, Policy(), Delivery())
            assert isinstance(guard, AsyncGuard)
            lost = asyncio.ensure_future(guard.lost.wait())
            await asyncio.sleep(0)
            delete(nodes, pattern.format(name))
            with contextlib.suppress(LeaseLostError):
                await guard.extend()
            assert await asyncio.wait_for(lost, PATIENCE)
            with pytest.raises(LeaseLostError):
                await guard.__aexit__(None, None, None)

    asyncio.run(main())


def test_unfinished_work_keeps_the_permit(client: Client) -> None:
    work: Future[None] = Future()
    with adopt(client, ticket_for(client)) as guard:
        guard.keep_until(work)
    assert not is_permit_free(client)
    work.set_result(None)
    wait_until("the permit is free", lambda: is_permit_free(client), PATIENCE)


def test_a_skipped_job_releases_its_ticket(client: Client) -> None:
    with client.semaphore("customer", 1), pytest.raises(JobSkipped):
        adopt(client, ticket_for(client), "skip")
    assert not client.mutex("invoice").locked()


def test_a_job_holds_no_permit_while_it_waits_for_its_tickets_lock(client: Client) -> None:
    expired = ticket_for(client)
    client.adopt(Ticket.decode(expired)).abandon()
    newer = ticket_for(client)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(adopt, client, expired, "wait")
        wait_until(
            "a waiter is queued",
            lambda: any(node.waiters for node in client.inspect("invoice").nodes),
            PATIENCE,
        )
        adopt(client, newer).release()
        with waiting.result() as guard:
            assert guard.is_held


@pytest.mark.parametrize("has_ticket", [False, True])
def test_a_celery_retry_keeps_a_ticket_but_no_permit(has_ticket: bool, client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)

    @app.task(base=locked_task(client, key="customer", limit=1), bind=True, shared=False, lazy=False)  # type: ignore[untyped-decorator]
    def task(self: Any) -> None:
        retry = self.retry(countdown=600, throw=False)
        assert not is_permit_free(client)
        raise retry

    headers = {FIELD: ticket_for(client)} if has_ticket else {}
    task.push_request(id="1", called_directly=False, args=(), headers=headers)
    with mock.patch.object(Task, "apply_async") as send, pytest.raises(Retry):
        task()
    assert (FIELD in send.call_args.kwargs["headers"]) == has_ticket
    assert client.mutex("invoice").locked() == has_ticket
    assert is_permit_free(client)


def test_a_celery_retry_that_was_queued_with_its_permit_needs_no_other(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)

    @app.task(base=locked_task(client, key="customer", limit=1, when_held="fail"), shared=False)  # type: ignore[untyped-decorator]
    def task() -> bool:
        return Guard.current().is_adopted

    ticket = client.semaphore("customer", 1).acquire().detach(600).encode()
    assert task.apply(headers={FIELD: ticket}).get() is True


def test_a_dramatiq_retry_keeps_a_ticket_but_no_permit(client: Client) -> None:
    middleware = QuorlockMiddleware(client)
    broker = StubBroker(middleware=[Retries(), middleware])
    actor = dramatiq.actor(broker=broker, lock_key="customer", limit=1)(print)
    message = MessageProxy(actor.message().copy(options={FIELD: ticket_for(client)}))
    middleware.before_process_message(broker, message)
    guard = Guard.current()
    middleware.after_process_message(broker, message, exception=OSError())
    assert not guard.is_held
    assert client.mutex("invoice").locked()
    assert is_permit_free(client)


def test_a_nested_call_shares_the_permit_of_its_job(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)

    @app.task(base=locked_task(client, key="customer", limit=1, when_held="fail"), shared=False)  # type: ignore[untyped-decorator]
    def task(depth: int) -> Any:
        return task(depth - 1) if depth else is_permit_free(client)

    assert task.apply((1,)).get() is False
    assert task.apply((1,), lock_key="invoice").get() is False
    assert is_permit_free(client)


@pytest.mark.parametrize("stale", ["invoice", "account"])
def test_the_fence_rejects_a_stale_token_of_either_lock(stale: str, client: Client) -> None:
    schema = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.executescript(subprocess.check_output(schema, text=True))
        with client.mutex(stale) as other, db:
            other.fence(db.execute, dialect="sqlite")
            # As if a later holder had already written.
            db.execute("UPDATE quorlock_fences SET token = token * 2")
        guard = adopt_ticket(client, ticket_for(client), Policy(), key=client.mutex("account"))
        with pytest.raises(LeaseLostError) as error, guard, db:
            guard.fence(db.execute, dialect="sqlite", done="debit")
        assert error.value.resource == stale
        assert db.execute("SELECT * FROM quorlock_done").fetchall() == []


def test_a_ticket_for_part_of_a_multi_resource_key_does_not_block_the_job(client: Client) -> None:
    key = client.multi(["invoice", "account"])
    with adopt_ticket(client, ticket_for(client), Policy("fail"), key=key) as guard:
        assert guard.is_adopted
        assert covers(guard, key)
        assert client.mutex("account").locked()


def test_a_run_once_key_does_not_replace_a_multi_resource_ticket(client: Client) -> None:
    ticket = client.multi(["invoice", "account"]).acquire().detach(600).encode()
    with pytest.raises(InvalidArgumentError, match="multi-resource lock"):
        adopt_ticket(client, ticket, Policy(), key=client.once("invoice", 600))
    assert not client.mutex("account").locked()


def test_a_mutex_ticket_stays_done_after_the_record_of_its_run_once_key_expires(client: Client) -> None:
    ticket, key = ticket_for(client), client.once("invoice", 1)
    with adopt_ticket(client, ticket, Policy(), key=key):
        pass
    wait_until("the completion record expires", lambda: not key.is_done())
    with pytest.raises(JobDone):
        adopt_ticket(client, ticket, Policy(), key=key)


def test_a_run_once_key_with_a_missing_id_is_rejected_beside_a_ticket(client: Client) -> None:
    ticket = client.mutex("invoice:None:pdf").acquire().detach(600).encode()
    with pytest.raises(InvalidArgumentError, match="None"):
        adopt_ticket(client, ticket, Policy(), key=client.once("invoice:None:pdf", 600))


def test_a_celery_retry_does_not_find_its_key_held_by_the_previous_attempt(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)

    @app.task(base=locked_task(client, key="account"), bind=True, shared=False, lazy=False)  # type: ignore[untyped-decorator]
    def task(self: Any) -> None:
        raise self.retry(countdown=0)

    held: list[bool] = []

    def send(*_: object, **__: object) -> None:
        held.extend(client.mutex(name).locked() for name in ("invoice", "account"))

    task.push_request(id="1", called_directly=False, args=(), headers={FIELD: ticket_for(client)})
    with mock.patch.object(Task, "apply_async", send), pytest.raises(Retry):
        task()
    assert held == [True, False]


def test_a_run_once_key_cannot_have_a_limit(client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="limit"):
        locked_task(client, key=client.once("invoice", 60), limit=2)
