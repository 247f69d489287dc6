"""Releases the lock of a streamed response when its web framework has stopped sending it.

After a disconnect, Starlette and Django do not close the wrapper of the response's generator. Its lock
would be renewed until the garbage collector finds the response. Flask closes the wrapper itself.
"""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any

from quorlock._results._generators import LockedAsyncGenerator, LockedGenerator

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

__all__: list[str] = []

_BODIES = "_quorlock_bodies"


def stop_with_response(response: Any, body: object) -> None:
    """Makes `response` stop `body` when sending ends, by changing its class to a subclass."""
    if not isinstance(body, (LockedGenerator, LockedAsyncGenerator)):
        return
    attributes = vars(response)
    if _BODIES not in attributes:
        response.__class__ = _stopping(response.__class__)
    # Middleware can replace the body, and nested locked functions each wrap it.
    attributes.setdefault(_BODIES, []).append(body)


@functools.cache
def _stopping(kind: type[Any]) -> type[Any]:
    async def call(response: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await kind.__call__(response, *args, **kwargs)
        finally:
            await _stop_async(response)

    async def iterate(response: Any) -> AsyncGenerator[Any]:
        try:
            async with contextlib.aclosing(kind.__aiter__(response)) as parts:
                async for part in parts:
                    yield part
        finally:
            await _stop_async(response)

    def close(response: Any) -> None:
        try:
            kind.close(response)
        finally:
            for body in vars(response)[_BODIES]:
                if isinstance(body, LockedGenerator):
                    body.stop()

    is_django = hasattr(kind, "streaming_content")
    methods = {"__aiter__": iterate, "close": close} if is_django else {"__call__": call}
    return type(kind.__name__, (kind,), {"__module__": kind.__module__, "__slots__": (), **methods})


async def _stop_async(response: Any) -> None:
    async with contextlib.AsyncExitStack() as stack:
        for body in reversed(vars(response)[_BODIES]):
            if isinstance(body, LockedAsyncGenerator):
                stack.push_async_callback(body.stop)
