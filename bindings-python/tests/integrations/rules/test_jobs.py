"""What all queues have in common."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from acquiring import acquire_for_job, adopt_ticket
from quorlock import (
    AsyncClient,
    Client,
    InvalidArgumentError,
    LockContendedError,
    NotHeldError,
    QuorumUnavailableError,
    Ticket,
)
from quorlock.integrations import arq, celery, dramatiq, rq
from quorlock.integrations._rules._acquiring import abandon, acquire
from quorlock.integrations._rules._follow_ups import FollowUp
from quorlock.integrations._rules._jobs import Delivery, JobRejected, Policy
from quorlock.integrations._rules._publishing import publish, publish_async
from quorlock.lock import Lock
from rq import Repeat
from servers import Server

if TYPE_CHECKING:
    from conftest import Clock
    from servers import Servers


def late_ticket(client: Client, clock: Clock) -> str:
    """Returns a ticket whose lock is gone, and whose TTL has passed on the worker's clock."""
    ticket = client.mutex("a").acquire().detach()
    client.adopt(ticket).abandon()
    clock.sleep(ticket.ttl)
    return ticket.encode()


def refused(again: bool, client: Client, text: str) -> None:
    with pytest.raises(JobRejected) as error:
        adopt_ticket(client, text, Policy())
    assert error.value.requeue == again


@pytest.mark.parametrize(
    ("ttl", "delay", "good"), [(None, 0, 600), (None, 90, 690), (5, 90, 95), (5, 10**6, 86_400)]
)
def test_a_ticket_is_good_until_a_delayed_job_begins(
    ttl: float | None, delay: float, good: float, client: Client
) -> None:
    sent = publish(client, "a", ttl, Ticket.decode, delay)
    assert sent is not None
    assert sent.ttl == pytest.approx(good, abs=1)


@pytest.mark.parametrize("when_held", ["retry", "skip", "wait", "fail"])
def test_a_job_that_a_newer_version_published_is_put_back(
    when_held: Any, client: Client, memory: list[str]
) -> None:
    newer = client.mutex("a").acquire().detach().encode().replace("qlt1:", "qlt3:", 1)

    async def on_a_loop() -> None:
        async with AsyncClient(memory) as client:
            await acquire(client, newer, None, Policy(when_held), Delivery())

    for taking in (
        lambda: adopt_ticket(client, newer, Policy(when_held)),
        lambda: asyncio.run(on_a_loop()),
    ):
        with pytest.raises(JobRejected) as refused:
            taking()
        assert refused.value.requeue
    with pytest.raises(InvalidArgumentError, match="newer version") as error:
        adopt_ticket(client, newer, Policy(when_held).without_queue())
    assert error.value.ticket_state == "newer"


def test_a_job_with_a_mark_of_a_newer_version_is_put_back(five: Servers) -> None:
    with Client(five.urls) as client:
        ticket = client.mutex("marked").acquire().detach(ttl=60)
        for server in five.servers:
            server.command("SET", f"quorlock:{{marked}}:spent:{ticket.id}", "taken2", "PX", "60000")
        with pytest.raises(NotHeldError, match="newer version of Quorlock"):
            client.adopt(ticket)
        refused(True, client, ticket.encode())


def test_a_late_job_is_done_once_however_often_it_is_delivered(client: Client, clock: Clock) -> None:
    text = late_ticket(client, clock)
    with adopt_ticket(client, text, Policy()) as guard:
        assert not guard.is_adopted
        refused(True, client, text)
    refused(False, client, text)


def test_a_late_job_that_fails_names_the_option(client: Client, clock: Clock) -> None:
    with pytest.raises(NotHeldError, match='expired="relock"') as error:
        adopt_ticket(client, late_ticket(client, clock), Policy(expired="fail"))
    assert 'expired="relock"' in error.value.message
    assert error.value.outcomes


@pytest.mark.parametrize("when_held", ["skip", "retry", "fail"])
def test_a_job_whose_lock_others_have(when_held: Any, client: Client, clock: Clock) -> None:
    policy = Policy.of(when_held, "relock")
    text = late_ticket(client, clock)
    error = LockContendedError if when_held == "fail" else JobRejected
    with client.mutex("a").acquire():
        for takes in (partial(adopt_ticket, client, text), partial(acquire_for_job, client.mutex("a"))):
            with pytest.raises(error) as raised:
                takes(policy)
            assert getattr(raised.value, "requeue", None) == {"skip": False, "retry": True}.get(
                when_held
            )


def test_a_job_that_waits_in_its_worker_finds_the_work_done(client: Client) -> None:
    text = client.mutex("a").acquire().detach(60).encode()
    policy = Policy.of("wait", "relock")
    with ThreadPoolExecutor() as pool:
        with adopt_ticket(client, text, policy):
            second = pool.submit(adopt_ticket, client, text, policy)
            assert wait([second], 0.05).not_done
        error = second.exception(10)
    assert isinstance(error, JobRejected)
    assert not error.requeue


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"when_held": "later"}, "when_held"),
        ({"expired": "retry"}, "expired"),
        ({"unlocked": "skip"}, "unlocked"),
        ({"unlocked": "lock"}, "key"),
        ({"unlocked": "run", "key": "a"}, "key"),
    ],
)
def test_options_that_are_wrong(options: dict[str, Any], field: str) -> None:
    with pytest.raises(InvalidArgumentError) as error:
        Policy.of(**{"when_held": None, "expired": "relock", **options})
    assert error.value.field == field


@pytest.mark.parametrize(
    ("ttl", "delay", "expires", "good"), [(60, 0, 20, 20), (None, 0, 900, 600), (60, 100, 120, 120)]
)
def test_a_ticket_ends_when_its_job_expires(
    ttl: float | None, delay: float, expires: float, good: float, client: Client
) -> None:
    sent = publish(client, "a", ttl, Ticket.decode, delay, expires)
    assert sent is not None
    assert sent.ttl == pytest.approx(good, abs=1)


def test_the_lock_of_a_job_that_will_not_run(client: Client) -> None:
    def text() -> str:
        return client.mutex("a").acquire(wait=0).detach(60).encode()

    assert abandon(client, text())
    running = text()
    with adopt_ticket(client, running, Policy()):
        assert not abandon(client, running)
    assert not abandon(client, running)
    left = text()
    assert abandon(client, left)
    # Should it run all the same, it does so once, and under the lock.
    adopt_ticket(client, left, Policy()).complete()
    refused(False, client, left)


def test_done_work_is_remembered_for_longer_than_its_queue_may_bring_it_again(
    five: Servers, name: str
) -> None:
    with Client(five.urls, ticket_retention=100) as client:
        ticket = client.mutex(name).acquire().detach(50)
        adopt_ticket(client, ticket.encode(), Policy(), Delivery(10_000)).complete()
    mark = f"quorlock:{{{name}}}:spent:{ticket.id}"
    # The median is the time for which a majority keeps the mark.
    left = sorted(int(server.command("PTTL", mark)[1:]) for server in five.servers)[2]
    assert left / 1000 == pytest.approx(100 + 50 + 10_000, abs=10)


@pytest.mark.parametrize("is_alive", [True, False], ids=["a living worker", "a dead one"])
def test_a_job_that_comes_again_is_left_out_only_for(
    is_alive: bool, client: Client, clock: Clock
) -> None:
    skips = Policy.of("skip", "relock").with_redelivery(before=True)
    ticket, key = client.mutex("ticket").acquire().detach(), client.mutex("key")
    for holds, takes in (
        (partial(client.adopt, ticket), partial(adopt_ticket, client, ticket.encode())),
        (partial(key.acquire), partial(acquire_for_job, key)),
    ):
        guard = holds(renew=is_alive)
        if is_alive:
            with pytest.raises(JobRejected) as error:
                takes(skips)
            assert not error.value.requeue
        else:
            clock.let_expire(guard)
            takes(skips).release()
        guard.abandon()


def test_a_job_is_put_back_while_too_few_nodes_answer(
    client: Client, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unavailable(*_: object, **__: object) -> None:
        raise QuorumUnavailableError("too few nodes answered")

    text = late_ticket(client, clock)
    monkeypatch.setattr(Client, "adopt", unavailable)
    monkeypatch.setattr(Lock, "acquire", unavailable)
    for takes in (partial(adopt_ticket, client, text), partial(acquire_for_job, client.mutex("a"))):
        for word in ("retry", "skip", "wait"):
            with pytest.raises(JobRejected) as error:
                takes(Policy.of(word, "relock"))
            assert error.value.requeue
        # It is told where the job may fail, or there is no queue to put it back into.
        for policy in (Policy.of("fail", "relock"), Policy().without_queue()):
            with pytest.raises(QuorumUnavailableError):
                takes(policy)


@pytest.mark.parametrize("rules", [(">second", "+@all"), (">first", "+ping")], ids=" ".join)
def test_a_job_is_put_back_while_its_login_is_refused(rules: tuple[str, str]) -> None:
    server = Server()

    def allow(*now: str) -> None:
        reply = server.command("ACL", "SETUSER", "app", "reset", "on", "~*", "&*", *now)
        assert reply == b"+OK"
        server.command("CLIENT", "KILL", "USER", "app")

    async def take_later(text: str) -> None:
        async with AsyncClient([url]) as client:
            with pytest.raises(JobRejected) as error:
                await acquire(client, text, None, Policy(), Delivery())
        assert error.value.requeue

    allow(">first", "+@all")
    url = server.url.replace("//", "//app:first@")
    with Client([server.url]) as publisher, Client([url]) as worker:
        text = publisher.mutex("a").acquire().detach(60).encode()
        allow(*rules)
        for takes in (partial(adopt_ticket, worker, text), partial(acquire_for_job, worker.mutex("b"))):
            with pytest.raises(JobRejected) as error:
                takes(Policy())
            assert error.value.requeue
        asyncio.run(take_later(text))
        allow(">first", "+@all")
        with Client([url]) as mended:
            adopt_ticket(mended, text, Policy()).release()
    server.close()


def test_a_time_limit_does_not_override_the_clients_hold_max(memory: list[str]) -> None:
    client = Client(memory, ttl=0.5, hold_max=0.5)
    guard = acquire_for_job(client.mutex("a"), Policy(), Delivery(limit=7200))
    assert guard.lost.wait(20)


def test_what_is_no_client_is_refused(client: Client, async_client: AsyncClient) -> None:
    def function() -> None: ...

    adapters: tuple[Any, ...] = (celery.locked_task, rq.locked_job, dramatiq.QuorlockMiddleware)
    for decorates in adapters:
        for wrong in (async_client, "redis://a", function):
            with pytest.raises(InvalidArgumentError) as error:
                decorates(wrong)
            assert error.value.field == "client"
        with pytest.raises(InvalidArgumentError, match="busy_delay"):
            decorates(client, busy_delay=-1)
    with pytest.raises(InvalidArgumentError, match="must be AsyncClient, but is Client"):
        arq.locked_job(client)  # type: ignore[arg-type]
    with pytest.raises(InvalidArgumentError, match="must be a coroutine function"):
        arq.locked_job(async_client)(function)  # type: ignore[arg-type]


@pytest.mark.parametrize("is_free", [True, False])
def test_a_mock_client_decides_about_publishing_with_try_acquire(is_free: bool) -> None:
    guard = mock.MagicMock()
    guard.detach.return_value.encode.return_value = "ticket"
    expected = "ticket" if is_free else None
    for client in (mock.MagicMock(), mock.create_autospec(Client, instance=True)):
        client.mutex.return_value.try_acquire.return_value = guard if is_free else None
        assert publish(client, "a", None, str) == expected

    async def send(ticket: str) -> str:
        return ticket

    guard.detach = mock.AsyncMock(return_value=guard.detach.return_value)
    client.mutex.return_value.try_acquire = mock.AsyncMock(return_value=guard if is_free else None)
    assert asyncio.run(publish_async(client, "a", None, send)) == expected


def test_rq_rejects_a_repeated_job_with_a_run_once_lock(client: Client) -> None:
    queue, function = mock.Mock(), rq.locked_job(client)(print)
    with pytest.raises(InvalidArgumentError) as error:
        rq.enqueue_locked(queue, client, client.once("a", 60), function, repeat=Repeat(2))
    assert error.value.field == "repeat"
    queue.enqueue.assert_not_called()


@pytest.mark.parametrize("job_id", ["sync-None", "sync:null:7", "sync:"])
def test_follow_up_is_recorded_for_any_job_id(job_id: str, client: Client) -> None:
    follow_up = FollowUp(client, job_id, 60, None)
    follow_up.record_ran()
    assert follow_up.is_owed()
    follow_up.record_sent()
    assert not follow_up.is_owed(by_any_copy=True)
