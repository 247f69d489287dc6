"""Each adapter stores the engine's turn in a requeued job, and passes it at the next delivery."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING, Any, NamedTuple
from unittest import mock

import dramatiq
import fakeredis
import pytest
from arq.worker import Retry as ArqRetry
from celery import Celery, Task
from celery.exceptions import Ignore
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import SkipMessage
from kombu.entity import Queue
from quorlock import AsyncClient, Client, QuorumUnavailableError
from quorlock.integrations import arq, celery, rq
from quorlock.integrations._rules import _acquiring, _jobs
from quorlock.integrations._rules._jobs import Delivery
from quorlock.integrations._rules._requeue import Turn, stored_turn
from quorlock.integrations.arq import _running as arq_running
from quorlock.integrations.celery import _messages, locked_task
from quorlock.integrations.celery import _running as celery_running
from quorlock.integrations.dramatiq import QuorlockMiddleware
from quorlock.integrations.dramatiq._messages import MessageAttempt
from rq.job import Job
from rq.scheduler import RQScheduler

if TYPE_CHECKING:
    from collections.abc import Callable

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("default")

# Queued jobs contain this field, so its name must never change.
TURN = "quorlock_ticket_turn"

rq_job: Any = None


class Queued(NamedTuple):
    """A job with the key "a"."""

    deliver: Callable[[], float | None]
    """Delivers the job. Returns the delay in seconds if the job was requeued."""
    has_turn: Callable[[], bool]


def in_celery(nodes: list[str], queue_type: str = "classic", **options: Any) -> Queued:
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_queues = [Queue("celery", queue_arguments={"x-queue-type": queue_type})]  # type: ignore[no-untyped-call]
    app.conf.broker_transport_options = {"visibility_timeout": 400}

    @app.task(base=locked_task(Client(nodes), key="a", **options), shared=False, lazy=False)  # type: ignore[untyped-decorator]
    def task() -> None: ...

    headers = {"trace": "kept"}

    def deliver() -> float | None:
        nonlocal headers
        task.push_request(id="1", called_directly=False, args=(), headers=headers)
        with mock.patch.object(Task, "apply_async") as send:
            try:
                task()
            except Ignore:
                headers = send.call_args.kwargs["headers"]
                assert (send.call_args.kwargs["retries"], headers["trace"]) == (0, "kept")
                return float(send.call_args.kwargs["countdown"])
            finally:
                task.pop_request()
        return None

    return Queued(deliver, lambda: TURN in headers)


def in_rq(nodes: list[str], **options: Any) -> Queued:
    global rq_job

    def body() -> None: ...

    body.__name__ = body.__qualname__ = "rq_job"
    rq_job = rq.locked_job(Client(nodes), key="a", **options)(body)
    job: Any = Job.create(rq_job, connection=fakeredis.FakeRedis())
    job.save()
    job.connection.set(RQScheduler.get_locking_key(job.origin), 1)

    def deliver() -> float | None:
        job.refresh()
        retry = job.perform()
        return None if retry is None else float(retry.intervals[0])

    return Queued(deliver, lambda: TURN in job.get_meta())


def in_arq(nodes: list[str], **options: Any) -> Queued:
    server = fakeredis.FakeServer()

    @arq.locked_job(AsyncClient(nodes), key="a", **options)
    async def job(ctx: Any) -> None: ...

    def deliver() -> float | None:
        try:
            asyncio.run(job({"job_id": "1", "redis": fakeredis.FakeAsyncRedis(server=server)}))
        except ArqRetry as retry:
            return (retry.defer_score or 0) / 1000
        return None

    return Queued(deliver, lambda: bool(fakeredis.FakeRedis(server=server).exists(f"arq:{TURN}:1")))


def in_dramatiq(nodes: list[str], **options: Any) -> Queued:
    middleware = QuorlockMiddleware(Client(nodes), **options)
    broker = StubBroker(middleware=[middleware])
    message = dramatiq.actor(broker=broker, lock_key="a")(print).message()

    def deliver() -> float | None:
        nonlocal message
        delivered = MessageProxy(message)
        with mock.patch.object(broker, "enqueue") as enqueue:
            try:
                middleware.before_process_message(broker, delivered)
            except SkipMessage:
                message = dramatiq.Message.decode(enqueue.call_args.args[0].encode())
                return float(enqueue.call_args.kwargs["delay"] / 1000)
        middleware.after_process_message(broker, delivered)
        return None

    return Queued(deliver, lambda: TURN in message.options)


QUEUES = {"celery": in_celery, "rq": in_rq, "arq": in_arq, "dramatiq": in_dramatiq}


@pytest.mark.parametrize("queue", QUEUES)
def test_a_job_keeps_its_turn_until_it_has_its_lock(queue: str, memory: list[str]) -> None:
    job = QUEUES[queue](memory)
    passed: list[int | None] = []
    turns, turn_options = [Turn(40, 7.0), Turn(41, 240.0)], Delivery.turn_options

    def record(delivery: Delivery) -> dict[str, Any]:
        passed.append(delivery.turn)
        return {**turn_options(delivery), "wait": 0}

    with mock.patch.object(Delivery, "turn_options", record):
        later = mock.patch.object(_acquiring, "Turn", side_effect=turns)
        with Client(memory) as client, client.mutex("a"), later:
            # Celery's delay stays below the visibility timeout.
            assert [job.deliver(), job.deliver()] == [7, 200 if queue == "celery" else 240]
        assert job.has_turn()
        assert job.deliver() is None
    assert passed == [None, 40, 41]
    assert not job.has_turn()


@pytest.mark.parametrize("queue", QUEUES)
def test_an_explicit_delay_uses_no_turns(queue: str, memory: list[str], client: Client) -> None:
    job = QUEUES[queue](memory, busy_delay=5)
    with client.mutex("a"):
        assert [job.deliver(), job.deliver()] == [5, 5]
    assert not job.has_turn()


@pytest.mark.parametrize("queue", QUEUES)
def test_the_delay_grows_during_an_outage(queue: str, memory: list[str]) -> None:
    job = QUEUES[queue](memory)
    with mock.patch.object(Delivery, "turn_options", side_effect=QuorumUnavailableError("no quorum")):
        delays = [job.deliver() or 0 for _ in range(10)]
    assert 0 < delays[0] <= (2 if queue == "rq" else 0.2)
    assert 2.5 <= delays[-1] <= 5


@pytest.mark.parametrize("queue", ["celery", "celery batch", "arq", "dramatiq"])
def test_a_job_that_cannot_be_requeued_sleeps_briefly_and_keeps_its_turn(
    queue: str, memory: list[str]
) -> None:
    job = QUEUES[queue.split()[0]](memory)
    sleep = mock.AsyncMock() if queue == "arq" else mock.Mock()
    patch = mock.patch.object
    batch = mock.Mock(is_eager=False, timelimit=None, delivery_info={})
    patches: dict[str, list[Any]] = {
        "celery": [patch(_messages.Message, "requeue", side_effect=OSError)],
        "celery batch": [
            patch(celery_running, "batch_request", return_value=batch),
            patch(celery.LockedTask, "_is_message", return_value=False),
        ],
        "arq": [patch(arq_running.JobAttempt, "can_requeue", return_value=False)],
        "dramatiq": [patch(MessageAttempt, "requeue", side_effect=OSError)],
    }
    passed: list[int | None] = []
    turns, turn_options = [Turn(40, 240.0), Turn(41, 0.5)], Delivery.turn_options

    def reject_twice(delivery: Delivery) -> dict[str, Any]:
        passed.append(delivery.turn)
        if turns:
            raise _jobs.LockHeld(requeue=True, turn=turns.pop(0))
        return turn_options(delivery)

    with contextlib.ExitStack() as stack:
        stack.enter_context(patch(_acquiring, "asyncio" if queue == "arq" else "time", sleep=sleep))
        for each in (*patches[queue], patch(Delivery, "turn_options", reject_twice)):
            stack.enter_context(each)
        assert job.deliver() is None
    assert sleep.call_args_list == [mock.call(5), mock.call(0.5)]
    assert passed == [None, 40, 41]


@pytest.mark.parametrize("queue", QUEUES)
def test_a_job_waits_in_its_worker_after_other_callers_overtook_it(
    queue: str, memory: list[str], client: Client
) -> None:
    job = QUEUES[queue](memory)
    with client.mutex("a"):
        assert job.deliver() is not None
    with client.mutex("a"):
        started = time.monotonic()
        # The job is too late for the wait of a job whose turn is near.
        with mock.patch.object(_jobs, "time", time=lambda: time.time() + 60):
            assert job.deliver() is not None
        assert time.monotonic() - started >= 0.5


def test_a_damaged_turn_counts_as_none() -> None:
    assert {stored_turn(stored) for stored in (None, "3", -1, 2**64, 1.0, True, [3])} == {None}


def test_a_quorum_queue_gets_delays_in_whole_seconds(memory: list[str], client: Client) -> None:
    paced, fixed = in_celery(memory, "quorum"), in_celery(memory, "quorum", busy_delay=1.2)
    with (
        client.mutex("a"),
        mock.patch.object(_acquiring, "Turn", side_effect=[Turn(1, 0.1), Turn(1, 2.9)]),
    ):
        assert [paced.deliver(), paced.deliver(), fixed.deliver()] == [1, 2, 2]


@pytest.mark.parametrize(
    ("delivery", "wait"),
    [
        (Delivery(turn=1, ready_at=100), 0.85),
        (Delivery(turn=1, ready_at=99.5), 0.35),
        (Delivery(turn=1, ready_at=90), 0),
        (Delivery(turn=1, ready_at=500), 0.85),
        (Delivery(turn=1), 0),
        (Delivery(ready_at=100), 0),
        (Delivery(turn=1, ready_at=100, limit=5), 0.5),
        (Delivery(turn=1, ready_at=100, limit=600, soft_limit=1), 0.1),
    ],
)
def test_the_wait_in_the_worker_ends_soon_after_the_job_became_ready(
    delivery: Delivery, wait: float
) -> None:
    with mock.patch.object(_jobs, "time", time=lambda: 100):
        assert delivery.turn_options()["wait"] == pytest.approx(wait)


@pytest.mark.parametrize(
    ("delivery", "late", "starving_wait"),
    [
        (Delivery(turn=1, ready_at=70, limit=600), 30, 60),
        (Delivery(turn=1, ready_at=500, limit=600, soft_limit=10), 0, 1),
        (Delivery(ready_at=70), 0, float("inf")),
    ],
)
def test_the_engine_learns_how_late_a_job_is_and_how_long_it_may_wait(
    delivery: Delivery, late: float, starving_wait: float
) -> None:
    with mock.patch.object(_jobs, "time", time=lambda: 100):
        options = delivery.turn_options()
    assert (options["late"], options["starving_wait"]) == (late, starving_wait)
