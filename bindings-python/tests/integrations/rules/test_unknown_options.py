"""Clients, decorators and adapters reject an unknown option with an error that contains its name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
import redis
import redis.asyncio
from quorlock import AsyncClient, Client, InvalidArgumentError
from quorlock.integrations import arq, celery, dramatiq, rq

if TYPE_CHECKING:
    from collections.abc import Callable

SOCKET = "/nonexistent"
#: Each call receives a client and the unknown option.
CALLS: dict[str, Callable[[Any, dict[str, Any]], Any]] = {
    "Client": lambda _, option: Client("memory://a", **option),
    "AsyncClient": lambda _, option: AsyncClient("memory://a", **option),
    "from_redis": lambda _, option: Client.from_redis(redis.Redis(unix_socket_path=SOCKET), **option),
    "async from_redis": lambda _, option: AsyncClient.from_redis(
        redis.asyncio.Redis(unix_socket_path=SOCKET), **option
    ),
    "locked": lambda client, option: client.locked("a", **option),
    "celery": lambda client, option: celery.locked_task(client, **option),
    "rq": lambda client, option: rq.locked_job(client, **option),
    "arq": lambda client, option: arq.locked_job(client, **option),
    "dramatiq": lambda client, option: dramatiq.QuorlockMiddleware(client, **option),
}


@pytest.mark.parametrize("call", CALLS)
def test_unknown_option_is_rejected(call: str, memory: list[str]) -> None:
    message = r"unexpected keyword argument 'colour'|^colour: unknown option"
    with Client(memory) as client:
        # `None` selects an option's default, so it is the value that is most easily ignored.
        for value in ("red", None):
            with pytest.raises((TypeError, InvalidArgumentError), match=message):
                CALLS[call](client, {"colour": value})
