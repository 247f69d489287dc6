"""Warnings about values and calls that are valid, but are probably mistakes."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest
from quorlock import AsyncClient, Client
from quorlock._arguments import _mistakes
from scripts import run


@pytest.fixture(autouse=True)
def _forget_warnings() -> None:
    _mistakes._logged.clear()


@pytest.mark.parametrize(
    ("key", "count"),
    [
        *(
            (key, 1)
            for key in ("c:%s", "%05d:c", "%(day)s", "c:$day", "<int:day>", "{{day}}", "{day}:%s")
        ),
        *(
            (key, 0)
            for key in ("day", "{day:%Y-%m-%d}", "{{{day}}}", "{{tag}}", "a%20s%d0", "5%", "$usd")
        ),
    ],
)
def test_placeholder_in_a_key(
    client: Client, caplog: pytest.LogCaptureFixture, key: str, count: int
) -> None:
    for _ in range(2):
        client.locked(key)(lambda day: None)
    assert caplog.text.count("is not replaced") == count


@pytest.mark.parametrize(
    ("ttl", "count"),
    [(30000, 1), (5000.0, 1), (30, 0), (3600, 0), (18000, 0), (timedelta(seconds=30000), 0)],
)
def test_ttl_in_milliseconds(
    client: Client, caplog: pytest.LogCaptureFixture, ttl: Any, count: int
) -> None:
    for _ in range(2):
        client.mutex("a").acquire(ttl=ttl, hold_max=86400).release()
    assert caplog.text.count("is in seconds") == count


def test_ttl_is_checked_for_clients_locks_and_guards(
    memory: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with (
            AsyncClient(memory, ttl=1000) as client,
            client.semaphore("a", 2).using(ttl=2000) as guard,
        ):
            await guard.extend(3000)

    asyncio.run(main())
    assert caplog.text.count("is in seconds") == 3


@pytest.mark.parametrize(("version", "count"), [("0.9.0", 1), ("0.17.0", 0)])
def test_integration_checks_its_library_on_import(version: str, count: int) -> None:
    code, _, err = run(f"""
        import importlib.metadata, logging
        logging.basicConfig()
        importlib.metadata.version = lambda _: {version!r}
        import quorlock.prometheus
    """)
    assert (code, err.count("prometheus-client>=0.17")) == (0, count), err


@pytest.mark.parametrize("limit", [None, 1])
@pytest.mark.parametrize("outer", ["call", "block"])
def test_nested_skip_warns_once_per_function(
    client: Client, outer: str, limit: int | None, caplog: pytest.LogCaptureFixture
) -> None:
    @client.locked("{key}", when_held="skip", limit=limit)
    def inner(key: str) -> str:
        return "ran"

    for key in "ab":
        lock = client.mutex(key) if limit is None else client.semaphore(key, limit)
        if outer == "call":
            assert client.locked(lock)(inner)(key) is None
        else:
            with lock:
                assert inner(key) is None
    assert caplog.text.count("inner was skipped") == 1


def test_skip_because_of_another_holder_does_not_warn(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    job = client.locked("a", when_held="skip")(lambda: "ran")
    with ThreadPoolExecutor(1) as pool, client.mutex("a"):
        assert pool.submit(job).result() is None
    # This guard may belong to another thread by now.
    guard = client.mutex("a").acquire()
    assert client.locked("b")(job)() is None
    guard.release()
    permits = client.semaphore("c", 2)
    guard = permits.acquire()
    with permits:
        assert client.locked(permits, when_held="skip")(lambda: "ran")() is None
    guard.release()
    assert "was skipped" not in caplog.text


def test_async_skip_warns_only_in_the_holding_task(
    async_client: AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @async_client.locked("a", when_held="skip")
    async def inner() -> str:
        return "ran"

    @async_client.locked("a")
    async def outer() -> None:
        assert await asyncio.create_task(inner()) is None
        assert "was skipped" not in caplog.text
        assert await inner() is None

    asyncio.run(outer())
    assert caplog.text.count("inner was skipped") == 1


def test_concurrent_greenlets_do_not_warn() -> None:
    code, out, err = run("""
        import gevent.monkey
        gevent.monkey.patch_all()
        from quorlock import Client
        from quorlock.integrations.rq import locked_job

        client = Client(["memory://"])
        function = client.locked("a", when_held="skip")(lambda: "ran")
        job = locked_job(client, key="a", when_held="skip")(lambda: "ran")
        with client.mutex("a"):
            print(gevent.spawn(function).get(), gevent.spawn(job).get(), job())
    """)
    assert (code, out) == (0, "None None ran\n"), err
    assert "was skipped" not in err
    assert "shares the lock" not in err
