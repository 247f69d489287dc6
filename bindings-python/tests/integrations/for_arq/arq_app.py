"""The arq worker of the tests."""

from __future__ import annotations

import asyncio
from typing import Any, ClassVar

import deeds
from arq.worker import Retry
from arq_settings import settings_for
from quorlock import AsyncGuard
from quorlock.integrations.arq import locked_job

# The worker of arq 0.25 expects a current event loop, which Python does not create on demand.
# arq 0.28 creates the loop, but requires an older redis-py than the other tests use.
asyncio.set_event_loop(asyncio.new_event_loop())

client = deeds.async_client()


@locked_job(client, busy_delay=0.5, expired="fail")
async def job(ctx: dict[str, Any], kind: str) -> None:
    try:
        # The loop stays free, as an arq job's should.
        guard = AsyncGuard.current()
        await asyncio.to_thread(deeds.work, kind, guard)
    except OSError:
        raise Retry(defer=0.2) from None


@locked_job(client)
async def nested(ctx: dict[str, Any], depth: str) -> None:
    deeds.tell(f"begun nested {depth} under {AsyncGuard.current().resource}")
    if depth == "outer":
        await nested(ctx, "inner")


class WorkerSettings:
    """What `arq` runs."""

    functions: ClassVar[list[Any]] = [job, nested]
    redis_settings = settings_for(deeds.BROKER)
    poll_delay = 0.05
    max_tries = 20
