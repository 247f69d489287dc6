"""All four queues treat an `AlreadyDoneError` that leaves a job as success."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
import subprocess
import sys
from contextlib import closing
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import fakeredis
import pytest
from arq.connections import ArqRedis
from arq.worker import Worker, func
from celery import Celery
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import Retries
from quorlock import AlreadyDoneError, AsyncClient, AsyncGuard, Client, Guard, NotHeldError, Ticket
from quorlock.integrations import arq, rq
from quorlock.integrations._jobs import FIELD
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from rq import Queue, Retry
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("default")


class Ledger:
    """A database in which the payment is already recorded as done."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self.db = db
        self.attempts = 0

    def pay(self) -> str:
        self.attempts += 1
        with self.db:
            Guard.current().fence(self.db.execute, dialect="sqlite", done="payment")
        return "paid"

    async def pay_async(self) -> str:
        self.attempts += 1
        with self.db:
            await AsyncGuard.current().fence(self.db.execute, dialect="sqlite", done="payment")
        return "paid"


@pytest.fixture(scope="module")
def schema() -> str:
    command = [sys.executable, "-m", "quorlock", "schema", "--dialect", "sqlite"]
    return subprocess.check_output(command, text=True)


@pytest.fixture
def ledger(schema: str, client: Client) -> Iterator[Ledger]:
    with closing(sqlite3.connect(":memory:", check_same_thread=False)) as db:
        db.executescript(schema)
        with client.mutex("a") as guard, db:
            guard.fence(db.execute, dialect="sqlite", done="payment")
        yield Ledger(db)


def key_for(client: Client | AsyncClient, key: Any) -> Any:
    """Converts `("once", name)` to a run-once lock of the worker's client."""
    return client.once(key[1], 60) if isinstance(key, tuple) else key


def celery_task(client: Client, body: Callable[[], Any], key: Any) -> Any:
    app = Celery(broker="memory://", set_as_current=False)

    def pay() -> Any:
        return body()

    base = locked_task(client, key=key_for(client, key))
    return app.task(pay, base=base, autoretry_for=(Exception,), shared=False)


def in_celery(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> None:
    result = celery_task(Client(nodes), ledger.pay, key).apply(headers=ticket)
    assert (result.state, result.result) == ("SUCCESS", None)


def in_rq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> None:
    client = Client(nodes)
    function = rq.locked_job(client, key=key_for(client, key))(ledger.pay)
    queue = Queue(connection=fakeredis.FakeRedis(), is_async=False)
    with mock.patch("rq.job.import_attribute", return_value=function):
        job = queue.enqueue("jobs.pay", meta=ticket, retry=Retry(max=2))
    assert (job.get_status(), job.return_value()) == ("finished", None)


def in_arq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, Any]) -> None:
    client = AsyncClient(nodes)

    @arq.locked_job(client, key=key_for(client, key))
    async def pay(ctx: Any) -> str:
        return await ledger.pay_async()

    async def main(url: str) -> None:
        pool: Any = ArqRedis.from_url(url)
        job = await pool.enqueue_job("pay", **ticket)
        worker = Worker(
            [func(pay, name="pay")], redis_pool=pool, burst=True, poll_delay=0.01, handle_signals=False
        )
        await worker.main()
        assert (worker.jobs_complete, worker.jobs_failed, worker.jobs_retried) == (1, 0, 0)
        assert await job.result() is None
        await pool.aclose()

    with Servers(1) as broker:
        asyncio.run(main(broker.urls[0]))


def in_dramatiq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> None:
    retries = Retries(max_retries=2, min_backoff=1, max_backoff=1)
    client = Client(nodes)
    broker = StubBroker(middleware=[retries, QuorlockMiddleware(client)])
    actor = dramatiq.actor(broker=broker, lock_key=key_for(client, key))(ledger.pay)
    broker.enqueue(actor.message().copy(options=ticket))
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=10)
    worker.start()
    try:
        broker.join(actor.queue_name, timeout=30_000)
    finally:
        worker.stop()
    assert not broker.dead_letters


@pytest.mark.parametrize("lock", ["key", "ticket", "key and ticket"])
@pytest.mark.parametrize("run", [in_celery, in_rq, in_arq, in_dramatiq])
def test_job_succeeds_without_a_retry(
    run: Any,
    lock: str,
    ledger: Ledger,
    memory: list[str],
    client: Client,
    caplog: pytest.LogCaptureFixture,
) -> None:
    ticket = {FIELD: client.mutex("a").acquire().detach().encode()} if "ticket" in lock else {}
    with caplog.at_level(logging.INFO, "quorlock"):
        run(memory, ledger, "a" if "key" in lock else None, dict(ticket))

    assert ledger.attempts == 1
    (error,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert "its work is already done" in error.message
    assert not client.mutex("a").locked()
    if ticket:
        with pytest.raises(NotHeldError) as rejected:
            client.adopt(Ticket.decode(ticket[FIELD]))
        assert rejected.value.ticket_state == "spent"


@pytest.mark.parametrize(
    ("published", "key", "errors"),
    [
        ("payment", None, 0),
        (None, ("once", "payment"), 0),
        ("a", ("once", "payment"), 0),
        ("a", "payment", 1),
    ],
)
@pytest.mark.parametrize("run", [in_celery, in_rq, in_arq, in_dramatiq])
def test_only_the_name_of_the_jobs_run_once_lock_is_not_logged(
    run: Any,
    published: str | None,
    key: Any,
    errors: int,
    ledger: Ledger,
    memory: list[str],
    client: Client,
    caplog: pytest.LogCaptureFixture,
) -> None:
    ticket = {FIELD: client.once(published, 60).publish(Ticket.encode)} if published else {}
    run(memory, ledger, key, ticket)

    assert ledger.attempts == 1
    assert caplog.text.count("its work is already done") == errors
    assert client.once(published or "payment", 60).is_done()


def test_celery_batch_continues_after_a_done_item(ledger: Ledger, client: Client) -> None:
    task = celery_task(client, ledger.pay, "a")
    assert task.starmap([(), ()]).apply().get() == [None, None]
    assert ledger.attempts == 2


def test_direct_call_raises_the_error(ledger: Ledger, client: Client, memory: list[str]) -> None:
    @arq.locked_job(AsyncClient(memory), key="a")
    async def pay(ctx: Any) -> str:
        return await ledger.pay_async()

    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    calls: list[Callable[[], Any]] = [
        celery_task(client, ledger.pay, "a"),
        rq.locked_job(client, key="a")(ledger.pay),
        lambda: asyncio.run(pay({})),
        dramatiq.actor(broker=broker, lock_key="a")(ledger.pay),
    ]
    for call in calls:
        with pytest.raises(AlreadyDoneError):
            call()
    assert ledger.attempts == len(calls)
