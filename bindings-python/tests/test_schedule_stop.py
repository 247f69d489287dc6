"""A replica that is stopping finishes its running job, and starts no other scheduled job."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from typing import TYPE_CHECKING

import pytest
from quorlock import AsyncClient, AsyncGuard, Client, ClientClosedError, Guard
from scripts import run
from servers import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

NOW = datetime.now(timezone.utc)

BEFORE = """
import sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from quorlock import Client, Guard
client = Client(["memory://"])
job = client.scheduled("report")(lambda: print("ran"))
second = client.scheduled("report")(lambda: print("ran"))
"""

BUSY = BEFORE + 'guard = client.mutex("report").acquire()\n'
UNTIL_WAITING = (
    'while not any(node.waiters for node in client.inspect("report").nodes): time.sleep(0.01)\n'
)
THREAD = (
    "thread = threading.Thread(target=job)\nthread.start()\n"
    + UNTIL_WAITING
    + "client.stop_schedules()\nthread.join()\n"
)

STANDBYS = {
    # The second call is still queued when the interpreter starts to exit.
    "pool": BUSY
    + "pool = ThreadPoolExecutor(1)\npool.submit(job)\npool.submit(second)\n"
    + UNTIL_WAITING,
    "thread": BUSY + THREAD,
    "gevent": "from gevent import monkey\nmonkey.patch_all()\n" + BUSY + THREAD,
}


@pytest.mark.parametrize("kind", STANDBYS)
def test_standby_exits_without_running(kind: str) -> None:
    assert run(STANDBYS[kind]) == (0, "", "")


def test_script_can_submit_a_job_to_a_pool_and_end() -> None:
    script = """
import quorlock._stopping
quorlock._stopping._EXIT_GRACE = 60
def at_exit():
    while not threading._SHUTTING_DOWN:
        time.sleep(0.01)
    job()
ThreadPoolExecutor().submit(at_exit)
"""
    assert run(BEFORE + script) == (0, "ran\n", "")


def test_running_job_finishes_at_exit() -> None:
    script = """
started = threading.Event()
@client.scheduled("long")
def long_job():
    started.set()
    while not threading._SHUTTING_DOWN:
        time.sleep(0.01)
    time.sleep(0.1)
    print(Guard.current().is_held)
pool = ThreadPoolExecutor()
pool.submit(long_job).add_done_callback(lambda _: print(client.schedule("long").last_run().outcome))
started.wait()
"""
    assert run(BEFORE + script) == (0, "True\nsucceeded\n", "")


def test_program_can_continue_in_a_thread_after_the_main_thread() -> None:
    script = "threading.Thread(target=lambda: (threading.main_thread().join(), job())).start()"
    assert run(BEFORE + script) == (0, "ran\n", "")


def test_stop_affects_only_calls_that_have_not_started(client: Client) -> None:
    def work(guard: Guard, due: datetime) -> None:
        client.stop_schedules()
        guard.check()

    assert client.schedule("report").run(work, NOW)
    assert client.schedule("report").is_done(NOW)
    job: Callable[[], object] = client.scheduled("other")(lambda: pytest.fail("the job started"))
    assert job() is None
    assert client.resume(job) == 0
    with pytest.raises(ClientClosedError, match="stop_schedules"):
        client.run_now(job)


def test_standby_that_gets_the_lock_after_the_stop_does_not_run(client: Client) -> None:
    schedule = client.schedule("report")
    with ThreadPoolExecutor() as pool, client.mutex("report"):
        standby = pool.submit(schedule.run, lambda guard, due: None, NOW)
        eventually(lambda: client.inspect("report").nodes[0].waiters)
        client.stop_schedules()
    assert standby.result() is False
    assert not schedule.is_done(NOW)


def test_stop_cancels_a_waiting_task(async_client: AsyncClient) -> None:
    async def work(guard: AsyncGuard, due: datetime) -> None:
        pytest.fail("the job started")

    async def main() -> None:
        async with async_client.mutex("report"):
            standby = asyncio.create_task(async_client.schedule("report").run(work, wait=30))
            await asyncio.sleep(0)
            async_client.stop_schedules()
            assert await standby is False
        async with async_client.mutex("report").using(wait=30):
            pass

    asyncio.run(main())
