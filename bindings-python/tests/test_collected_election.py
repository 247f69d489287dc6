"""The warning that is logged when a leader resigns because its election was garbage-collected."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
from typing import TYPE_CHECKING

import pytest
from quorlock import AsyncClient, AsyncElection, Client, Election, LockTimeoutError
from scripts import run

if TYPE_CHECKING:
    from servers import Servers

WARNING = (
    "the leader of 'crown' resigned because its election was garbage-collected. "
    'Use "with" or "async with", or keep a reference to the election that elect() returns'
)

PROGRAM = """
import asyncio, atexit, gc, os, sys, threading, time
from quorlock import AsyncClient, Client

client = Client("memory://")

def lead():
    election = client.elect("crown")
    election.wait_until_leader(20)
    return election
"""

EXITS = {
    "global": "election = lead()",
    "sys-exit": """
def main():
    election = lead()
    sys.exit()
main()
""",
    "sys-exit-in-asyncio": """
async def main():
    election = AsyncClient("memory://").elect("crown")
    await election.wait_until_leader(20)
    sys.exit()
asyncio.run(main())
""",
    "uncaught-exception": """
def main():
    election = lead()
    raise RuntimeError
sys.excepthook = lambda *_: None
main()
""",
    "exit-handler-before-ours": """
elections = [lead()]
atexit.register(elections.clear)
""",
    "exit-handler-collects-a-cycle": """
gc.disable()
cycle = [lead()]
cycle.append(cycle)
del cycle
atexit.register(lambda: gc.collect())
""",
}

# Quorlock's exit handler runs first, and does not close the client while a daemon thread is running.
DAEMON_THREAD = """
import atexit

@atexit.register
def stop_thread():
    stopping.set()
    thread.join()
    print("stopped")
{program}
leading, stopping = threading.Event(), threading.Event()

def work():
    election = lead()
    leading.set()
    stopping.wait()
    assert election.is_leader

thread = threading.Thread(target=work, daemon=True)
thread.start()
leading.wait()
"""


def warnings_in(caplog: pytest.LogCaptureFixture) -> list[tuple[str, int, str]]:
    return [record for record in caplog.record_tuples if "garbage-collected" in record[2]]


@pytest.fixture(autouse=True)
def _collect_earlier_elections() -> None:
    """Keeps the garbage of other tests from logging during these tests."""
    gc.collect()


def test_collected_leader_warns_once_and_resigns(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    term = client.elect("crown").wait_until_leader(20)
    assert warnings_in(caplog) == [("quorlock", logging.WARNING, WARNING)]
    assert term.loss == "resigned"
    with client.elect("crown") as successor:
        successor.wait_until_leader(20)


def test_collected_async_leader_warns_once_and_resigns(
    async_client: AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        term = await async_client.elect("crown").wait_until_leader(20)
        assert warnings_in(caplog) == [("quorlock", logging.WARNING, WARNING)]
        assert term.loss == "resigned"

    asyncio.run(main())


def test_leader_in_a_cycle_with_its_client_warns(
    memory: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    election = Client(memory).elect("crown")
    election.wait_until_leader(20)
    cycle: list[object] = [election]
    cycle.append(cycle)
    del election, cycle
    gc.collect()
    assert warnings_in(caplog) == [("quorlock", logging.WARNING, WARNING)]


def test_thread_that_outlives_the_main_thread_warns() -> None:
    program = "threading.Thread(target=lambda: (threading.main_thread().join(), lead())).start()"
    assert run(PROGRAM + program) == (0, "", WARNING + "\n")


def test_failing_log_filter_does_not_prevent_the_resignation() -> None:
    program = """
import logging
logging.getLogger("quorlock").addFilter(lambda record: 1 / 0)
print(client.elect("crown").wait_until_leader(20).loss)
"""
    assert run(PROGRAM + program) == (0, "resigned\n", "")


@pytest.mark.parametrize("ending", ["with", "resign", "close", "close-without-waiting"])
def test_no_warning_after_an_explicit_end(
    ending: str, five: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with Client(five.urls) as client:
        election = client.elect(name)
        election.wait_until_leader(20)
        if ending == "with":
            with election:
                pass
        elif ending == "resign":
            election.resign()
        else:
            client.close(20 if ending == "close" else 0)
        del election
        gc.collect()
    assert not warnings_in(caplog)


@pytest.mark.parametrize("ending", ["with", "resign", "close", "close-without-waiting"])
def test_no_warning_after_an_explicit_async_end(
    ending: str, five: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with AsyncClient(five.urls) as client:
            election = client.elect(name)
            await election.wait_until_leader(20)
            if ending == "with":
                async with election:
                    pass
            elif ending == "resign":
                await election.resign()
            else:
                await client.close(20 if ending == "close" else 0)
            del election
            gc.collect()

    asyncio.run(main())
    assert not warnings_in(caplog)


def test_no_warning_for_a_candidate_that_gives_up(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    with client.mutex("crown"):
        with pytest.raises(LockTimeoutError):
            client.elect("crown").wait_until_leader(0.01)
        gc.collect()
    assert not warnings_in(caplog)


@pytest.mark.parametrize("kind", [Election, AsyncElection])
def test_failed_constructor_leaves_nothing_to_report(kind: type) -> None:
    # pytest fails the test if a finalizer raises.
    with pytest.raises(TypeError):
        kind()
    gc.collect()


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_no_warning_in_a_forked_child() -> None:
    program = """
import warnings
warnings.simplefilter("ignore", DeprecationWarning)
election = lead()
if os.fork() == 0:
    del election
    gc.collect()
    os._exit(0)
print(os.wait()[1], election.is_leader)
"""
    assert run(PROGRAM + program) == (0, "0 True\n", "")


@pytest.mark.parametrize("ending", EXITS)
def test_no_warning_at_exit(ending: str) -> None:
    assert run(PROGRAM + EXITS[ending]) == (int(ending == "uncaught-exception"), "", "")


def test_no_warning_from_a_daemon_thread_at_exit() -> None:
    assert run(DAEMON_THREAD.format(program=PROGRAM)) == (0, "stopped\n", "")
