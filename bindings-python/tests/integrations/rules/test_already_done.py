"""Each queue treats `AlreadyDoneError` as success only for the name of the job's run-once lock."""

from __future__ import annotations

import asyncio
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
from quorlock import AlreadyDoneError, AsyncClient, AsyncGuard, Client, Guard, Ticket
from quorlock.integrations import arq, rq
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from rq import Queue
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


def in_celery(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> bool:
    result = celery_task(Client(nodes), ledger.pay, key).apply(headers=ticket)
    assert result.result is None or isinstance(result.result, AlreadyDoneError)
    return bool(result.successful())


def in_rq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> bool:
    client = Client(nodes)
    function = rq.locked_job(client, key=key_for(client, key))(ledger.pay)
    queue = Queue(connection=fakeredis.FakeRedis(), is_async=False)
    with mock.patch("rq.job.import_attribute", return_value=function):
        job = queue.enqueue("jobs.pay", meta=ticket)
    assert job.return_value() is None
    return bool(job.get_status() == "finished")


def in_arq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, Any]) -> bool:
    client = AsyncClient(nodes)

    @arq.locked_job(client, key=key_for(client, key))
    async def pay(ctx: Any) -> str:
        return await ledger.pay_async()

    async def main(url: str) -> bool:
        pool: Any = ArqRedis.from_url(url)
        await pool.enqueue_job("pay", **ticket)
        worker = Worker(
            [func(pay, name="pay")], redis_pool=pool, burst=True, poll_delay=0.01, handle_signals=False
        )
        await worker.main()
        await pool.aclose()
        return worker.jobs_complete == 1

    with Servers(1) as broker:
        return asyncio.run(main(broker.urls[0]))


def in_dramatiq(nodes: list[str], ledger: Ledger, key: Any, ticket: dict[str, str]) -> bool:
    retries = Retries(max_retries=2, min_backoff=1, max_backoff=1)
    client = Client(nodes)
    broker = StubBroker(middleware=[retries, QuorlockMiddleware(client)])
    actor = dramatiq.actor(broker=broker, lock_key=key_for(client, key))(ledger.pay)
    broker.enqueue(actor.message().copy(options=ticket))
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=10)
    worker.start()
    try:
        broker.join(actor.queue_name, timeout=30_000, fail_fast=False)
    finally:
        worker.stop()
    return not broker.dead_letters


@pytest.mark.parametrize("lock", ["key", "ticket", "key and ticket"])
@pytest.mark.parametrize("run", [in_celery, in_rq, in_arq, in_dramatiq])
def test_job_with_a_mutex_fails(
    run: Any, lock: str, ledger: Ledger, memory: list[str], client: Client
) -> None:
    ticket = {FIELD: client.mutex("payment").acquire().detach().encode()} if "ticket" in lock else {}
    assert not run(memory, ledger, "payment" if "key" in lock else None, dict(ticket))
    assert not client.mutex("payment").locked()
    if ticket:
        assert client.handle(ticket[FIELD], lambda _: "not done") == "not done"


@pytest.mark.parametrize(
    ("published", "key", "succeeds"),
    [
        ("payment", None, True),
        (None, ("once", "payment"), True),
        ("a", ("once", "payment"), True),
        ("a", "payment", False),
        ("a", None, False),
    ],
)
@pytest.mark.parametrize("run", [in_celery, in_rq, in_arq, in_dramatiq])
def test_only_the_name_of_the_jobs_run_once_lock_is_a_success(
    run: Any,
    published: str | None,
    key: Any,
    succeeds: bool,
    ledger: Ledger,
    memory: list[str],
    client: Client,
) -> None:
    ticket = {FIELD: client.once(published, 60).publish(Ticket.encode)} if published else {}
    assert run(memory, ledger, key, ticket) == succeeds
    assert client.once(published or "payment", 60).is_done() == succeeds
    assert ledger.attempts == 1 or not succeeds


def test_celery_batch_continues_after_a_done_item(ledger: Ledger, client: Client) -> None:
    task = celery_task(client, ledger.pay, ("once", "payment"))
    assert task.starmap([(), ()]).apply().get() == [None, None]
    assert ledger.attempts == 1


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
