"""A running job keeps its ticket's lock and its key if its client is closed, in every queue."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import pytest
from queue_drivers import DRIVERS
from quorlock import Client
from quorlock.integrations._rules._acquiring import pause, settled

if TYPE_CHECKING:
    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.parametrize("queue", DRIVERS)
def test_job_keeps_its_locks_until_it_ends(queue: str, broker_and_node: Servers) -> None:
    broker, node = broker_and_node.servers
    held: list[str] = []

    async def work(guard: Any) -> None:
        await settled(guard._client.close(0))
        # The client would have freed the locks by now.
        await pause(guard._client, 0.3)
        held.extend(sorted(lock.resource for lock in observer.locks()))
        guard.check()

    with (
        Client(node.url, connect_timeout=30, allow_on_loop=True) as observer,
        contextlib.closing(DRIVERS[queue](broker.url, [node.url], {"key": "account"})) as driver,
    ):
        assert driver.publish("once", 2, None)
        assert driver.deliver(work, again=False) == "requeued"
        assert held == ["account", "payment"]
        assert not list(observer.locks())
