"""Plain calls of `Rate` and `AsyncRate`."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from typing import Any

import pytest
from quorlock import (
    AsyncClient,
    Client,
    ClientClosedError,
    InvalidArgumentError,
    LockContendedError,
    LockTimeoutError,
)
from servers import Servers

HOUR = 3600


def test_a_rate_allows_its_limit_and_then_raises_without_waiting(client: Client) -> None:
    rate = client.rate("api", 2, per=timedelta(hours=1))
    assert (rate.name, rate.limit, rate.per) == ("api", 2, HOUR)
    assert repr(rate) == "<Rate 'api', 2 per 3600 s>"
    rate.acquire()
    with pytest.raises(ZeroDivisionError), rate:
        raise ZeroDivisionError
    with pytest.raises(LockContendedError):
        rate.acquire(wait=0)
    with pytest.raises(LockTimeoutError):
        rate.acquire(wait=HOUR / 2)
    client.rate("other", 2, per=HOUR).acquire(wait=0)


def test_an_async_rate_shares_its_starts_and_can_be_cancelled(
    client: Client, async_client: AsyncClient
) -> None:
    async def main() -> None:
        rate = async_client.rate("api", 1, per=HOUR)
        async with rate:
            pass
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(rate.acquire(wait=2 * HOUR), 0.05)

    asyncio.run(main())
    with pytest.raises(LockContendedError):
        client.rate("api", 1, per=HOUR).acquire(wait=0)


@pytest.mark.parametrize(
    ("name", "limit", "per", "argument"),
    [
        ("", 1, 1, "name"),
        (7, 1, 1, "name"),
        ("api", 0, 1, "limit"),
        ("api", 1_000_001, 1, "limit"),
        ("api", 1.5, 1, "limit"),
        ("api", 1, 0.009, "per"),
        ("api", 1, timedelta(days=32), "per"),
        ("api", 1, float("nan"), "per"),
        ("api", 1, "1s", "per"),
    ],
)
def test_an_invalid_rate_raises_when_it_is_created(
    name: Any, limit: Any, per: Any, argument: str, client: Client, async_client: AsyncClient
) -> None:
    for each in (client, async_client):
        with pytest.raises(InvalidArgumentError) as raised:
            each.rate(name, limit, per=per)
        assert raised.value.argument == argument


def test_a_plain_call_rejects_a_placeholder(client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match="placeholder"):
        client.rate("api:{tenant}", 1, per=1).acquire()
    with pytest.raises(InvalidArgumentError, match="placeholder"):
        client.rate("api:{tenant}", 1, per=1).pause(1)


def paused_for(client: Client) -> float:
    """Returns the seconds that are left of the pause of the rate `api`, up to 15 minutes."""
    return float(client.rate("api", 5, per=1)._run(client._native.rate_for_job, "job", "", False))


@pytest.mark.parametrize(
    ("duration", "seconds"),
    [
        (300, 300),
        (300.0005, 300),
        (timedelta(minutes=5), 300),
        ("300", 300),
        (" 300.5 ", 300.5),
        (b"300", 300),
        *((header, 60) for header in (None, "", "soon", "nan", "86401", "5, 5", b"\xff", "\udcff")),
    ],
    ids=ascii,
)
def test_a_pause_takes_a_duration_or_a_header(client: Client, duration: Any, seconds: float) -> None:
    rate = client.rate("api", 5, per=1)
    assert rate.pause(duration) is True
    assert seconds - 20 < paused_for(client) <= seconds + 0.01
    with pytest.raises(LockContendedError):
        rate.acquire(wait=0)


def test_an_async_pause_takes_a_date_and_is_not_shortened(
    client: Client, async_client: AsyncClient
) -> None:
    async def main() -> None:
        rate = async_client.rate("api", 5, per=1)
        assert await rate.pause(format_datetime(datetime.now(UTC) + timedelta(minutes=5), usegmt=True))
        assert await rate.pause(b"1")

    asyncio.run(main())
    assert 280 < paused_for(client) <= 300.01


@pytest.mark.parametrize(
    "duration", [0, -5, -0.5, timedelta(seconds=-5), "0", "Sun, 06 Nov 1994 08:49:37 GMT"], ids=str
)
def test_a_pause_that_is_over_delays_nothing(client: Client, duration: Any) -> None:
    rate = client.rate("api", 5, per=1)
    assert rate.pause(duration)
    rate.acquire(wait=5)


@pytest.mark.parametrize(
    "duration", [float("nan"), float("inf"), 1_800_000_000, 10**400, True, ["5"], {"Retry-After": "5"}]
)
def test_an_invalid_pause_raises_and_pauses_nothing(client: Client, duration: Any) -> None:
    rate = client.rate("api", 5, per=1)
    with pytest.raises(InvalidArgumentError) as raised:
        rate.pause(duration)
    assert raised.value.argument == "duration"
    rate.acquire(wait=0)


def test_a_pause_returns_false_in_an_outage_and_raises_after_close() -> None:
    with Servers(1) as servers:
        client = Client(servers.urls, wait=0.3)
    with client:
        rate = client.rate("api", 5, per=1)
        assert rate.pause(60) is False
    with pytest.raises(ClientClosedError):
        rate.pause(60)
