"""The `limit` option, with the real worker of each queue."""

from __future__ import annotations

import threading
import time
from collections import Counter
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import pytest
from dramatiq.brokers.stub import StubBroker
from limit_workers import LIMIT, WORKERS
from polling import wait_until
from quorlock import AsyncClient, Client, InvalidArgumentError
from quorlock.integrations import arq, rq
from quorlock.integrations._rules import _acquiring
from quorlock.integrations._rules._jobs import Delivery
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorlock import AsyncGuard, Guard

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("default")

BACKLOG = 6
PATIENCE = 60


class Journal:
    """Records the jobs. The jobs of customers whose name starts with "big" run until `gate` is set."""

    def __init__(self) -> None:
        self.gate = threading.Event()
        self.running: Counter[str] = Counter()
        self.peak = 0
        self.done: list[tuple[str, int, int, bool]] = []
        self._mutex = threading.Lock()

    def work(self, customer: str, number: int, retries: int, guard: Guard | AsyncGuard) -> None:
        with self._mutex:
            self.running[customer] += 1
            self.peak = max(self.peak, self.running[customer])
        if customer.startswith("big"):
            self.gate.wait()
        guard.check()
        with self._mutex:
            self.running[customer] -= 1
            self.done.append((customer, number, retries, guard.is_adopted))


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """One server, which is both the broker and the only lock node."""
    with Servers(1) as servers:
        yield servers.urls[0]


@pytest.mark.parametrize("queue", WORKERS)
def test_a_backlog_stays_within_its_limit_and_delays_no_other_key(queue: str, url: str) -> None:
    journal, big, small = Journal(), f"big-{queue}", f"small-{queue}"
    began = time.time()
    tickets = [f"{big}:{number}" if number % 2 else None for number in range(BACKLOG)]
    with (
        mock.patch.object(
            Delivery, "turn_options", autospec=True, side_effect=Delivery.turn_options
        ) as attempts,
        mock.patch.object(_acquiring, "Turn", wraps=_acquiring.Turn) as turns,  # type: ignore[attr-defined]
        Client([url]) as client,
        WORKERS[queue](url, [url], journal.work) as publish,
    ):
        try:
            for number, ticket in enumerate(tickets):
                assert publish(big, number, ticket) is not None
            wait_until(
                "the backlog is in line",
                lambda: turns.call_count >= BACKLOG - LIMIT or journal.peak > LIMIT,
                PATIENCE,
            )
            wait_until("the limit is reached", lambda: journal.peak >= LIMIT, PATIENCE)
            assert journal.peak == LIMIT

            publish(small, 0, None)
            wait_until(
                "the small job finishes", lambda: journal.done == [(small, 0, 0, False)], PATIENCE
            )
            # Other queues and languages share the limit through this semaphore.
            assert client.semaphore(f"customer:{big}", LIMIT).try_acquire() is None
            # A requeued job keeps its ticket, so a duplicate is not published.
            assert publish(big, BACKLOG - 1, tickets[-1]) is None
        finally:
            journal.gate.set()
        wait_until("all jobs finish", lambda: len(journal.done) == BACKLOG + 1, PATIENCE)
        client.semaphore(f"customer:{big}", LIMIT).acquire(permits=LIMIT, wait=PATIENCE).release()
        for ticket in filter(None, tickets):
            client.mutex(ticket).acquire(wait=PATIENCE).release()

    assert journal.peak == LIMIT
    # Each adapter knows when a requeued job became ready, which limits its wait in the worker.
    ready = [call.args[0].ready_at for call in attempts.call_args_list if call.args[0].turn]
    assert began < min(ready) <= max(ready) < time.time()
    expected = [(big, number, 0, ticket is not None) for number, ticket in enumerate(tickets)]
    assert sorted(journal.done[1:]) == expected


def declare(queue: str, nodes: list[str], key: Any, limit: Any) -> None:
    client: Any = (AsyncClient if queue == "arq" else Client)(nodes)
    key = client.mutex("a") if key == "a lock" else key
    if queue == "dramatiq":
        broker = StubBroker(middleware=[QuorlockMiddleware(client)])
        dramatiq.actor(broker=broker, lock_key=key, limit=limit)(print)
    else:
        adapters: Any = {"celery": locked_task, "rq": rq.locked_job, "arq": arq.locked_job}
        adapters[queue.partition("-")[0]](client, key=key, limit=limit)


@pytest.mark.parametrize("queue", WORKERS)
def test_an_invalid_limit_is_rejected_when_the_job_is_declared(queue: str, memory: list[str]) -> None:
    cases = [("a", limit, "integer from 1 to 1000") for limit in (0, 1001, 1.5, "2", True)]
    for key, limit, message in [*cases, (None, 2, "requires a key"), ("a lock", 2, "is a name")]:
        with pytest.raises(InvalidArgumentError, match=message) as raised:
            declare(queue, memory, key, limit)
        assert raised.value.field == "limit"


def test_dramatiq_leaves_the_limit_option_of_another_middleware_alone(client: Client) -> None:
    class Throttle(dramatiq.Middleware):
        @property
        def actor_options(self) -> set[str]:
            return {"limit"}

    broker = StubBroker(middleware=[QuorlockMiddleware(client), Throttle()])
    assert dramatiq.actor(broker=broker, limit="10/s")(len)("ab") == 2
