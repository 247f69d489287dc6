"""A locked function's streamed response releases its lock after a disconnect, without a collection."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from typing import TYPE_CHECKING, Any

import pytest
from polling import wait_until
from scripts import run
from starlette.requests import ClientDisconnect
from starlette.responses import StreamingResponse

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from quorlock import AsyncClient, Client


async def endless() -> AsyncIterator[str]:
    while True:
        yield "row"


@pytest.mark.parametrize("spec_version", ["2.3", "2.4"])
@pytest.mark.parametrize("is_async", [False, True])
def test_starlette(
    spec_version: str, is_async: bool, async_client: AsyncClient, client: Client
) -> None:
    @async_client.locked("outer")
    @async_client.locked("inner")
    async def export() -> StreamingResponse:
        return StreamingResponse(endless() if is_async else map(str, itertools.count()))

    async def main() -> None:
        response, is_gone = await export(), asyncio.Event()

        async def receive() -> dict[str, str]:
            await is_gone.wait()
            return {"type": "http.disconnect"}

        async def send(message: Any) -> None:
            if message["type"] == "http.response.body":
                assert await async_client.mutex("outer").locked()
                is_gone.set()
                if spec_version == "2.4":
                    raise ConnectionResetError
                await asyncio.Event().wait()

        with contextlib.suppress(ClientDisconnect):
            await response({"type": "http", "asgi": {"spec_version": spec_version}}, receive, send)
        await asyncio.to_thread(
            wait_until, "the locks are released", lambda: not list(client.locks()), 5
        )
        assert isinstance(response, StreamingResponse)

    asyncio.run(main())


def test_django() -> None:
    """Does what Django's WSGI and ASGI handlers do after a disconnect."""
    program = """
        import asyncio, contextlib
        from django.conf import settings
        from django.http import StreamingHttpResponse
        from quorlock import Client

        settings.configure()
        client = Client("memory://")
        export = client.locked("export")(lambda rows: StreamingHttpResponse(rows))

        blocking = export(row for row in "abc")
        print(next(iter(blocking)), client.mutex("export").locked())
        blocking.close()
        client.mutex("export").acquire(wait=5).release()

        async def rows():
            for row in "abc":
                yield row

        async def send(response):
            async with contextlib.aclosing(aiter(response)) as content:
                print(await anext(content))

        streamed = export(rows())
        asyncio.run(send(streamed))
        client.mutex("export").acquire(wait=5).release()
    """
    assert run(program) == (0, "b'a' True\nb'a'\n", "")
