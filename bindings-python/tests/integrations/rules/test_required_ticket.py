"""`unlocked="fail"` with a key, in Celery, RQ, arq and Dramatiq."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import pytest
from celery import Celery
from queue_drivers import DRIVERS, LOCK, Declined, Driver
from quorlock import Client, Guard, NotHeldError
from quorlock.integrations import rq
from quorlock.integrations.celery import locked_task
from rq.job import Job

if TYPE_CHECKING:
    from collections.abc import Iterator

    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

KEY = "account"


@pytest.fixture
def other(memory: list[str]) -> Iterator[Client]:
    with Client(memory, allow_on_loop=True) as client:
        yield client


@pytest.fixture(params=DRIVERS)
def driver(
    request: pytest.FixtureRequest, broker_and_node: Servers, memory: list[str]
) -> Iterator[Driver]:
    options = {"key": KEY, "unlocked": "fail"}
    with contextlib.closing(DRIVERS[request.param](broker_and_node.urls[0], memory, options)) as opened:
        yield opened


async def succeed(_: object) -> None: ...


async def decline(_: object) -> None:
    raise Declined


def resource(*_: object) -> str:
    return Guard.current().resource


@pytest.mark.parametrize("has_rate", [False, True])
def test_a_job_without_a_ticket_fails_before_it_runs(driver: Driver, has_rate: bool) -> None:
    runs = []

    async def work(guard: object) -> None:
        runs.append(guard)

    if has_rate:
        driver.options["rate"] = lambda *_: driver.client.rate("api", 5, per=1)
    driver.publish("none")
    assert (driver.deliver(work), runs) == ("failed", [])


def test_a_job_with_a_ticket_also_holds_its_key(driver: Driver, other: Client) -> None:
    held = []

    async def work(_: object) -> None:
        held.extend(other.mutex(name).locked() for name in (LOCK, KEY))

    driver.publish("once")
    assert (driver.deliver(work), held) == ("completed", [True, True])


@pytest.mark.parametrize("kind", ["mutex", "once"])
def test_a_requeue_and_a_retry_keep_the_ticket(driver: Driver, other: Client, kind: str) -> None:
    driver.publish(kind, attempts=2)
    with other.mutex(KEY):
        assert driver.deliver(succeed) == "requeued"
    assert driver.deliver(decline) == "retried"
    assert driver.deliver(succeed) == "completed"


def test_a_direct_call_acquires_the_key(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(resource, base=locked_task(client, key=KEY, unlocked="fail"), shared=False)
    job = rq.locked_job(client, key=KEY, unlocked="fail")(resource)
    assert [task(), task.apply().get(), job()] == [KEY] * 3


def test_an_rq_callback_fails_without_advice_to_add_a_key(client: Client) -> None:
    callback = rq.locked_job(client, key=KEY, unlocked="fail")(resource)
    connection: Any = object()
    with pytest.raises(NotHeldError, match="Its key is not enough"):
        callback(Job("1", connection=connection), connection)
