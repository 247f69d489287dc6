"""Sends the rows of a bulk call on an event loop, each in its own task."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from quorlock._bulk._rows import Job, Rows
from quorlock._quorlock import NativeGuard
from quorlock.async_guard import AsyncGuard
from quorlock.options import Span

if TYPE_CHECKING:
    from quorlock.async_client import AsyncClient

# Each concurrent send usually needs its own connection to the broker.
WINDOW = 32

# An event loop refers to its tasks only weakly, and a send that has timed out outlives its call.
_tasks: set[asyncio.Task[None]] = set()


async def send_rows(client: AsyncClient, rows: Rows, wait: Span | None, window: int = WINDOW) -> None:
    """Publishes `rows`. A cancellation also cancels the running sends, and releases their locks."""
    bridge = client._ready()
    publisher = client._native.bulk_publisher(wait=wait)
    sending: set[asyncio.Task[None]] = set()
    interrupted: list[BaseException] = []

    async def send(index: int, native: NativeGuard, job: Job) -> None:
        try:
            rows.succeed(index, await AsyncGuard(client, native)._send(job.send))
        except Exception as error:
            rows.fail(index, error)

    def finish(index: int, native: NativeGuard, task: asyncio.Task[None]) -> None:
        sending.discard(task)
        _tasks.discard(task)
        if task.cancelled():
            # A task that is cancelled before its first step has not released its lock.
            native.abandon()
            interrupted.append(asyncio.CancelledError())
        elif (error := task.exception()) is not None:
            interrupted.append(error)
        publisher.finish(index)

    try:
        publisher.set_window(window)
        wants_rows = True
        while True:
            if wants_rows:
                publisher.add(await rows.read_async())
            wants_rows, steps = await bridge.run(publisher.next())
            for index, native, job in rows.apply(steps):
                task = asyncio.ensure_future(send(index, native, job))
                sending.add(task)
                _tasks.add(task)
                task.add_done_callback(partial(finish, index, native))
            if interrupted:
                raise interrupted[0]
            if not steps and not wants_rows:
                return
    except BaseException as error:
        publisher.close()
        for task in sending:
            task.cancel()
        if sending and not isinstance(error, GeneratorExit):
            await asyncio.wait(sending)
        raise
    finally:
        publisher.close()
