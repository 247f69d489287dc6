"""Warnings about values that are valid, but are probably mistakes."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Any

import pytest
from quorlock import AsyncClient, Client, _mistakes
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
