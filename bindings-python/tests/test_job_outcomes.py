"""Only `complete` and a successful block record a job as done. `release` never does."""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import Future

import pytest
from polling import wait_until
from quorlock import AsyncClient, Client, Guard, InvalidArgumentError, Ticket


def begin(client: Client) -> Guard:
    guard = client.once("job", 60).begin()
    assert guard is not None
    return guard


def test_release_of_a_run_once_job_raises_and_records_nothing(client: Client) -> None:
    guard = begin(client)
    with pytest.raises(InvalidArgumentError, match="complete") as raised:
        guard.release()
    assert raised.value.field == "release"
    assert not client.once("job", 60).is_done()
    guard = begin(client)
    guard.complete()
    guard.release()
    assert client.once("job", 60).is_done()


def test_async_release_of_a_run_once_job_raises_and_records_nothing(async_client: AsyncClient) -> None:
    async def main() -> None:
        job = async_client.once("job", 60)
        guard = await job.begin()
        assert guard is not None
        with pytest.raises(InvalidArgumentError, match="complete"):
            await guard.release()
        assert not await job.is_done()

    asyncio.run(main())


def test_release_inside_a_schedule_fails_the_run(client: Client) -> None:
    schedule = client.schedule("report", window=86_400)
    with pytest.raises(InvalidArgumentError, match="complete"):
        schedule.run(lambda guard, _: guard.release())
    assert not schedule.is_done()


@pytest.mark.parametrize("ending", ["release", "complete", "block", "release in block"])
def test_ticket_of_a_mutex_is_consumed_only_by_a_success(ending: str, client: Client) -> None:
    ticket = client.mutex("job").publish(Ticket.encode) or ""
    guard = client.adopt(ticket)
    if "block" in ending:
        with guard:
            if "release" in ending:
                guard.release()
    else:
        getattr(guard, ending)()
    assert client.handle(ticket, lambda _: "ran") == ("ran" if "release" in ending else None)


@pytest.mark.parametrize("has_block", [False, True])
def test_pending_work_records_the_job_only_after_a_success(has_block: bool, client: Client) -> None:
    guard, future = begin(client), Future[None]()
    if has_block:
        with guard:
            guard.keep_until(future)
        guard.release()
    else:
        guard.keep_until(future)
        with pytest.raises(InvalidArgumentError, match="complete"):
            guard.release()
    assert client.mutex("job").locked()
    future.set_result(None)
    wait_until("the lock is released", lambda: not client.mutex("job").locked())
    assert client.once("job", 60).is_done() == has_block


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("name", ["payment:None", "payment:None:1", "payment:"])
def test_missing_id_is_rejected_without_a_warning(name: str, client: Client) -> None:
    job = client.once(name, 60)
    for call in (job.begin, lambda: job.publish(Ticket.encode)):
        with pytest.raises(InvalidArgumentError, match="one job"):
            call()
    assert not job.is_done()


def test_pending_work_does_not_record_a_lost_job_after_a_release(client: Client) -> None:
    guard, future = begin(client), Future[None]()
    guard.keep_until(future)
    client.simulate_loss("job")
    with contextlib.suppress(InvalidArgumentError):
        guard.release()
    future.set_result(None)
    begin(client).complete()
