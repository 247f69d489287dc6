"""`simulate_loss` for both clients: loses a lock, and waits until the loss has been reported.

The engine marks the guards as lost immediately. It then queues their notifications and removes their
keys on its own thread. An engine call that starts afterwards finishes after both steps.
"""

from __future__ import annotations

import contextlib
import threading
import warnings
from concurrent.futures import Future
from typing import TYPE_CHECKING

from quorlock.errors import QuorlockError

if TYPE_CHECKING:
    from quorlock.async_client import AsyncClient
    from quorlock.client import Client

__all__: list[str] = []

# The maximum wait for the callback thread. A callback may wait for the caller of `simulate_loss`.
_CALLBACK_SECONDS = 10.0


def simulate_loss(client: Client, name: str) -> int:
    """Loses the locks of a blocking client that have this name, and returns their number."""
    client._ready()
    count = client._native.simulate_loss(name)
    with contextlib.suppress(QuorlockError):
        client._run(client._native.is_locked, name)
    if not _wait_for_callbacks(client, name):
        warnings.warn(
            f"simulate_loss stopped waiting for callbacks after {_CALLBACK_SECONDS:g}s, because an "
            "on_lost or on_event callback is blocked. If the callback waits for the thread that "
            "calls simulate_loss, call simulate_loss from another thread",
            RuntimeWarning,
            stacklevel=3,
        )
    return count


def _wait_for_callbacks(client: Client, name: str) -> bool:
    """Waits until the callback thread has run the queued callbacks. Returns `False` on timeout."""
    if client._inbox.threads <= {threading.current_thread()}:
        return True
    # The thread resolves the results in a batch before it runs that batch's callbacks. Only the second
    # result shows that the callbacks have returned.
    return _reach_callback_thread(client, name) and _reach_callback_thread(client, name)


def _reach_callback_thread(client: Client, name: str) -> bool:
    """Sends the result of a read-only call to the callback thread. Returns whether it arrived."""
    arrived = threading.Event()
    result: Future[object] = Future()
    result.add_done_callback(lambda _: arrived.set())
    client._inbox.bridge.begin(client._native.is_locked(name), result)
    return arrived.wait(_CALLBACK_SECONDS)


async def simulate_loss_async(client: AsyncClient, name: str) -> int:
    """Loses the locks of an asyncio client that have this name, and returns their number."""
    bridge = client._ready()
    count = client._native.simulate_loss(name)
    # This task resumes after the bridge has run the callbacks that were queued before the result.
    with contextlib.suppress(QuorlockError):
        await bridge.run(client._native.is_locked(name))
    return count
