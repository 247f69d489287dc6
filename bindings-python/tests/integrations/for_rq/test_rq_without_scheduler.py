"""A worker without a scheduler runs requeued jobs, and neither spins nor blocks other jobs."""

from __future__ import annotations

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, cast
from unittest import mock

import pytest
import redis
from polling import wait_until
from queue_drivers import UnsubscribedWorker
from quorlock.integrations._rules._jobs import FIRST_TTL
from quorlock.integrations.rq import _waiting, enqueue_locked, locked_job
from rq import Queue, Retry, get_current_job
from rq.scheduler import RQScheduler

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from quorlock import Client
    from servers import Servers

# The queue library emits its own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

# Ends a worker that would otherwise spin or wait permanently.
DELIVERIES_MAX = 40

debit: Any = None
events: list[str] = []
hooks: list[Callable[[], object]] = []


def other() -> None:
    events.append("other")
    while hooks:
        hooks.pop()()


@pytest.fixture
def connection(broker_and_node: Servers) -> Iterator[redis.Redis]:
    events.clear()
    hooks.clear()
    with redis.Redis.from_url(broker_and_node.urls[0]) as connection:
        yield connection


def declare(client: Client, **options: Any) -> Any:
    global debit

    def body() -> None:
        job: Any = get_current_job()
        events.append(f"debit in {job.origin}")

    body.__name__ = body.__qualname__ = "debit"
    debit = locked_job(client, key="account", **options)(body)
    return debit


def work(*queues: Queue, deliveries: int = DELIVERIES_MAX) -> int:
    """Runs a worker in burst mode, and returns the number of its deliveries."""
    worker = UnsubscribedWorker(queues, connection=queues[0].connection)
    with mock.patch.object(worker, "execute_job", wraps=worker.execute_job) as execute:
        worker.work(burst=True, max_jobs=deliveries, logging_level="CRITICAL")
    return execute.call_count


@pytest.mark.parametrize("scheduler_ttl", [None, 30], ids=["no scheduler", "dead scheduler"])
def test_a_burst_worker_runs_all_jobs_of_a_busy_key_with_few_deliveries(
    scheduler_ttl: int | None, client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    if scheduler_ttl is not None:
        connection.set(RQScheduler.get_locking_key(queue.name), 1, ex=scheduler_ttl)
    guard = client.mutex("account").acquire(ttl=2, renew=False)
    jobs = [queue.enqueue(declare(client)) for _ in range(3)]
    assert work(queue) < DELIVERIES_MAX
    assert events == ["debit in default"] * 3
    assert not guard.is_held
    for job in jobs:
        job.refresh()  # type: ignore[no-untyped-call]
        assert (job.get_status(), job.number_of_retries or 0, job.meta) == ("finished", 0, {})


def test_replaced_meta_is_stored_with_the_ticket_that_a_redelivery_needs(
    client: Client, connection: redis.Redis
) -> None:
    global debit
    stored = []

    def body() -> None:
        job: Any = get_current_job()
        job.meta = progress = {"step": 0}
        for _ in range(2):
            progress["step"] += 1
            job.save_meta()
        stored.append(type(job).fetch(job.id, connection).meta)

    body.__name__ = body.__qualname__ = "debit"
    debit = locked_job(client)(body)
    queue = Queue(connection=connection)
    enqueue_locked(queue, client, "account", debit, meta={"step": 9, "old": True})
    (job,) = queue.get_jobs()
    work(queue)
    assert stored == [{key: value for key, value in job.meta.items() if key != "old"} | {"step": 2}]
    assert "quorlock_ticket" in stored[0]


def test_frozen_meta_is_stored_with_the_ticket(client: Client, connection: redis.Redis) -> None:
    global debit
    stored = []

    def body() -> None:
        job: Any = get_current_job()
        job.meta = frozendict(step=1)
        job.save_meta()
        stored.append(type(job).fetch(job.id, connection).meta)

    body.__name__ = body.__qualname__ = "debit"
    debit = locked_job(client)(body)
    queue = Queue(connection=connection)
    enqueue_locked(queue, client, "account", debit)
    work(queue)
    assert {"quorlock_ticket", "step"} <= set(stored[0])


def test_requeue_does_not_mistake_the_ticket_ttl_for_the_ttl_of_rq(
    client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    job = queue.enqueue(declare(client, busy_delay=1), meta={FIRST_TTL: 600.0})
    with client.mutex("account").acquire():
        work(queue, deliveries=1)
    work(queue)
    job.refresh()  # type: ignore[no-untyped-call]
    assert (job.ttl, job.meta) == (None, {FIRST_TTL: 600.0})


@pytest.mark.parametrize("has_scheduler", [False, True])
def test_ttl_does_not_apply_while_a_job_is_requeued(
    has_scheduler: bool, client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    if has_scheduler:
        connection.set(RQScheduler.get_locking_key(queue.name), 1, ex=600)
    job = queue.enqueue(declare(client, busy_delay=1), ttl=60)
    dependent = queue.enqueue(other, depends_on=job)
    # RQ also applies `ttl` to the set of dependents if it enqueues a job that already has some.
    queue.remove(job)
    queue.enqueue_job(job)
    with client.mutex("account").acquire():
        for _ in range(2):
            work(queue, deliveries=1)
            if has_scheduler:
                assert connection.ttl(job.key) == -1
                queue.scheduled_job_registry.requeue(job.id)
            assert [connection.ttl(job.key), connection.ttl(job.dependents_key)] == [-1, -1]
    work(queue)
    assert dependent.is_finished
    job.refresh()  # type: ignore[no-untyped-call]
    assert (job.ttl, job.meta) == (60, {})


def test_busy_delay_applies_but_does_not_delay_other_jobs(
    client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    hooks.append(client.mutex("account").acquire().release)
    job = queue.enqueue(declare(client, busy_delay=3))
    last = [queue.enqueue(other) for _ in range(5)][-1]
    started = time.monotonic()
    work(queue)
    assert time.monotonic() - started >= 3
    assert events == [*["other"] * 5, "debit in default"]
    assert job.is_finished
    assert last.is_finished


def test_a_new_job_ends_the_wait(client: Client, connection: redis.Redis) -> None:
    queue = Queue(connection=connection)
    with client.mutex("account").acquire(), mock.patch.object(_waiting, "time", wraps=time) as clock:
        queue.enqueue(declare(client, busy_delay=600))
        clock.sleep.side_effect = lambda _: queue.enqueue(other)
        work(queue, deliveries=3)
    assert (events, clock.sleep.call_count) == (["other"], 1)


def test_a_job_that_is_queued_twice_does_not_spin(client: Client, connection: redis.Redis) -> None:
    queue = Queue(connection=connection)
    queue.push_job_id(queue.enqueue(declare(client)).id)
    guard = client.mutex("account").acquire(ttl=1, renew=False)
    assert work(queue) < DELIVERIES_MAX
    assert (events, guard.is_held) == (["debit in default"], False)


def test_a_job_that_retries_at_the_front_waits_at_the_back(
    client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    job: Any = queue.enqueue(declare(client), at_front=True)
    job.enqueue_at_front_on_retry = True
    job.save()
    queue.enqueue(other)
    with client.mutex("account").acquire():
        work(queue, deliveries=2)
    assert events == ["other"]


@pytest.mark.parametrize("busy_delay", [1, 3])
def test_a_job_lets_the_holder_in_a_later_queue_run_and_then_runs_in_its_own_queue(
    busy_delay: int, client: Client, connection: redis.Redis
) -> None:
    high, low = Queue("high", connection=connection), Queue("low", connection=connection)
    function = declare(client, busy_delay=busy_delay)
    enqueue_locked(low, client, "account", function)
    job = high.enqueue(function)
    work(high, low)
    assert events == ["debit in low", "debit in high"]
    assert high.finished_job_registry.get_job_ids() == [job.id]
    assert high.started_job_registry.count == low.started_job_registry.count == 0


@pytest.mark.parametrize("reason", ["brief delay", "dedicated worker"])
def test_a_job_stays_in_its_own_queue(reason: str, client: Client, connection: redis.Redis) -> None:
    high, low = Queue("high", connection=connection), Queue("low", connection=connection)
    if reason == "dedicated worker":
        UnsubscribedWorker([low], connection=connection).register_birth()  # type: ignore[no-untyped-call]
    job = high.enqueue(declare(client, busy_delay=1 if reason == "brief delay" else 600))
    low.enqueue(other)
    with client.mutex("account").acquire():
        work(high, low, deliveries=1)
    assert high.job_ids == [job.id]


@pytest.mark.parametrize("how", ["cancel", "delete"])
@pytest.mark.parametrize("busy_delay", [2, 600])
def test_a_job_that_is_removed_during_its_wait_does_not_run(
    how: str, busy_delay: int, client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    job = queue.enqueue(declare(client, busy_delay=busy_delay), job_timeout=30)
    with client.mutex("account").acquire():
        work(queue, deliveries=1)

    def remove() -> None:
        wait_until("the job waits in the worker", lambda: job.get_status() == "started")
        getattr(job, how)()

    with ThreadPoolExecutor() as pool:
        removed = pool.submit(remove)
        assert work(queue, deliveries=2) == 1
        removed.result()
    assert (events, queue.count) == ([], 0)


def test_the_wait_does_not_exceed_the_time_limit(client: Client, connection: redis.Redis) -> None:
    queue = Queue(connection=connection)
    job = queue.enqueue(declare(client, busy_delay=600), job_timeout=1)
    with client.mutex("account").acquire():
        work(queue, deliveries=3)
    assert job.is_queued


def waiting_job(client: Client, queue: Queue, **options: Any) -> Any:
    """Returns a job that is due in 2 s, and whose lock is free."""
    job = queue.enqueue(declare(client, busy_delay=2), **options)
    with client.mutex("account").acquire():
        work(queue, deliveries=1)
    return job


def test_the_work_gets_its_whole_time_limit(client: Client, connection: redis.Redis) -> None:
    queue = Queue(connection=connection)
    waiting_job(client, queue, job_timeout=60)
    left: list[float] = []
    with mock.patch(f"{__name__}.events") as record:
        record.append.side_effect = lambda _: left.append(signal.getitimer(signal.ITIMER_REAL)[0])
        work(queue)
    assert 59 < left[0] <= 60


def test_sigterm_is_ignored_only_during_the_wait(client: Client, connection: redis.Redis) -> None:
    queue = Queue(connection=connection)
    waiting_job(client, queue)
    waiting, working = set[object](), set[object]()

    def sleep(seconds: float) -> None:
        waiting.add(signal.getsignal(signal.SIGTERM))
        time.sleep(seconds)

    # RQ's child process for a job has the default handler.
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    with (
        mock.patch.object(UnsubscribedWorker, "_install_signal_handlers"),
        mock.patch.object(_waiting, "time", wraps=time) as clock,
        mock.patch(f"{__name__}.events") as record,
    ):
        clock.sleep.side_effect = sleep
        record.append.side_effect = lambda _: working.add(signal.getsignal(signal.SIGTERM))
        work(queue)
    signal.signal(signal.SIGTERM, previous)
    assert (waiting, working) == ({signal.SIG_IGN}, {signal.SIG_DFL})


@pytest.mark.parametrize("retries", [0, 2])
def test_a_job_survives_a_worker_that_dies_during_its_wait(
    retries: int, client: Client, connection: redis.Redis
) -> None:
    queue = Queue(connection=connection)
    job = waiting_job(client, queue, retry=Retry(retries) if retries else None)
    snapshot: dict[Any, Any] = {}

    def sleep(seconds: float) -> None:
        if not snapshot:
            keys: Any = connection.keys("rq:*")
            snapshot.update({key: connection.dump(key) for key in keys if b":worker" not in key})
        time.sleep(seconds)

    with mock.patch.object(_waiting, "time", wraps=time) as clock:
        clock.sleep.side_effect = sleep
        work(queue)
    assert int(cast("Any", connection.hget(job.key, "retries_left")) or 0) == retries
    # Return to the state that a worker leaves if it is killed during the wait.
    connection.delete(*cast("Any", connection.keys("rq:*")))
    for key, value in snapshot.items():
        connection.restore(key, 0, value)
    queue.started_job_registry.cleanup(time.time() + 3600)
    job.refresh()
    assert (job.get_status(), job.retries_left, queue.job_ids) == ("queued", retries, [job.id])


@pytest.mark.parametrize("at_front", [False, True])
def test_a_waiting_job_yields_its_rate_limit_slot(
    at_front: bool, client: Client, connection: redis.Redis
) -> None:
    limits = pytest.importorskip("rq.rate_limit")
    queue, limit = Queue(connection=connection), limits.RateLimit(key="api", concurrency=1)
    job = queue.enqueue(declare(client), rate_limit=limit, at_front=at_front)
    holder: Any = enqueue_locked(queue, client, "account", debit, rate_limit=limit)
    # RQ orders the jobs of a limit by whole seconds.
    time.sleep(1)
    work(queue, deliveries=1)
    assert (job.get_status(), holder.get_status()) == ("rate_limited", "queued")
    work(queue, deliveries=1)
    assert holder.is_finished
    queue.enqueue(other)
    with client.mutex("account").acquire():
        work(queue, deliveries=1)
    # The job is at the back of the queue, and counts towards the limit there.
    assert (
        queue.job_ids[1:]
        == limits.RateLimitRegistry("api", connection).get_allowed_job_ids()
        == [job.id]
    )
    work(queue)
    assert job.is_finished
