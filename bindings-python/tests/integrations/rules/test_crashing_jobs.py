"""A run-once job that keeps killing its worker is paused in every queue, and does not multiply."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any

import pytest
from dramatiq import Message
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, crash_worker
from quorlock import Client, Ticket
from redis import Redis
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


@pytest.fixture(scope="module")
def crash_data() -> list[tuple[bytes, int, bytes]]:
    """Returns a lock server's keys after two crashes, so that each test need not start two workers."""
    with Servers(1) as servers, Redis.from_url(servers.urls[0]) as connection:
        for _ in range(2):
            crash_worker(servers.urls)
        node: Any = connection
        keys = [(key, max(node.pttl(key), 0), node.dump(key)) for key in node.scan_iter()]
        return [each for each in keys if each[2] is not None]


@pytest.fixture
def paused(crash_data: Any, nodes: list[str], after_crashes: Any) -> Callable[..., Any]:
    with Redis.from_url(nodes[0]) as node:
        for each in crash_data:
            node.restore(*each)
    return functools.partial(after_crashes, 0)


@pytest.mark.parametrize(
    ("queue", "options"),
    [
        ("celery", {"message": {"expires": 600}}),
        ("celery", {"task": {"expires": 600}, "key": "account"}),
        ("celery", {"message": {"expires": 3600}, "busy_ms": 3_600_000}),
        ("rq", {"message": {"ttl": "10m"}}),
        ("arq", {"message": {"_expires": 600}}),
        ("dramatiq", {"age_limit": 600_000}),
        ("dramatiq", {"age_limit": None, "task": {"max_age": 600_000}}),
        ("dramatiq", {"age_limit": 3_600_000, "message": {"max_age": 600_000}}),
    ],
    ids=str,
)
def test_job_with_a_near_deadline_runs(queue: str, options: dict[str, Any], paused: Any) -> None:
    assert paused(queue, **options).deliver(succeed) == "completed"


@pytest.mark.parametrize(
    ("queue", "options"),
    [
        ("celery", {"task": {"expires": 600}, "message": {"expires": 3600}}),
        ("celery", {"task": {"expires": 600}, "message": {"expires": None}}),
        ("celery", {"message": {"expiration": 600}}),
        ("rq", {"message": {"ttl": 3600}}),
        ("arq", {"message": {"_expires": 3600}}),
        ("dramatiq", {"age_limit": 600_000, "message": {"max_age": 3_600_000}}),
        ("dramatiq", {"age_limit": 600_000, "task": {"max_age": None}}),
        ("dramatiq", {"message": {"max_age": 600_000}}),
    ],
    ids=str,
)
def test_job_without_a_near_deadline_waits(queue: str, options: dict[str, Any], paused: Any) -> None:
    driver = paused(queue, **options)
    assert [driver.deliver(succeed) for _ in range(2)] == ["requeued"] * 2


def test_dramatiq_deadline_counts_from_the_creation_of_the_message(paused: Any) -> None:
    driver = paused("dramatiq", age_limit=3_600_000)
    message = Message.decode(driver.redis.lpop("messages"))
    older = message.copy(message_timestamp=message.message_timestamp - 3_000_000)
    driver.redis.rpush("messages", older.encode())
    assert driver.deliver(succeed) == "completed"


def test_job_with_a_near_deadline_and_a_held_lock_returns_soon(paused: Any) -> None:
    driver = paused("celery", message={"expires": 600})
    assert driver.give_back()
    with driver.client.mutex(LOCK).acquire():
        assert driver.deliver(succeed) == "requeued"
    assert driver.due_in() < 1


def test_rq_job_is_paused_without_a_scheduler(after_crashes: Any) -> None:
    driver = after_crashes(2, "rq", scheduler=False)
    assert driver.deliver(succeed) == "requeued"
    assert 5 < driver.due_in() <= 31
    driver.wait_for(driver.client.break_lock(LOCK, reason="fixed"))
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
