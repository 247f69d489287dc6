"""A run-once job that keeps killing its worker is paused in every queue, and does not multiply."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, crash_worker
from quorlock import Client, Ticket
from rq.scheduler import RQScheduler
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.fixture(scope="module")
def started() -> Iterator[Servers]:
    with Servers(2) as servers:
        yield servers


@pytest.fixture
def nodes(started: Servers) -> list[str]:
    for server in started.servers:
        server.command("FLUSHALL")
    return started.urls[1:]


@pytest.fixture
def after_crashes(started: Servers, nodes: list[str]) -> Iterator[Callable[..., Any]]:
    def prepare(count: int, queue: str, **options: Any) -> Any:
        for _ in range(count):
            crash_worker(nodes)
        driver = stack.enter_context(
            contextlib.closing(DRIVERS[queue](started.urls[0], nodes, options))
        )
        driver.redis.set(RQScheduler.get_locking_key("default"), 1)
        assert driver.publish("once")
        return driver

    with contextlib.ExitStack() as stack:
        yield prepare


async def succeed(_: object) -> None: ...


@pytest.mark.parametrize("queue", DRIVERS)
def test_one_crash_causes_no_pause(queue: str, after_crashes: Any) -> None:
    assert after_crashes(1, queue).deliver(succeed) == "completed"


@pytest.mark.parametrize("options", [{}, {"key": "account"}], ids=str)
@pytest.mark.parametrize("queue", DRIVERS)
def test_paused_job_is_requeued_without_an_attempt_or_a_copy(
    queue: str, options: dict[str, Any], after_crashes: Any
) -> None:
    driver = after_crashes(2, queue, **options)
    for _ in range(2):
        assert driver.deliver(succeed) == "requeued"
        assert 5 < driver.due_in() <= 31
        assert not driver.publish("once")
    assert driver.client.stats().jobs_paused == 2
    assert driver.wait_for(driver.client.inspect(LOCK)).job_pause > 0
    driver.wait_for(driver.client.break_lock(LOCK, reason="fixed"))
    assert driver.deliver(succeed) == "completed"


@pytest.mark.parametrize(
    "options",
    [
        {"when_held": "skip"},
        {"when_held": "fail"},
        {"when_held": "wait", "key": "a"},
        {"expired": "skip"},
    ],
    ids=str,
)
def test_job_runs_if_a_pause_could_drop_or_fail_it(options: dict[str, Any], after_crashes: Any) -> None:
    assert after_crashes(2, "celery", **options).deliver(succeed) == "completed"


def test_rq_job_runs_if_no_scheduler_would_return_it(after_crashes: Any) -> None:
    driver = after_crashes(2, "rq")
    driver.redis.delete(RQScheduler.get_locking_key("default"))
    assert driver.deliver(succeed) == "completed"


def test_handle_with_keep_queued_gets_no_copies_and_warns_once(nodes: list[str]) -> None:
    tickets = [crash_worker(nodes, keep_queued=600) for _ in range(2)]
    events: list[Any] = []
    with Client(nodes, on_event=events.append) as client:
        lock = client.once(LOCK, RETENTION)
        assert lock.publish(Ticket.encode) is None
        assert [row.status for row in client.publish_many([(lock, 1)], print)] == ["held"]
        assert client.handle(tickets[0], lambda _: "paid", keep_queued=600) == "paid"
        wait_until(
            "the release is reported", lambda: sum(each.kind == "released" for each in events) == 3
        )
    assert [each.resource for each in events if each.detail == "job_paused"] == [LOCK]
