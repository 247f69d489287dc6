"""Releases the lock of a streamed response when its web framework has stopped sending it.

After a disconnect, Starlette and Django do not close the wrapper of the response's generator. Its lock
would be renewed until the garbage collector finds the response. Flask closes the wrapper itself.
"""

import contextlib
from collections.abc import AsyncGenerator
from typing import Any

from quorlock._results._generators import LockedAsyncGenerator, LockedGenerator

__all__: list[str] = []

_BODIES = "_quorlock_bodies"
_subclasses: dict[type[Any], type[Any]] = {}


def stop_with_response(response: Any, body: object) -> None:
    """Makes `response` stop `body` when sending ends, by changing its class to a subclass."""
    if not isinstance(body, (LockedGenerator, LockedAsyncGenerator)):
        return
    if not hasattr(response, _BODIES):
        kind = response.__class__
        response.__class__ = _subclasses.get(kind) or _subclasses.setdefault(kind, _stopping(kind))
        setattr(response, _BODIES, [])
    # Middleware can replace the body, and nested locked functions each wrap it.
    getattr(response, _BODIES).append(body)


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
            for body in getattr(response, _BODIES):
                if isinstance(body, LockedGenerator):
                    body.stop()

    is_django = hasattr(kind, "streaming_content")
    methods = {"__aiter__": iterate, "close": close} if is_django else {"__call__": call}
    return type(kind.__name__, (kind,), {"__module__": kind.__module__, "__slots__": (), **methods})


async def _stop_async(response: Any) -> None:
    async with contextlib.AsyncExitStack() as stack:
        for body in reversed(getattr(response, _BODIES)):
            if isinstance(body, LockedAsyncGenerator):
                stack.push_async_callback(body.stop)
