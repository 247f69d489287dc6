"""`release()` in `finally` keeps the job's own exception, and still reports a missing `complete()`."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import weakref
from concurrent.futures import Future

import pytest
from quorlock import AsyncClient, Client, Guard, InvalidArgumentError, QuorlockError


def begin(client: Client) -> Guard:
    guard = client.once("payment", 60).begin()
    assert guard is not None
    return guard


def fail_and_release(guard: Guard, error: BaseException) -> None:
    try:
        raise error
    finally:
        assert guard.release().result == "released"


@pytest.mark.parametrize("kind", [TimeoutError, KeyboardInterrupt])
def test_exception_of_the_job_is_kept(client: Client, kind: type[BaseException]) -> None:
    with pytest.raises(kind):
        fail_and_release(begin(client), kind())
    begin(client).abandon()


def test_exception_is_kept_by_the_last_of_several_guards(client: Client) -> None:
    first = begin(client)
    last = first.reenter()
    first.release()
    with pytest.raises(TimeoutError):
        fail_and_release(last, TimeoutError())
    begin(client).abandon()


def test_exception_is_kept_while_work_keeps_the_lock(client: Client) -> None:
    guard, work = begin(client), Future[None]()
    guard.keep_until(work)
    with pytest.raises(TimeoutError), contextlib.ExitStack() as stack:
        stack.callback(guard.release)
        raise TimeoutError
    work.set_result(None)
    assert not client.once("payment", 60).is_done()


@pytest.mark.parametrize("is_same", [False, True])
def test_exception_is_kept_inside_an_outer_handler(client: Client, is_same: bool) -> None:
    try:
        raise TimeoutError
    except TimeoutError as older:
        with pytest.raises(TimeoutError):
            fail_and_release(begin(client), older if is_same else TimeoutError())


def test_older_exceptions_do_not_hide_a_missing_outcome(client: Client) -> None:
    try:
        raise KeyError
    except KeyError:
        with pytest.raises(InvalidArgumentError, match="complete"):
            begin(client).release()
        try:
            raise TimeoutError from None
        except TimeoutError:
            guard = begin(client)
        with pytest.raises(InvalidArgumentError, match="complete"):
            guard.release()


def test_guard_does_not_keep_an_older_exception_alive(client: Client) -> None:
    class OlderError(Exception): ...

    try:
        raise OlderError
    except OlderError as error:
        guard, older = begin(client), weakref.ref(error)
    gc.collect()
    assert older() is None
    guard.abandon()


def test_block_does_not_record_a_job_that_gave_up(client: Client) -> None:
    with pytest.raises(QuorlockError), begin(client) as guard, contextlib.suppress(TimeoutError):
        fail_and_release(guard, TimeoutError())
    assert not client.once("payment", 60).is_done()


@pytest.mark.parametrize("is_shielded", [False, True])
def test_asyncio_keeps_only_a_new_exception(async_client: AsyncClient, is_shielded: bool) -> None:
    async def job(*, fails: bool) -> None:
        guard = await async_client.once("payment", 60).begin()
        assert guard is not None
        try:
            if fails:
                raise TimeoutError
        finally:
            await (asyncio.shield(guard.release()) if is_shielded else guard.release())

    async def main() -> None:
        try:
            raise KeyError
        except KeyError:
            with pytest.raises(TimeoutError):
                await job(fails=True)
            with pytest.raises(InvalidArgumentError, match="complete"):
                await job(fails=False)

    asyncio.run(main())
