"""Each name that version 2.0.0 has removed raises an error that contains the name."""

from __future__ import annotations

import asyncio
import inspect
from typing import TYPE_CHECKING, Any

import pytest
import redis
import redis.asyncio
from quorlock import AsyncClient, Client, InvalidArgumentError
from quorlock.integrations import arq, celery, dramatiq, rq

if TYPE_CHECKING:
    from collections.abc import Callable


async def result(value: Any) -> Any:
    """Returns the result of a call to either client."""
    return await value if inspect.isawaitable(value) else value


def from_redis(client: Any, **options: Any) -> Any:
    library = redis.asyncio if isinstance(client, AsyncClient) else redis
    return type(client).from_redis(library.Redis(unix_socket_path="/nonexistent"), **options)


async def upgrade(client: Any, **options: Any) -> None:
    guard = await result(client.rwlock("a").upgradeable().acquire())
    try:
        await result(guard.upgrade(**options))
    finally:
        await result(guard.release())


async def node_of(report: Any, name: str) -> Any:
    return getattr((await result(report)).nodes[0], name)


#: Each removed name, and a call that uses it. `c` is a client, and `old` has the name as its only key.
REMOVED: list[tuple[str, Callable[[Any, dict[str, Any]], Any]]] = [
    *((name, lambda c, old: type(c)("memory://a", **old)) for name in ("timeout", "owner", "cohort")),
    *((name, lambda c, old: from_redis(c, **old)) for name in ("timeout", "owner", "cohort")),
    ("timeout", lambda c, old: c.mutex("a").acquire(**old)),
    ("timeout", lambda c, old: c.mutex("a").using(**old)),
    ("timeout", lambda c, old: c.multi(["a", "b"]).acquire(**old)),
    ("timeout", lambda c, old: c.rwlock("a").read().acquire(**old)),
    ("timeout", lambda c, old: c.semaphore("a", 2).acquire(**old)),
    ("timeout", lambda c, old: c.semaphore("a", 2).using(**old)),
    ("timeout", lambda c, old: c.once("a", 60).begin(**old)),
    ("timeout", lambda c, old: c.adopt("ticket", **old)),
    ("timeout", lambda c, old: c.locked("a", **old)),
    ("timeout", lambda c, old: upgrade(c, **old)),
    ("permits", lambda c, old: c.semaphore("a", **old)),
    ("permits", lambda c, _: c.semaphore("a", 2).permits),
    ("won", lambda c, _: c.elect("a").won),
    ("guarded", lambda c, _: node_of(c.inspect("a"), "guarded")),
    ("guarded", lambda c, _: node_of(c.health(), "guarded")),
    ("busy", lambda c, old: celery.locked_task(c, **old)),
    ("busy", lambda c, old: rq.locked_job(c, **old)),
    ("busy", lambda c, old: arq.locked_job(c, **old)),
    ("busy", lambda c, old: dramatiq.QuorlockMiddleware(c, **old)),
]


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(("removed", "call"), REMOVED)
def test_removed_name_is_rejected(
    removed: str, call: Callable[[Any, dict[str, Any]], Any], kind: Any, memory: list[str]
) -> None:
    errors = (TypeError, AttributeError, InvalidArgumentError)
    message = rf"(unexpected keyword argument|has no attribute) '{removed}'|^{removed}: unknown option"

    async def main() -> None:
        client = kind(memory, allow_on_loop=True) if kind is Client else kind(memory)
        # `None` selects an option's default, so it is the value that is most easily ignored.
        for value in (1, None):
            with pytest.raises(errors, match=message):
                await result(call(client, {removed: value}))
        await result(client.close())

    asyncio.run(main())
