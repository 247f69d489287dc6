"""A job that sends its own message again is recorded as done, unless the record would skip it."""

from __future__ import annotations

import contextlib
import copy
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from celery import Celery, current_task
from celery.exceptions import Ignore
from dramatiq import Message, Worker, actor
from dramatiq.brokers.stub import StubBroker
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, Driver
from quorlock import Client
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware
from quorlock.integrations.rq import locked_job
from redis import Redis
from rq import Queue, get_current_job
from rq.job import JobStatus

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def retry_in_celery(_: Driver) -> None:
    current_task.retry(countdown=0, throw=False)


def resend_in_celery(_: Driver) -> None:
    current_task.signature_from_request().apply_async()


def schedule_in_rq(driver: Driver) -> None:
    job: Any = get_current_job()
    Queue(connection=driver.redis).schedule_job(job, datetime.now(UTC))


def enqueue_in_rq(driver: Driver) -> None:
    job: Any = get_current_job()
    Queue(connection=driver.redis).enqueue_job(job)


def enqueue_in_dramatiq(driver: Any) -> None:
    driver.broker.enqueue(Message.decode(driver.redis.get("last")), delay=1000)


@pytest.mark.parametrize("kind", ["mutex", "once", "none"])
@pytest.mark.parametrize(
    "requeue", [retry_in_celery, resend_in_celery, schedule_in_rq, enqueue_in_rq, enqueue_in_dramatiq]
)
def test_job_that_requeues_itself_runs_again(
    requeue: Callable[[Driver], None], kind: str, broker_and_node: Servers, memory: list[str]
) -> None:
    options = {"key": LOCK, "key_is_once": True} if kind == "none" else {}
    driver = DRIVERS[requeue.__name__.split("_")[-1]](broker_and_node.urls[0], memory, options)
    runs: list[str] = []

    async def postpone(_: object) -> None:
        requeue(driver)
        runs.append("postponed")

    async def pay(_: object) -> None:
        runs.append("paid")

    with contextlib.closing(driver):
        assert driver.publish(kind)
        driver.deliver(postpone)
        driver.deliver(pay)
        driver.deliver(pay, again=True)
    assert runs == ["postponed", "paid"]


@pytest.mark.parametrize("read", ["refresh", "get_status"])
def test_rq_job_is_recorded_if_another_caller_enqueues_its_id(
    read: str, broker_and_node: Servers, memory: list[str]
) -> None:
    driver = DRIVERS["rq"](broker_and_node.urls[0], memory, {"key": LOCK, "key_is_once": True})
    runs: list[str] = []

    async def pay(_: object) -> None:
        job: Any = get_current_job()
        Queue(connection=driver.redis).enqueue_job(job.fetch(job.id, driver.redis))
        getattr(job, read)()
        runs.append("paid")

    with contextlib.closing(driver):
        assert driver.publish("none")
        driver.deliver(pay)
        driver.deliver(pay)
    assert runs == ["paid"]


def test_rq_job_is_recorded_if_it_saves_itself_in_the_pipeline_of_other_jobs(
    broker_and_node: Servers, memory: list[str]
) -> None:
    driver = DRIVERS["rq"](broker_and_node.urls[0], memory, {"key": LOCK, "key_is_once": True})
    runs: list[str] = []

    async def pay(_: object) -> None:
        job: Any = get_current_job()
        with driver.redis.pipeline() as pipeline:
            Queue(connection=driver.redis).enqueue_many([], pipeline=pipeline)
            job.save(pipeline=pipeline)
            pipeline.execute()
        runs.append("paid")

    with contextlib.closing(driver):
        assert driver.publish("none")
        driver.deliver(pay)
        driver.deliver(pay, again=True)
    assert runs == ["paid"]


def test_copy_of_a_running_rq_job_saves_its_own_data(client: Client, broker_and_node: Servers) -> None:
    def export() -> None:
        duplicate = copy.copy(job)
        duplicate.description = "changed"
        duplicate.save()

    with Redis.from_url(broker_and_node.urls[0]) as connection:
        job = Queue(connection=connection).create_job("reports.export", status=JobStatus.STARTED)
        with mock.patch.object(type(job), "func", staticmethod(locked_job(client, key=LOCK)(export))):
            job.perform()
        assert job.fetch(job.id, connection).description == "changed"


def test_rq_job_that_enqueues_itself_with_another_key_is_recorded(
    client: Client, broker_and_node: Servers
) -> None:
    def export(page: int) -> None:
        job.args = (page + 1,)
        queue.enqueue_job(job)

    locked = locked_job(client, key=lambda page: client.once(f"page:{page}", RETENTION))(export)
    with Redis.from_url(broker_and_node.urls[0]) as connection:
        queue = Queue(connection=connection)
        job = queue.create_job("reports.export", args=(1,), status=JobStatus.STARTED)
        with mock.patch.object(type(job), "func", staticmethod(locked)):
            job.perform()
    assert client.once("page:1", RETENTION).is_done()


def test_celery_task_that_sends_other_work_with_its_own_id_is_recorded(client: Client) -> None:
    def export(task: Any, page: int) -> None:
        task.apply_async((page + 1,), task_id=task.request.id)

    app = Celery(broker="memory://", set_as_current=False)
    base = locked_task(client, key=lambda page: client.once(f"page:{page}", RETENTION))
    app.task(export, base=base, bind=True, shared=False, lazy=False).apply((1,)).get()
    assert client.once("page:1", RETENTION).is_done()


def test_dramatiq_actor_that_sends_other_work_with_its_own_id_is_recorded(client: Client) -> None:
    def export(page: int) -> None:
        if page == 1:
            broker.enqueue(first.copy(args=(2,)))

    broker = StubBroker()
    broker.add_middleware(QuorlockMiddleware(client))
    pages = actor(broker=broker, lock_key=lambda page: client.once(f"page:{page}", RETENTION))(export)
    first = pages.send(1)
    worker = Worker(broker, worker_threads=1, worker_timeout=50)
    worker.start()
    broker.join(pages.queue_name)
    worker.stop()
    assert [client.once(f"page:{page}", RETENTION).is_done() for page in (1, 2)] == [True, True]


def test_celery_retry_with_another_key_is_other_work(client: Client) -> None:
    def pay(task: Any, account: str) -> Any:
        return task.retry(("spare",), countdown=0, throw=False) if account == "main" else "paid"

    app = Celery(broker="memory://", set_as_current=False)
    base = locked_task(client, key=lambda account: client.once(account, RETENTION))
    task = app.task(pay, base=base, bind=True, shared=False, lazy=False)
    assert task.apply(("main",)).get() == "paid"
    assert [client.once(name, RETENTION).is_done() for name in ("main", "spare")] == [True, True]


QUEUES = ["celery", "rq", "dramatiq"]
ONCE_KEY = {"key": LOCK, "key_is_once": True}


@pytest.fixture
def driver_of(broker_and_node: Servers, memory: list[str]) -> Iterator[Callable[..., Any]]:
    with contextlib.ExitStack() as stack:
        yield lambda queue, **options: stack.enter_context(
            contextlib.closing(DRIVERS[queue](broker_and_node.urls[0], memory, options))
        )


def postponing(driver: Any, delay: int, *, with_ticket: bool = True) -> Any:
    async def work(_: object) -> None:
        driver.send_own_message(delay, with_ticket=with_ticket)

    return work


async def succeed(_: object) -> None: ...


@pytest.mark.parametrize(
    "options", [{}, {"unlocked": "run"}, {"key": "a:{account}"}, {"key": "a", "limit": 2}], ids=str
)
@pytest.mark.parametrize(
    ("args", "kwargs", "is_same"),
    [
        ((7, [1, 2]), {}, True),
        ((), {"account": 7, "items": [1, 2]}, True),
        ((7, (1, 2), "pay"), {}, True),
        ((7, [1, 2], "poll"), {}, False),
        ((8, [1, 2]), {}, False),
    ],
    ids=str,
)
def test_celery_task_is_postponed_only_by_the_same_arguments(
    args: Any, kwargs: Any, is_same: bool, options: dict[str, Any], client: Client
) -> None:
    def pay(task: Any, account: int, items: list[int], step: str = "pay") -> None:
        task.apply_async(args, kwargs, task_id=task.request.id, countdown=60, queue="postponed")

    app, payment = Celery(broker="memory://", set_as_current=False), client.once(LOCK, RETENTION)
    base = locked_task(client, **options)
    task = app.task(pay, base=base, bind=True, shared=False, lazy=False, autoretry_for=(OSError,))
    task.apply((7, [1, 2]), lock_key=payment).get()
    assert payment.is_done() != is_same


def test_celery_task_with_a_key_is_published_again_if_its_postponed_run_fails(driver_of: Any) -> None:
    async def fail(_: object) -> None:
        raise ConnectionError

    driver = driver_of("celery", key="account")
    assert driver.publish("once")
    driver.deliver(postponing(driver, 60, with_ticket=False))
    assert not driver.publish("once")
    assert driver.deliver(fail) == "failed"
    assert driver.publish("once")
    driver.deliver(postponing(driver, 60, with_ticket=False))
    assert driver.deliver(succeed) == "completed"
    assert driver.client.once(LOCK, RETENTION).is_done()


def test_message_that_a_completed_celery_task_sends_runs_under_its_key(driver_of: Any) -> None:
    async def pay(guard: Any) -> None:
        guard.complete()
        driver.send_own_message(60, with_ticket=False)

    driver = driver_of("celery", key="account")
    assert driver.publish("once")
    driver.deliver(pay)
    assert driver.deliver(succeed) == "completed"


@pytest.mark.parametrize("options", [{"key": "account"}, {"key": "account", "limit": 2}], ids=str)
@pytest.mark.parametrize("then", ["returns", "raises", "abandons", "fails to complete another lock"])
def test_message_of_a_celery_task_that_then_completes_runs_once(
    options: Any, then: str, driver_of: Any
) -> None:
    async def pay(guard: Any) -> None:
        driver.send_own_message(60, with_ticket=False)
        guard.complete()
        if then == "raises":
            raise ConnectionError
        if then == "abandons":
            guard.abandon()
        if then == "fails to complete another lock":
            other = driver.client.once("other", RETENTION).begin()
            other.abandon()
            other.complete()

    driver = driver_of("celery", **options)
    assert driver.publish("once")
    assert driver.deliver(pay) == ("completed" if then in {"returns", "abandons"} else "failed")
    assert driver.client.once(LOCK, RETENTION).is_done()
    outcomes = [driver.deliver(succeed) for _ in range(driver.redis.llen("celery"))]
    assert outcomes.count("completed") == 1


def test_message_of_a_celery_task_whose_complete_finds_a_break_is_not_sent_again(
    driver_of: Any,
) -> None:
    async def pay(guard: Any) -> None:
        driver.send_own_message(60, with_ticket=False)
        pool.submit(operator.break_lock, LOCK, reason="test")
        wait_until(
            "the lock is broken", lambda: "broke this lock" in str(operator.inspect(LOCK).holder)
        )
        guard.complete()

    driver = driver_of("celery", key="account")
    assert driver.publish("once")
    with Client(driver.nodes) as operator, ThreadPoolExecutor(1) as pool:
        assert driver.deliver(pay) == "failed"
    assert not driver.client.once(LOCK, RETENTION).is_done()
    assert driver.redis.llen("celery") == 1


def test_message_of_a_celery_task_that_then_abandons_is_not_sent_again(driver_of: Any) -> None:
    async def postpone(guard: Any) -> None:
        driver.send_own_message(60, with_ticket=False)
        guard.abandon()
        guard.abandon()

    driver = driver_of("celery", key="account")
    assert driver.publish("once")
    driver.deliver(postpone)
    assert driver.redis.llen("celery") == 1
    assert driver.deliver(succeed) == "completed"
    assert driver.client.once(LOCK, RETENTION).is_done()


@pytest.mark.parametrize("queue", ["rq", "dramatiq"])
def test_job_is_recorded_if_its_message_has_only_a_mutex_key(queue: str, driver_of: Any) -> None:
    driver = driver_of(queue, key="account")
    assert driver.publish("once")
    driver.deliver(postponing(driver, 60, with_ticket=False))
    assert driver.client.once(LOCK, RETENTION).is_done()
    assert driver.deliver(succeed) == "completed"


@pytest.mark.parametrize("kind", ["none", "mutex", "once"])
@pytest.mark.parametrize(("delay", "is_done"), [(RETENTION, False), (RETENTION + 60, True)])
@pytest.mark.parametrize("queue", QUEUES)
def test_job_is_recorded_if_its_message_is_due_after_the_retention(
    queue: str, delay: int, is_done: bool, kind: str, driver_of: Any
) -> None:
    driver = driver_of(queue, **ONCE_KEY)
    assert driver.publish(kind)
    driver.deliver(postponing(driver, delay))
    assert driver.client.once(LOCK, RETENTION).is_done() == is_done


@pytest.mark.parametrize(
    "options",
    [{}, {"key": "account"}, ONCE_KEY, {"when_held": "skip", "expired": "fail"}, {"when_held": "wait"}],
    ids=str,
)
@pytest.mark.parametrize("queue", QUEUES)
def test_postponed_job_gets_no_copy(queue: str, options: dict[str, Any], driver_of: Any) -> None:
    driver = driver_of(queue, **options)
    assert driver.publish("once")
    for _ in range(2):
        driver.deliver(postponing(driver, 3600))
        assert not driver.publish("once")
        assert driver.client.inspect(LOCK).nodes[0].remaining > 3600
    assert driver.deliver(succeed) == "completed"
    assert driver.client.once(LOCK, RETENTION).is_done()


@pytest.mark.parametrize("queue", QUEUES)
@pytest.mark.parametrize("when_held", ["retry", "wait", "skip", "fail"])
def test_undelayed_message_keeps_the_lock_only_if_a_worker_would_requeue_it(
    queue: str, when_held: str, driver_of: Any
) -> None:
    driver = driver_of(queue, when_held=when_held)
    assert driver.publish("once")
    driver.deliver(postponing(driver, 0))
    assert driver.publish("once") == (when_held != "retry")


@pytest.mark.parametrize("queue", QUEUES)
def test_message_with_the_run_once_key_but_no_ticket_runs(queue: str, driver_of: Any) -> None:
    driver = driver_of(queue, **ONCE_KEY)
    assert driver.publish("once")
    driver.deliver(postponing(driver, 60, with_ticket=False))
    if queue == "celery":
        assert not driver.publish("once")
    assert driver.deliver(succeed) == "completed"


@pytest.mark.parametrize("queue", QUEUES)
def test_completed_job_skips_its_safety_copy(queue: str, driver_of: Any) -> None:
    async def pay(guard: Any) -> None:
        driver.send_own_message(60)
        guard.complete()

    driver = driver_of(queue)
    assert driver.publish("once")
    driver.deliver(pay)
    assert driver.deliver(succeed) == "skipped"


@pytest.mark.parametrize("queue", QUEUES)
def test_background_work_of_a_postponed_job_keeps_its_guard(queue: str, driver_of: Any) -> None:
    async def start(guard: Any) -> None:
        guards.append(guard)
        guard.keep_until(background)
        driver.send_own_message(60)

    guards: list[Any] = []
    background: Future[None] = Future()
    driver = driver_of(queue)
    assert driver.publish("once")
    driver.deliver(start)
    assert guards[0].is_held
    background.set_result(None)


def test_postponed_celery_task_that_raises_ignore_gets_no_copy(driver_of: Any) -> None:
    async def postpone(_: object) -> None:
        driver.send_own_message(60)
        raise Ignore

    driver = driver_of("celery")
    assert driver.publish("once")
    driver.deliver(postpone)
    assert not driver.publish("once")
    assert driver.deliver(succeed) == "completed"


@pytest.mark.parametrize("queue", QUEUES)
def test_postponed_job_is_published_again_after_its_removal(queue: str, driver_of: Any) -> None:
    driver = driver_of(queue)
    assert driver.publish("once")
    driver.deliver(postponing(driver, 60))
    if queue == "dramatiq":
        driver.broker.emit_after("skip_message", Message.decode(driver.redis.lpop("messages")))
    else:
        driver.remove()
    assert driver.publish("once")


@pytest.mark.parametrize("kind", ["mutex", "once"])
def test_celery_task_without_a_key_passes_its_ticket_to_its_own_id(kind: str, driver_of: Any) -> None:
    async def postpone(_: object) -> None:
        current_task.apply_async(current_task.request.args, {}, current_task.request.id, countdown=60)

    driver = driver_of("celery")
    assert driver.publish(kind)
    driver.deliver(postpone)
    assert driver.deliver(succeed) == "completed"


def test_rq_job_that_is_postponed_in_another_queue_gets_no_copy(driver_of: Any) -> None:
    async def postpone(_: object) -> None:
        job: Any = get_current_job()
        Queue("slow", connection=driver.redis).schedule_job(job, datetime.now(UTC))

    driver = driver_of("rq")
    driver.redis.sadd(Queue.redis_queues_keys, "custom:queue:reports")
    assert driver.publish("once")
    driver.deliver(postpone)
    assert not driver.publish("once")
