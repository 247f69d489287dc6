"""Automatic renewal: hold a lock for longer than its TTL.

The TTL is how long the lock stays held after this process crashes. It does not limit how long the
work can take. Renewal runs on a background thread, so it continues while your code blocks.
"""

from __future__ import annotations

import asyncio
import time

from nodes import nodes
from quorlock import AsyncClient

TTL = 1.0


async def main() -> None:
    """Holds the lock for four times the TTL."""
    async with AsyncClient(nodes()) as client:
        guard = await client.mutex("example:report").acquire(
            ttl=TTL,
            wait=10,
            # Limit the total hold time, so that a hung process cannot keep the lock forever.
            hold_max=60,
            on_lost=lambda guard: print(f"lock lost, stop working: {guard.loss}"),
        )
        for step in range(1, 5):
            # Block the event loop on purpose, to simulate a long computation.
            time.sleep(TTL)  # noqa: ASYNC251
            guard.check()
            print(f"{step * TTL:.1f} s of work, valid for another {guard.remaining:.3f} s")
        released = await guard.release()
        print(f"held the lock for 4x its TTL, result: {released.result}")


asyncio.run(main())
