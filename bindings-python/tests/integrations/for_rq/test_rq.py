"""RQ, with a worker that forks for each job."""

from __future__ import annotations

import time
from fractions import Fraction
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from polling import wait_until
from queue_drivers import UnsubscribedWorker
from quorlock import Client, Guard, InvalidArgumentError, Ticket
from quorlock.integrations._rules._jobs import FIELD, REQUEUES, Policy
from quorlock.integrations.rq import enqueue_locked, give_back
from quorlock.integrations.rq._running import JobAttempt
from quorlock.integrations.rq._waiting import finish_requeue
from rq import Queue, Repeat, Retry
from rq.job import Job
from rq.scheduler import RQScheduler
from worker_suite import WorkerSuite

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from conftest import Stage

# What the queue itself warns of is not ours.
pytestmark = pytest.mark.filterwarnings("default")


@pytest.fixture(scope="module", params=[["--with-scheduler"], []], ids=["scheduler", "no scheduler"])
def stage(stage_of: Callable[[], Stage], request: pytest.FixtureRequest) -> Iterator[Stage]:
    stage = stage_of()
    # Two: a redelivery is to be looked at while the first delivery works.
    for _ in range(2):
        # `--config` imports the jobs once, instead of after each fork.
        options = ("--config", "rq_app", *request.param, "--quiet")
        stage.worker("rq.cli", "worker", "--url", stage.broker, *options)
    yield stage
    # The next variant uses the same broker.
    stage.close()
    stage.connection.flushall()


@pytest.fixture
def queue(stage: Stage) -> Queue:
    return Queue(connection=stage.connection)


@pytest.fixture
def own(stage: Stage, name: str) -> Queue:
    """A queue without workers but those of the test."""
    return Queue(name, connection=stage.connection)


def work(queue: Queue) -> None:
    """Does what is in the queue."""
    UnsubscribedWorker([queue], connection=queue.connection).work(burst=True, logging_level="ERROR")


@pytest.fixture
def jobs(stage: Stage) -> Any:
    import rq_app

    return rq_app


class TestWorker(WorkerSuite):
    """Runs the shared tests on RQ."""

    def publish(self, stage: Stage, function: str, name: str, ttl: float) -> object:
        import rq_app

        queue, job = Queue(connection=stage.connection), getattr(rq_app, function)
        return enqueue_locked(queue, stage.client, name, job, name, ticket_ttl=ttl)

    def deliver(self, stage: Stage, ticket: str, kind: str) -> Callable[[], bool]:
        queue = Queue(connection=stage.connection)
        job = queue.enqueue("rq_app.job", kind, meta={"quorlock_ticket": ticket})
        return lambda: job.get_status() == "finished"


def test_a_job_may_ask_for_another_try(stage: Stage, queue: Queue, jobs: Any) -> None:
    enqueue_locked(queue, stage.client, "asking", jobs.asking, "asking", ticket_ttl=60)
    stage.heard("done asking")
    assert len(stage.heard("begun asking adopted=True", times=3)) == 3
    stage.is_free("asking")


def test_a_job_that_asks_once_too_often_gives_the_lock_back(
    stage: Stage, queue: Queue, jobs: Any
) -> None:
    enqueue_locked(queue, stage.client, "begging", jobs.begging, "begging", ticket_ttl=60)
    stage.heard("begun begging", times=3)
    stage.is_free("begging")


def test_waiting_for_a_busy_lock_uses_up_no_try(stage: Stage, queue: Queue, jobs: Any) -> None:
    ticket = stage.client.mutex("patient").acquire().detach(60)
    guard = stage.client.adopt(ticket)
    job = queue.enqueue(jobs.patient, "patient", meta={"quorlock_ticket": ticket.encode()})
    wait_until("the job is requeued twice", lambda: job.get_meta().get(REQUEUES, 0) >= 2, 60)
    guard.abandon()
    stage.heard("begun patient", times=2)
    wait_until("the job finishes", lambda: job.get_status() == "finished")


@pytest.mark.parametrize("has_scheduler", [True, False])
def test_a_job_is_scheduled_only_if_a_scheduler_would_return_it(
    has_scheduler: bool, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    if has_scheduler:
        own.connection.set(RQScheduler.get_locking_key(own.name), 1, ex=61)
    ticket = stage.client.mutex(name).acquire().detach(60)
    with stage.client.adopt(ticket):
        job = own.enqueue(jobs.job, name, meta={"quorlock_ticket": ticket.encode()})
        worker = UnsubscribedWorker([own], connection=own.connection)
        worker.work(burst=True, max_jobs=1, logging_level="ERROR")
    assert job.get_status() == ("scheduled" if has_scheduler else "queued")


@pytest.mark.parametrize("counted", [0, 1], ids=["before 2.8", "from 2.8 on"])
def test_a_job_may_be_put_off_as_often_as_it_takes(
    counted: int, own: Queue, jobs: Any, client: Any
) -> None:
    job = Job.create(jobs.report, connection=own.connection)
    for tries in (None, 2):
        job.number_of_retries = tries
        for _ in range(3):
            attempt = JobAttempt(job, client, Policy())
            attempt.requeue({}, 1)
            asked = attempt.requeued
            assert asked is not None
            # What RQ decides by.
            assert (job.number_of_retries or 0) < asked.max
            job.number_of_retries = (job.number_of_retries or 0) + counted
            job.save()
            job.refresh()  # type: ignore[no-untyped-call]
            finish_requeue(job)
            assert job.number_of_retries == (tries or 0)


def test_a_job_that_was_published_without_a_lock_fails(stage: Stage, queue: Queue, jobs: Any) -> None:
    job = queue.enqueue(jobs.job, "unlocked")
    wait_until("the job fails", lambda: job.get_status() == "failed", 60)
    result = job.latest_result()
    assert result is not None
    assert "publish it with enqueue_locked(), not enqueue()" in str(result.exc_string)
    assert not [word for word in stage.told() if "unlocked" in word]


def test_a_direct_call_needs_no_lock(stage: Stage, queue: Queue, jobs: Any) -> None:
    jobs.caller()
    queue.enqueue(jobs.caller)
    stage.heard("called directly", times=2)


def test_a_function_that_is_not_decorated_is_not_published(
    stage: Stage, queue: Queue, jobs: Any
) -> None:
    with pytest.raises(InvalidArgumentError, match="is not decorated with locked_job") as error:
        enqueue_locked(queue, stage.client, "plain", jobs.caller)
    assert error.value.field == "function"
    stage.is_free("plain")


@pytest.mark.parametrize("how", ["cancelled", "deleted", "emptied"])
def test_a_job_that_never_runs_gives_its_lock_to_the_next(
    how: str, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    def enqueue() -> Job | None:
        return enqueue_locked(own, stage.client, name, jobs.job, name, ticket_ttl=600)

    def end(job: Job) -> None:
        {"cancelled": job.cancel, "deleted": job.delete, "emptied": own.empty}[how]()  # type: ignore[no-untyped-call]

    first = enqueue()
    assert first is not None
    assert enqueue() is None
    end(first)
    second = enqueue()
    assert second is not None
    end(second)
    # And for those who enqueue nothing.
    assert stage.client.mutex(name).try_acquire() is None
    assert give_back(own, stage.client, second.id)
    assert not give_back(own, stage.client, second)
    stage.client.mutex(name).acquire(wait=0).release()


def test_each_run_of_a_repeated_job_has_the_lock(
    own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    enqueue_locked(own, stage.client, name, jobs.counting, repeat=Repeat(2))
    (job,) = own.get_jobs()
    work(own)
    assert len({result.return_value for result in job.results()}) == 3
    stage.client.mutex(name).acquire(wait=0).release()


def test_a_queue_that_runs_its_jobs_itself_waits_for_the_lock(stage: Stage, jobs: Any) -> None:
    here = Queue("here", is_async=False, connection=stage.connection)
    # Nobody releases it, but it runs out.
    guard = stage.client.mutex("report:sunday").acquire(ttl=1, renew=False)
    assert here.enqueue(jobs.patient_report, "sunday").return_value() == "report:sunday"
    assert not guard.is_held


def test_a_second_delivery_leaves_the_result(
    own: Queue, stage: Stage, jobs: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def adopt(*args: Any, redelivery: float = 0, **kwargs: Any) -> Guard:
        asked.append(redelivery)
        return adopted(*args, **kwargs)

    adopted = Client.adopt
    monkeypatch.setattr(Client, "adopt", adopt)
    retry = Retry(max=2, interval=[10, 5000])
    job = enqueue_locked(
        *(own, stage.client, "report:june", jobs.report, "june"), retry=retry, job_timeout=90_000
    )
    assert job is not None
    for _ in range(2):
        work(own)
        assert job.return_value(refresh=True) == "report:june"
        own.push_job_id(job.id)
    # Longer than RQ may take for it.
    assert min(asked) > 5000 + 90_000


@pytest.mark.parametrize("begun", [True, False])
def test_a_job_whose_worker_died_is_not_left_out(
    begun: bool, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    # Nobody renews the lock of a dead worker.
    dead = stage.client.mutex(f"report:{name}").acquire(ttl=1 if begun else 60, renew=False)
    job = own.enqueue(jobs.report, name, meta={"quorlock_ticket_begun": begun})
    work(own)
    assert job.return_value() == (f"report:{name}" if begun else None)
    assert job.get_meta()["quorlock_ticket_begun"] == begun
    dead.abandon()


@pytest.mark.parametrize("published", ["with its lock", "without"])
def test_a_coroutine_function_runs_under_the_lock(
    published: str, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    if published == "without":
        own.enqueue(jobs.awaiting, name)
    else:
        enqueue_locked(own, stage.client, name, jobs.awaiting, name)
    (job,) = own.get_jobs()
    work(own)
    assert job.return_value() == name


def test_a_job_that_has_a_meta_of_its_own_finds_its_lock(
    own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    enqueue_locked(own, stage.client, name, jobs.forgetful, name, retry=Retry(max=1))
    (job,) = own.get_jobs()
    work(own)
    assert job.return_value()


@pytest.mark.parametrize("ttl", ["1m", 60])
def test_a_ticket_ends_when_its_job_expires(
    ttl: Any, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    enqueue_locked(own, stage.client, name, jobs.job, name, ticket_ttl=600, ttl=ttl)
    (job,) = own.get_jobs()
    assert Ticket.decode(job.meta["quorlock_ticket"]).ttl == pytest.approx(60, abs=1)


@pytest.mark.parametrize("how", ["retry", "return", "repeat"])
def test_the_next_attempt_is_due_when_rq_has_scheduled_it(
    how: str, own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    intervals = [3600, 7200, 10_800]
    options: Any = {"retry": Retry(3, intervals)}
    if how == "repeat":
        options = {"repeat": Repeat(3, intervals)}
    job = enqueue_locked(own, stage.client, name, jobs.rerun, how, intervals, **options)
    assert job is not None
    scheduled = own.scheduled_job_registry.key
    for _ in intervals:
        started = time.time()
        with mock.patch.object(Guard, "_offer", autospec=True, side_effect=Guard._offer) as offer:
            work(own)
        ttl, delay = offer.call_args.args[1:3]
        due: Any = own.connection.zscore(scheduled, job.id)
        assert int(started) <= due - delay <= time.time()
        assert ttl > max(intervals)
        own.connection.zrem(scheduled, job.id)
        own.push_job_id(job.id)


def test_a_retry_keeps_its_lock_if_its_delay_is_not_a_float(
    own: Queue, jobs: Any, client: Client
) -> None:
    job = Job.create(jobs.job, connection=own.connection)
    attempt = JobAttempt(job, client, Policy(keeps_key=True))
    attempt.guard = client.mutex("job").acquire()
    delay: Any = Fraction(5)
    assert attempt.offer(delay)[FIELD] is not None
    attempt.guard.abandon()


@pytest.mark.parametrize("is_async", [True, False])
def test_a_job_without_a_child_process_does_not_wait_for_its_record(
    is_async: bool, stage: Stage, jobs: Any, name: str
) -> None:
    queue = Queue(name, is_async=is_async, connection=stage.connection)
    with mock.patch("quorlock.integrations.rq._running.wait_for_confirmations") as wait:
        job = queue.enqueue(jobs.report, name)
        work(queue)
    assert job.return_value() == f"report:{name}"
    wait.assert_not_called()


def test_a_duplicate_of_a_finished_job_searches_no_queue(
    own: Queue, stage: Stage, jobs: Any, name: str
) -> None:
    lock = stage.client.once(name, 3600)
    assert enqueue_locked(own, stage.client, lock, jobs.job, name)
    work(own)
    with mock.patch.object(
        own.connection, "execute_command", wraps=own.connection.execute_command
    ) as sent:
        assert enqueue_locked(own, stage.client, lock, jobs.job, name) is None
    assert lock.is_done()
    assert not {call.args[0] for call in sent.call_args_list} & {"SMEMBERS", "LPOS", "LRANGE"}
