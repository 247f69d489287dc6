"""A finished job whose lock has vanished reports the loss, and is neither failed nor repeated."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from queue_drivers import DRIVERS, settled

if TYPE_CHECKING:
    from quorlock import AsyncGuard, Guard
    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.parametrize(
    ("kind", "worker", "releases"),
    [
        ("mutex", {}, False),
        ("mutex", {}, True),
        ("once", {}, False),
        ("none", {"key": "account"}, False),
        ("once", {"key": "account", "key_is_once": True}, False),
    ],
)
@pytest.mark.parametrize("queue", DRIVERS)
def test_finished_job_completes(
    queue: str,
    kind: str,
    worker: dict[str, Any],
    releases: bool,
    broker_and_node: Servers,
    caplog: pytest.LogCaptureFixture,
) -> None:
    broker, node = broker_and_node.servers

    async def work(guard: Guard | AsyncGuard | None) -> None:
        node.command("FLUSHDB")
        if releases and guard is not None:
            await settled(guard.release())

    with contextlib.closing(DRIVERS[queue](broker.url, [node.url], worker)) as driver:
        assert driver.publish(kind, 2, None)
        assert driver.deliver(work, again=False) == "completed"
        assert kind != "once" or not driver.publish(kind, 2, None)
        wait_until("the loss is logged", lambda: "(majority)" in caplog.text)
