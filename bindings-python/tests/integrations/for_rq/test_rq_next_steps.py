"""The dependent jobs and the success callback of a skipped RQ job never get an invented result."""

from __future__ import annotations

import contextlib
import sqlite3
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
import redis
from job_rules import schema
from queue_drivers import UnsubscribedWorker
from quorlock import Guard
from quorlock.integrations.rq import enqueue_locked, give_back, locked_job
from rq import Callback, Queue, Retry, get_current_job
from rq.job import Dependency, Job

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from quorlock import Client
    from servers import Servers

# The queue library emits its own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

charge: Any = None
received: list[object] = []


def receipt() -> None:
    job: Any = get_current_job()
    received.append(job.fetch_dependencies()[0].return_value())


def on_success(_job: Job, _connection: object, result: object) -> None:
    received.append(result)


def on_failure(*_: object) -> None:
    received.append("on_failure")


@pytest.fixture
def queue(broker_and_node: Servers) -> Iterator[Queue]:
    received.clear()
    with redis.Redis.from_url(broker_and_node.urls[0]) as connection:
        yield Queue(connection=connection)


def declare(client: Client, body: Callable[[], object], **options: Any) -> Any:
    global charge
    body.__name__ = body.__qualname__ = "charge"
    charge = locked_job(client, **options)(body)
    return charge


def work(queue: Queue, deliveries: int | None = None) -> None:
    worker = UnsubscribedWorker([queue], connection=queue.connection)
    worker.work(burst=True, max_jobs=deliveries, logging_level="CRITICAL")


def fence_twice() -> int:
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.executescript(schema())
        for _ in range(2):
            with db:
                Guard.current().fence(db.execute, dialect="sqlite", done="payment")
    return 300


CAUSES = {
    "done": "its work is already done",
    "held": "its lock is held",
    "expired": "its ticket has expired",
    "database": "the database shows that it is already done",
}


@contextlib.contextmanager
def skipped_job(cause: str, client: Client, queue: Queue, **options: Any) -> Iterator[Any]:
    once = client.once("payment", 60)
    if cause == "held":
        with client.mutex("payment").acquire():
            yield queue.enqueue(
                declare(client, lambda: 300, key="payment", when_held="skip"), **options
            )
    elif cause == "expired":
        function = declare(client, lambda: 300, expired="skip")
        job: Any = enqueue_locked(queue, client, "payment", function, **options)
        assert give_back(queue, client, job)
        yield job
    elif cause == "database":
        yield enqueue_locked(queue, client, once, declare(client, lambda: fence_twice() + 1), **options)
    else:
        assert declare(client, lambda: 300, key=once)() == 300
        yield queue.enqueue(charge, **options)


@pytest.mark.parametrize("cause", CAUSES)
def test_a_dependent_job_does_not_run_without_the_result(
    cause: str, client: Client, queue: Queue
) -> None:
    with skipped_job(cause, client, queue, retry=Retry(3), on_failure=Callback(on_failure)) as job:
        dependent = queue.enqueue(receipt, depends_on=job)
        work(queue, deliveries=1)
    assert (job.get_status(), dependent.get_status()) == ("failed", "deferred")
    assert not received
    assert CAUSES[cause] in job.latest_result().exc_string
    assert not client.mutex("payment").locked()
    assert client.once("payment", 60).is_done() == (cause in ("done", "database"))


@pytest.mark.parametrize("cause", CAUSES)
def test_no_callback_runs_without_the_result(
    cause: str, client: Client, queue: Queue, caplog: pytest.LogCaptureFixture
) -> None:
    callbacks = {"on_success": Callback(on_success), "on_failure": Callback(on_failure)}
    with skipped_job(cause, client, queue, **callbacks) as job:
        work(queue)
    assert (job.get_status(), received) == ("finished", [])
    assert f"skipped: {CAUSES[cause]}" in caplog.text


def test_a_dependent_job_that_allows_failures_runs(client: Client, queue: Queue) -> None:
    with skipped_job("done", client, queue) as job:
        dependent = queue.enqueue(len, "", depends_on=Dependency([job], allow_failure=True))
        work(queue)
    assert dependent.is_finished


def test_the_next_steps_of_a_function_without_a_result_run(client: Client, queue: Queue) -> None:
    def body() -> None: ...

    declare(client, body, key=client.once("payment", 60))()
    queue.enqueue(receipt, depends_on=queue.enqueue(charge, on_success=Callback(on_success)))
    work(queue)
    assert received == [None, None]


@pytest.mark.parametrize("result", [300, None])
@pytest.mark.parametrize("step", ["dependent", "callback"])
@pytest.mark.parametrize("lock", ["ticket", "key"])
def test_a_redelivery_passes_on_the_result_that_rq_did_not_store(
    lock: str, step: str, result: object, client: Client, queue: Queue
) -> None:
    body = mock.Mock(return_value=result)
    options: Any = {"on_success": Callback(on_success)} if step == "callback" else {}
    if lock == "key":
        function = declare(client, lambda: body(1), key=client.once("payment", 60))
        job: Any = queue.enqueue(function, **options)
    else:
        job = enqueue_locked(queue, client, "payment", declare(client, lambda: body(1)), **options)
    if step == "dependent":
        queue.enqueue(receipt, depends_on=job)
    # The job completes, but no worker stores its result or removes it from the queue.
    job.perform()
    work(queue)
    assert (received, body.call_count) == ([result], 1)


def test_a_redelivery_that_has_lost_its_result_runs_on_failure(client: Client, queue: Queue) -> None:
    function = declare(client, lambda: 300, key=client.once("payment", 60))
    job = queue.enqueue(function, on_failure=Callback(on_failure))
    # The job has no next step yet, so it keeps no result.
    job.perform()
    queue.enqueue(receipt, depends_on=job)
    work(queue)
    assert (job.get_status(), received) == ("failed", ["on_failure"])
