"""A term outlives its garbage-collected election, and that election never campaigns again."""

from __future__ import annotations

import asyncio
import gc
import threading
import weakref
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from quorlock import AsyncClient, Client, LockTimeoutError
from scripts import run

if TYPE_CHECKING:
    from servers import Servers


def assert_no_leader_appears(client: Client) -> None:
    """Checks for one second that the name is free."""
    for _ in range(10):
        assert not threading.Event().wait(0.1)
        assert not client.mutex("crown").locked()


def test_term_lasts_and_is_the_last_one(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    term = client.elect("crown").wait_until_leader(20)
    gc.collect()
    assert term.is_held
    assert client.mutex("crown").locked()
    assert not caplog.records
    client.simulate_loss("crown")
    assert_no_leader_appears(client)


def test_async_term_lasts_and_is_the_last_one(async_client: AsyncClient, client: Client) -> None:
    async def main() -> None:
        term = await async_client.elect("crown").wait_until_leader(20)
        gc.collect()
        assert term.is_held
        await async_client.simulate_loss("crown")
        await asyncio.to_thread(assert_no_leader_appears, client)

    asyncio.run(main())


@pytest.mark.parametrize("polls", [False, True])
def test_term_lasts_if_the_program_keeps_nothing(
    polls: bool, memory: list[str], client: Client
) -> None:
    leader = Client(memory, ttl=1)
    election, reference = leader.elect("crown"), weakref.ref(leader)
    if polls:
        wait_until("the candidate leads", lambda candidate=election: candidate.is_leader)
    else:
        election.wait_until_leader(20)
    del leader, election
    gc.collect()
    # A new client drops the clients that are no longer needed.
    with Client(memory) as rival, pytest.raises(LockTimeoutError):
        rival.mutex("crown").acquire(wait=1.5)
    kept = reference()
    assert kept is not None
    kept.close()
    assert not client.mutex("crown").locked()
    del kept
    Client(memory).close()
    gc.collect()
    assert reference() is None


def test_on_lost_is_called_if_the_program_keeps_nothing(client: Client) -> None:
    losses: list[object] = []
    client.elect("crown").wait_until_leader(20, on_lost=lambda term: losses.append(term.loss))
    gc.collect()
    client.simulate_loss("crown")
    assert losses == ["majority"]


def test_candidate_that_gives_up_does_not_win(client: Client) -> None:
    with client.mutex("crown"):
        with pytest.raises(LockTimeoutError):
            client.elect("crown").wait_until_leader(0.01)
        gc.collect()
    assert_no_leader_appears(client)


def test_exit_ends_the_term(five: Servers, name: str) -> None:
    program = """
        import sys
        from quorlock import Client
        Client(sys.argv[2:], ttl=300, connect_timeout=30).elect(sys.argv[1]).wait_until_leader(20)
        with Client(sys.argv[2:], connect_timeout=30) as other:
            print(other.mutex(sys.argv[1]).locked())
    """
    assert run(program, name, *five.urls)[:2] == (0, "True\n")
    with Client(five.urls, connect_timeout=30) as client:
        client.mutex(name).acquire(wait=20).release()
