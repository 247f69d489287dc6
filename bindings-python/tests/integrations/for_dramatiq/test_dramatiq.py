"""Dramatiq, with a worker process of two threads."""

from __future__ import annotations

import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

import dramatiq
import pytest
from dramatiq.broker import MessageProxy
from dramatiq.brokers.redis import RedisBroker
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import AgeLimit, Middleware, Retries, SkipMessage, TimeLimit
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from polling import wait_until
from quorlock import Client, Guard, InvalidArgumentError, Ticket
from quorlock._holding import _scopes
from quorlock.integrations.dramatiq import (
    NotLockedError,
    QuorlockMiddleware,
    flush_locked,
    give_back,
    send_locked,
)
from quorlock.integrations.dramatiq._messages import _redelivery, option_seconds
from worker_suite import WorkerSuite

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from conftest import Stage

# What the queue itself warns of is not ours.
pytestmark = pytest.mark.filterwarnings("default")


@pytest.fixture(scope="module")
def stage(stage_of: Callable[[], Stage]) -> Stage:
    stage = stage_of()
    stage.worker("dramatiq", "dramatiq_app", "--processes", "1", "--threads", "3")
    return stage


def again(ticket: str, kind: str) -> None:
    """Delivers a ticket in a message of its own."""
    import dramatiq_app

    message = dramatiq_app.job.message(kind)
    dramatiq_app.broker.enqueue(message.copy(options={"quorlock_ticket": ticket}))


@contextmanager
def stub(
    *middleware: Middleware,
    tries: Sequence[Middleware] = (Retries(min_backoff=10, max_backoff=10, max_retries=2),),
    threads: int = 1,
) -> Iterator[StubBroker]:
    """A broker in this process, with a worker."""
    broker = StubBroker(middleware=[*tries, *middleware])
    worker = dramatiq.Worker(broker, worker_timeout=50, worker_threads=threads)
    worker.start()
    try:
        yield broker
    finally:
        worker.stop()


class TestWorker(WorkerSuite):
    """Runs the shared tests on Dramatiq."""

    def publish(self, stage: Stage, function: str, name: str, ttl: float) -> object:
        import dramatiq_app

        message = getattr(dramatiq_app, function).message(name)
        return send_locked(stage.client, name, message, ticket_ttl=ttl)

    def deliver(self, stage: Stage, ticket: str, kind: str) -> Callable[[], bool]:
        again(ticket, kind)
        return lambda: not stage.connection.exists("dramatiq:default.msgs", "dramatiq:default.DQ.msgs")


def test_a_message_that_another_middleware_skips_gives_the_lock_back(memory: list[str]) -> None:
    class Skips(Middleware):
        def before_process_message(self, broker: Any, message: Any) -> None:
            if message.actor_name == "skipped":
                raise SkipMessage

    with Client(memory) as client, stub(QuorlockMiddleware(client), Skips()) as broker:
        ticket = client.mutex("a").acquire().detach().encode()
        foreign: list[object] = []
        skipped = dramatiq.actor(broker=broker, actor_name="skipped")(print)
        look = dramatiq.actor(broker=broker, actor_name="look")(
            lambda: foreign.append(_scopes.current())
        )
        broker.enqueue(skipped.message().copy(options={"quorlock_ticket": ticket}))
        look.send()
        broker.join("default")
        assert foreign == [None]
        client.mutex("a").acquire(wait=5).release()


def test_a_redelivery_to_the_same_process_leaves_no_lock(memory: list[str]) -> None:
    begun, over = threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        assert over.wait(10)

    with Client(memory) as client, stub(QuorlockMiddleware(client), tries=[], threads=2) as broker:
        ticket = client.mutex("a").acquire().detach(60).encode()
        actor = dramatiq.actor(broker=broker, actor_name="work")(work)
        message = actor.message().copy(options={"quorlock_ticket": ticket})
        broker.enqueue(message)
        assert begun.wait(10)
        # The same message once more, and refused while the first works.
        broker.enqueue(message)
        wait_until("the copy is rejected", lambda: broker.queues["default"].unfinished_tasks == 1)
        over.set()
        broker.join("default", fail_fast=False)
        client.mutex("a").acquire(wait=5).release()


@pytest.mark.parametrize("tries", [[Retries(max_retries=0)], []], ids=["with retries", "without"])
def test_a_message_that_failed_for_good_is_not_done(tries: list[Middleware], memory: list[str]) -> None:
    with (
        Client(memory) as client,
        stub(QuorlockMiddleware(client), tries=tries) as broker,
    ):
        ticket = client.mutex("a").acquire().detach().encode()
        ran: list[int] = []

        def work() -> None:
            ran.append(1)
            if len(ran) == 1:
                raise ValueError

        actor = dramatiq.actor(broker=broker, actor_name="work")(work)
        message = actor.message().copy(options={"quorlock_ticket": ticket})
        broker.enqueue(message)
        broker.join("default", fail_fast=False)
        # Somebody puts it into the queue again, as it came out of it.
        broker.enqueue(broker.dead_letters[0].copy() if tries else message)
        broker.join("default", fail_fast=False)
        assert len(ran) == 2


def test_a_ticket_that_has_run_out_fails_each_try(memory: list[str]) -> None:
    with Client(memory) as client, stub(QuorlockMiddleware(client, expired="fail")) as broker:
        ticket = client.mutex("late").acquire().detach()
        client.adopt(ticket).abandon()
        ran: list[int] = []
        actor = dramatiq.actor(broker=broker, actor_name="late")(lambda: ran.append(1))
        message = actor.message().copy(options={"quorlock_ticket": ticket.encode()})
        broker.enqueue(message)
        broker.join("default", fail_fast=False)
        assert [dead.message_id for dead in broker.dead_letters] == [message.message_id]
        assert not ran


def test_a_message_that_is_no_ticket_does_not_run(stage: Stage) -> None:
    again("qlt1:no ticket", "unlocked")
    import dramatiq_app

    dramatiq_app.plain.send()
    stage.heard("plain")
    time.sleep(0.5)
    assert not [word for word in stage.told() if "unlocked" in word]


def test_a_message_that_needs_a_lock_is_not_sent_without_one(memory: list[str]) -> None:
    ran: list[str] = []
    with Client(memory) as client, stub(QuorlockMiddleware(client)) as broker:
        declare = dramatiq.actor(broker=broker, actor_name="needs", unlocked="fail")
        # Dramatiq 1.17 needs a function that has a module.
        actor = declare(lambda word: ran.append(word))
        with pytest.raises(NotLockedError, match=r"send it with send_locked\(\), not send\(\)"):
            actor.send("sent")
        # As if it came from a publisher without the middleware.
        broker.queues["default"].put(actor.message("put").encode())
        ticket = client.mutex("a").acquire().detach().encode()
        broker.enqueue(actor.message("locked").copy(options={"quorlock_ticket": ticket}))
        broker.join("default", fail_fast=False)
        assert ran == ["locked"]
        actor("called")
        assert ran == ["locked", "called"]


@pytest.mark.parametrize("is_delayed", [False, True])
def test_a_queued_message_without_its_ticket_is_retried_and_then_kept_as_failed(
    memory: list[str], is_delayed: bool
) -> None:
    ran: list[str] = []
    with Client(memory) as client, stub(QuorlockMiddleware(client)) as broker:
        declare = dramatiq.actor(broker=broker, actor_name="needs", unlocked="fail")
        message = declare(lambda word: ran.append(word)).message("sent before the option was set")
        if is_delayed:
            message = message.copy(queue_name="default.DQ", options={"eta": 1})
        broker.queues[message.queue_name].put(message.encode())
        wait_until("the message has failed", lambda: broker.dead_letters, 30)
        (failed,) = broker.dead_letters
        assert (failed.message_id, failed.options["retries"], ran) == (message.message_id, 3, [])


def test_a_lock_that_nobody_would_take_over_is_not_taken(
    memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    broker = StubBroker()
    monkeypatch.setattr(dramatiq, "get_broker", lambda: broker)
    actor = dramatiq.actor(broker=broker, actor_name="without")(print)
    with Client(memory) as client:
        with pytest.raises(InvalidArgumentError, match="has no QuorlockMiddleware"):
            send_locked(client, "a", actor.message())
        client.mutex("a").acquire(wait=0).release()


def test_a_delay_makes_the_ticket_good_for_longer(
    memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with Client(memory) as client:
        broker = StubBroker(middleware=[QuorlockMiddleware(client)])
        monkeypatch.setattr(dramatiq, "get_broker", lambda: broker)
        actor = dramatiq.actor(broker=broker, actor_name="later")(print)
        sent = send_locked(client, "a", actor.message(), ticket_ttl=5, delay=100_000)
        assert sent is not None
        assert Ticket.decode(sent.options["quorlock_ticket"]).ttl == pytest.approx(105, abs=1)


@pytest.mark.parametrize("others", ["are done", "are at it"])
def test_a_message_that_is_left_out_stores_no_result(others: str, client: Client) -> None:
    backend, results = StubBackend(), cast("Any", Results)
    with stub(QuorlockMiddleware(client, when_held="skip"), results(backend=backend)) as broker:
        actor = dramatiq.actor(broker=broker, actor_name="receipt", store_results=True)(
            lambda: "receipt"
        )
        ticket = client.mutex("a").acquire().detach(60)
        message = actor.message().copy(options={"quorlock_ticket": ticket.encode()})
        if others == "are done":
            broker.enqueue(message)
            assert message.get_result(backend=backend, block=True, timeout=30_000) == "receipt"
            broker.enqueue(message)
            broker.join("default")
        else:
            with client.adopt(ticket):
                broker.enqueue(message)
                broker.join("default")
            backend.store_result(message, "receipt", 10_000)
        assert message.get_result(backend=backend) == "receipt"


def test_a_message_goes_to_the_broker_of_its_actor(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    brokers = [StubBroker(middleware=[QuorlockMiddleware(client)]) for _ in range(3)]
    default, mail, pay = brokers
    monkeypatch.setattr(dramatiq, "get_broker", lambda: default)
    for broker in brokers:
        broker.declare_queue("default")
    paid = dramatiq.actor(broker=pay, actor_name="pay")(print)
    assert send_locked(client, "a", paid.message()) is not None
    assert pay.queues["default"].qsize() == 1
    dramatiq.actor(broker=mail, actor_name="pay")(print)
    with pytest.raises(InvalidArgumentError, match="several brokers have an actor 'pay'") as error:
        send_locked(client, "b", paid.message())
    assert error.value.field == "broker"
    assert send_locked(client, "b", paid.message(), broker=pay) is not None
    # The default one comes first, as ever.
    dramatiq.actor(broker=default, actor_name="pay")(print)
    assert send_locked(client, "c", paid.message()) is not None
    assert [broker.queues["default"].qsize() for broker in brokers] == [1, 0, 2]


@pytest.mark.parametrize("why", ["too old", "skipped"])
def test_a_message_that_is_dropped_before_it_begins_gives_the_lock_back(
    why: str, client: Client
) -> None:
    class Skips(Middleware):
        def before_process_message(self, broker: Any, message: Any) -> None:
            raise SkipMessage

    first = AgeLimit(max_age=1) if why == "too old" else Skips()
    with stub(QuorlockMiddleware(client), tries=[first]) as broker:
        actor = dramatiq.actor(broker=broker, actor_name="dropped")(print)
        send_locked(client, "a", actor.message(), ticket_ttl=600, delay=10)
        client.mutex("a").acquire(wait=10).release()


def test_a_flushed_message_gives_the_lock_back(client: Client) -> None:
    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    actor = dramatiq.actor(broker=broker, actor_name="flushed")(print)
    for delay in (None, 60_000):
        sent = send_locked(client, "a", actor.message(), ticket_ttl=600, delay=delay)
        assert sent is not None
        broker.flush_all()
        assert client.mutex("a").try_acquire() is None
        assert give_back(client, sent if delay is None else sent.encode())
        assert not give_back(client, sent)
        assert send_locked(client, "a", actor.message(), ticket_ttl=600, delay=delay) is not None
        assert flush_locked(client, broker, "default") == 1
        client.mutex("a").acquire(wait=0).release()
    with pytest.raises(InvalidArgumentError, match="was sent without a lock"):
        give_back(client, actor.message())


def test_a_message_that_the_broker_does_not_take_back_waits_for_its_lock(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_broker(*_: object, **__: object) -> None:
        refused.append(1)
        raise ConnectionError("no broker")

    refused: list[int] = []
    told: list[str] = []
    with stub(QuorlockMiddleware(client, busy_delay=0.05)) as broker:
        actor = dramatiq.actor(broker=broker, actor_name="waits", lock_key="a")
        with client.mutex("a").acquire():
            actor(lambda: told.append(Guard.current().resource)).send()
            monkeypatch.setattr(broker, "enqueue", no_broker)
            wait_until("the job is rejected", lambda: refused)
            assert not told
        wait_until("the job runs", lambda: told == ["a"])


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"lock_key": "a:{b}"}, "lock_key"),
        ({"unlocked": "lock"}, "lock_key"),
        ({"when_held": "x"}, "when_held"),
    ],
)
def test_an_actor_with_a_wrong_option_is_refused(
    options: dict[str, Any], field: str, client: Client
) -> None:
    def work(number: int) -> None: ...

    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    with pytest.raises(InvalidArgumentError) as error:
        dramatiq.actor(broker=broker, **options)(work)
    assert error.value.field == field


def test_a_long_actor_keeps_its_lock_for_as_long_as_it_may_run(client: Client) -> None:
    middleware = QuorlockMiddleware(client)
    broker = StubBroker(middleware=[TimeLimit(time_limit=1000), middleware])
    actor = dramatiq.actor(broker=broker, actor_name="long", time_limit=7_200_000)(print)
    other = dramatiq.actor(broker=broker, actor_name="endless", time_limit=float("inf"))(print)
    assert option_seconds("time_limit", TimeLimit, broker, actor.message()) == 7200
    assert (
        option_seconds("time_limit", TimeLimit, broker, actor.message_with_options(time_limit=5000))
        == 5
    )
    assert option_seconds("time_limit", TimeLimit, broker, other.message()) is None


def test_done_work_is_remembered_until_the_broker_cannot_bring_it_again() -> None:
    redis: Any = RedisBroker
    assert _redelivery(redis(heartbeat_timeout=600_000)) == 600 + 7000
    assert _redelivery(redis(maintenance_chance=1_000_000)) == 60 + 7
    assert _redelivery(StubBroker()) == 1800


@pytest.mark.parametrize("redelivered", [True, False])
def test_a_message_whose_worker_died_is_not_left_out(redelivered: bool, client: Client) -> None:
    middleware = QuorlockMiddleware(client, when_held="skip")
    broker = StubBroker(middleware=[middleware])
    actor = dramatiq.actor(broker=broker, actor_name="again", lock_key="a")(print)
    # Nobody renews the lock of a dead worker.
    dead = client.mutex("a").acquire(ttl=0.2 if redelivered else 60, renew=False)
    message: Any = MessageProxy(actor.message())
    # As RabbitMQ's messages have it.
    message.redelivered = redelivered
    if redelivered:
        middleware.before_process_message(broker, message)
        middleware.after_process_message(broker, message)
    else:
        with pytest.raises(SkipMessage):
            middleware.before_process_message(broker, message)
    dead.abandon()
