"""Celery, with workers that fork and with workers that are threads."""

from __future__ import annotations

import sysconfig
import time
from datetime import UTC, timedelta
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from celery import Celery, Task, signals
from celery.contrib.testing.worker import start_worker
from celery.worker import state
from polling import wait_until
from quorlock import (
    Client,
    Guard,
    InvalidArgumentError,
    LockTimeoutError,
    NotHeldError,
    Ticket,
)
from quorlock.integrations.celery import LockedTask, locked_task, purge_locked
from worker_suite import WorkerSuite

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from conftest import Stage
    from servers import Servers

# What the queue itself warns of is not ours.
pytestmark = pytest.mark.filterwarnings("default")

NEEDS_GEVENT = pytest.mark.skipif(
    bool(sysconfig.get_config_var("Py_GIL_DISABLED")) and find_spec("gevent") is None,
    reason="gevent has no wheel for free-threaded Python",
)


@pytest.fixture(
    scope="module",
    params=[
        "prefork",
        pytest.param("threads", marks=pytest.mark.long("slow variation")),
        pytest.param("gevent", marks=[pytest.mark.long("slow variation"), NEEDS_GEVENT]),
    ],
)
def stage(request: pytest.FixtureRequest, stage_of: Callable[[], Stage]) -> Iterator[Stage]:
    stage = stage_of()
    stage.worker(
        *("celery", "-A", "celery_app", "worker", "--pool", request.param, "-c", "3"),
        *("--without-gossip", "--without-mingle", "--loglevel", "WARNING"),
    )
    yield stage
    stage.close()
    with stage.connection as connection:
        connection.flushall()
    stage._workers.clear()


@pytest.fixture
def app(stage: Stage) -> Any:
    import celery_app

    return celery_app


class TestWorker(WorkerSuite):
    """Runs the shared tests on Celery."""

    def publish(self, stage: Stage, function: str, name: str, ttl: float) -> object:
        import celery_app

        return getattr(celery_app, function).lock_and_apply(name, args=(name,), ticket_ttl=ttl)

    def deliver(self, stage: Stage, ticket: str, kind: str) -> Callable[[], bool]:
        import celery_app

        celery_app.job.apply_async((kind,), headers={"quorlock_ticket": ticket})
        return lambda: not stage.connection.exists("celery", "unacked")


@pytest.mark.parametrize("task", ["job", "relocking"])
def test_the_lock_is_kept_for_the_next_try(task: str, stage: Stage, app: Any) -> None:
    kind = f"flaky:{task}"
    getattr(app, task).lock_and_apply(kind, args=(kind,), ticket_ttl=60)
    stage.heard(f"done {kind}")
    begun = stage.heard(f"begun {kind} adopted=True", times=2)
    tokens = [int(word.rsplit("=", 1)[1]) for word in begun]
    assert tokens == sorted(set(tokens))
    stage.is_free(kind)


@pytest.mark.parametrize("is_reentered", [False, True])
def test_a_next_try_comes_whatever_becomes_of_the_lock(is_reentered: bool, memory: list[str]) -> None:
    adopted = []
    others: list[Guard] = []

    def work(self: LockedTask) -> None:
        adopted.append(Guard.current().is_adopted)
        if len(adopted) == 1:
            if is_reentered:
                # A re-entered lock cannot be passed on.
                others.append(Guard.current().reenter())
                self.on_retry = lambda *_: others.pop().abandon()
            # With what is added to it, longer than any ticket is good.
            raise self.retry(countdown=86_400)

    # Tasks run here and at once, whatever their countdown.
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_always_eager = True
    base = locked_task(Client(memory), when_held="skip", expired="skip")
    task = app.task(work, base=base, bind=True, shared=False)
    assert task.lock_and_apply("a").successful()
    assert adopted == [True, not is_reentered]


def test_a_helper_with_a_lock_of_its_own_may_ask_for_the_next_try(stage: Stage, app: Any) -> None:
    app.audited.lock_and_apply("invoice", ticket_ttl=60)
    stage.heard("done audited")
    assert len(stage.heard("begun audited under invoice", times=2)) == 2
    stage.is_free("invoice")
    stage.is_free("audit")


def test_the_next_try_has_the_headers_it_is_given(memory: list[str]) -> None:
    seen = []

    def work(self: LockedTask) -> None:
        seen.append((self.request.headers or {}).get("trace"))
        if len(seen) == 1:
            raise self.retry(countdown=0, headers={"trace": "second"})

    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_always_eager = True
    task = app.task(work, base=locked_task(Client(memory)), bind=True)
    assert task.lock_and_apply("a", headers={"trace": "first"}).successful()
    assert seen == ["first", "second"]


def test_a_direct_call_needs_no_lock(memory: list[str]) -> None:
    def work() -> str:
        return "ran"

    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_always_eager = True
    task = app.task(work, base=locked_task(Client(memory)))
    assert task() == "ran"
    failed = task.delay()
    assert isinstance(failed.result, NotHeldError)
    assert "publish it with lock_and_apply(), not delay()" in str(failed.result)
    assert task.apply().get() == "ran"


@pytest.mark.parametrize("how", ["countdown", "eta", "naive eta", "text"])
def test_a_delay_makes_the_ticket_good_for_longer(
    how: str, memory: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def work() -> None: ...

    app = Celery(broker="memory://", set_as_current=False)
    app.conf.timezone = "Asia/Tokyo"
    task = app.task(work, base=locked_task(Client(memory)))
    started = time.monotonic()
    at = app.now() + timedelta(seconds=100)
    options: dict[str, Any] = {
        "countdown": {"countdown": 100},
        "eta": {"eta": at},
        "naive eta": {"eta": at.astimezone(UTC).replace(tzinfo=None)},
        "text": {"eta": at.isoformat()},
    }[how]
    monkeypatch.setattr(Task, "apply_async", lambda *_, headers, **__: headers["quorlock_ticket"])
    ticket = Ticket.decode(task.lock_and_apply("a", ticket_ttl=5, **options))
    assert 104.9 - (time.monotonic() - started) <= ticket.ttl <= 105.1


def ran(*_: object) -> str:
    return "ran"


def before_start(*_: object) -> None:
    raise OSError


@pytest.fixture(scope="module")
def local() -> Iterator[Celery]:
    """An application whose broker, results, worker and locks are in this process."""
    app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
    app.conf.broker_transport_options = {"polling_interval": 0.01}
    with Client(["memory://celery"]) as client:
        app.task(ran, base=locked_task(client), name="ran")
        app.task(ran, base=locked_task(client), name="never begins", before_start=before_start)
        app.task(ran, base=locked_task(client, key="kept", busy_delay=0.05), name="kept")
        options: dict[str, Any] = {"pool": "threads", "concurrency": 3, "perform_ping_check": False}
        with start_worker(app, loglevel="ERROR", **options):
            yield app


@pytest.mark.parametrize("why", ["revoked", "expired", "never begins"])
def test_a_task_that_never_runs_gives_its_lock_back(why: str, local: Celery) -> None:
    task = local.tasks[why if why == "never begins" else "ran"]
    options = {"countdown": 0.1, "expires": 0.01} if why == "expired" else {}
    if why == "revoked":
        local.control.revoke(why)
        wait_until("the worker has the revocation", lambda: why in state.revoked)
    result = task.lock_and_apply(why, ticket_ttl=600, task_id=why, **options)
    task.quorlock_client.mutex(why).acquire(wait=10).release()
    wait_until("the result is stored", result.ready)
    assert result.state == ("FAILURE" if why == "never begins" else "REVOKED")


@pytest.mark.parametrize("known", ["id", "result", "headers"])
def test_a_task_that_was_purged_may_be_sent_again(known: str, client: Client, five: Servers) -> None:
    app = Celery(broker="memory://", backend=five.urls[0], set_as_current=False)
    # Nobody consumes from it.
    app.conf.task_default_queue = "purged"
    task = app.task(ran, base=locked_task(client), ignore_result=True)
    result = task.lock_and_apply("a", ticket_ttl=600)
    with app.connection_for_read() as connection:
        headers = app.amqp.queues["purged"](connection.default_channel).get(no_ack=True).headers
    assert task.lock_and_apply("a") is None
    assert task.give_back({"id": result.id, "result": result, "headers": headers}[known])
    assert not task.give_back(result)
    assert task.lock_and_apply("a", ticket_ttl=600) is not None
    assert purge_locked(app) == 1
    client.mutex("a").acquire(wait=0).release()
    task.backend.client.close()


def test_a_task_whose_ticket_nobody_kept(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(ran, base=locked_task(client))
    sent = task.lock_and_apply("a", ticket_ttl=600)
    # Its publisher has it, without a result backend as well.
    assert task.give_back(sent)
    for unknown in (sent.id, {"task": "ran"}):
        with pytest.raises(InvalidArgumentError, match="headers of the task's Celery message") as error:
            task.give_back(unknown)
        assert error.value.field == "task"


@pytest.mark.parametrize(
    ("options", "seconds"),
    [({}, 3700), ({"visibility_timeout": 43_200}, 43_300), ({"visibility_timeout": "900"}, 1000)],
)
def test_done_work_is_remembered_until_the_broker_cannot_bring_it_again(
    options: dict[str, Any], seconds: float, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[Any] = []

    def adopt(*args: Any, redelivery: float = 0, **kwargs: Any) -> Guard:
        asked.append(redelivery)
        return adopted(*args, **kwargs)

    adopted = Client.adopt
    monkeypatch.setattr(Client, "adopt", adopt)
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.update(task_always_eager=True, broker_transport_options=options)
    task = app.task(ran, base=locked_task(client), time_limit=100_000)
    task.lock_and_apply("a", ticket_ttl=60)
    assert asked == [pytest.approx(seconds + 60, abs=1)]


def test_a_task_that_the_broker_does_not_take_back_waits_in_its_worker(
    local: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_broker(*_: object, **__: object) -> None:
        refused.append(1)
        raise OSError("no broker")

    refused: list[int] = []
    task = local.tasks["kept"]
    with task.quorlock_client.mutex("kept").acquire():
        result = task.delay()
        monkeypatch.setattr(task.__class__, "apply_async", no_broker)
        wait_until("the job is rejected", lambda: refused)
    assert result.get(timeout=10, interval=0.01) == "ran"


def test_an_eager_task_knows_its_id_and_its_tries(client: Client) -> None:
    def work(self: LockedTask) -> tuple[str, int]:
        if self.request.retries < 2:
            raise self.retry(countdown=60)
        return self.request.id, self.request.retries

    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(work, base=locked_task(client, key="a"), bind=True)
    assert task.apply(task_id="this one").get() == ("this one", 2)


def test_an_eager_task_has_no_queue_to_be_put_back_into(memory: list[str]) -> None:
    client = Client(memory, wait=0.1)
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(ran, base=locked_task(client, key="a"), name="eager")
    with client.mutex("a").acquire():
        assert isinstance(task.apply().result, LockTimeoutError)
    assert task.apply().get() == "ran"
    # It is called directly, as it were, and not sent.
    assert app.task(ran, base=locked_task(client), name="unlocked").apply().get() == "ran"


def test_a_key_that_names_no_argument_is_refused_where_the_task_is_defined(client: Client) -> None:
    def work(number: int) -> None: ...

    app = Celery(broker="memory://", set_as_current=False)
    with pytest.raises(InvalidArgumentError, match="invoice"):
        app.task(work, base=locked_task(client, key="invoice:{invoice}"), lazy=False, shared=False)


@pytest.mark.parametrize("redelivered", [True, False])
def test_a_task_whose_worker_died_is_not_left_out(redelivered: bool, client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(ran, base=locked_task(client, key="a", when_held="skip"), name="again")
    # Nobody renews the lock of a dead worker.
    dead = client.mutex("a").acquire(ttl=0.2 if redelivered else 60, renew=False)
    task.push_request(called_directly=False, delivery_info={"redelivered": redelivered})
    assert task() == ("ran" if redelivered else None)
    dead.abandon()


def test_a_task_whose_work_would_run_later_fails(client: Client) -> None:
    async def later() -> None: ...

    app = Celery(broker="memory://", set_as_current=False)
    task = app.task(later, base=locked_task(client, key="a"))
    assert "never awaited" in str(task.apply().result)


@pytest.mark.parametrize("is_once", [False, True])
@pytest.mark.parametrize("fault", ["unknown", "invalid"])
def test_a_discarded_task_releases_its_lock(
    fault: str, is_once: bool, client: Client, name: str
) -> None:
    def work() -> None: ...

    def define(app: Celery, task: str, owner: Client) -> Any:
        app.conf.update(task_default_queue=name, broker_transport_options={"polling_interval": 0.01})
        return app.task(name=task, base=locked_task(owner), shared=False, lazy=False)(work)

    new, old = (Celery(broker="memory://", set_as_current=False) for _ in range(2))
    refund, lock = define(new, "refund", client), client.once(name, 3600) if is_once else name
    headers = {"eta": "soon"} if fault == "invalid" else {}
    assert refund.lock_and_apply(lock, ticket_ttl=600, headers=headers)
    with Client("memory://other-nodes") as other:
        define(old, "report", other)
        define(old, "refund" if fault == "invalid" else "charge", client)
        with start_worker(old, perform_ping_check=False, shutdown_timeout=60):
            wait_until("the task is published again", lambda: refund.lock_and_apply(lock), 30)


def discard_unknown(broker: str, clients: list[Client], tickets: list[Ticket]) -> None:
    def work() -> None: ...

    app = Celery(set_as_current=False)
    consumer = mock.Mock(app=app)
    consumer.connection.transport.driver_type = broker
    for index, owner in enumerate(clients):
        app.task(name=f"known-{index}", base=locked_task(owner), shared=False, lazy=False)(work)
    for ticket in tickets:
        message = mock.Mock(headers={"quorlock_ticket": ticket.encode()})
        replies = signals.task_unknown.send(consumer, message=message)
        assert {error for _, error in replies} == {None}


def test_an_unreachable_client_delays_only_one_discarded_task(client: Client, tmp_path: Any) -> None:
    locks = [client.mutex(f"discarded:{index}") for index in range(3)]
    tickets = [lock.acquire().detach(600) for lock in locks]
    with Client(f"unix://{tmp_path}/down", wait=0) as down:
        discard_unknown("redis", [down, client], tickets)
        assert down.stats().failed == 1
    assert not any(lock.locked() for lock in locks)


@pytest.mark.parametrize(("broker", "has_handler"), [("amqp", False), ("sqs", False), ("redis", True)])
def test_a_discarded_task_that_can_return_keeps_its_lock(
    broker: str, has_handler: bool, client: Client, name: str
) -> None:
    def save(**_: object) -> None: ...

    ticket = client.mutex(name).acquire().detach(600)
    if has_handler:
        signals.task_unknown.connect(save)
    try:
        discard_unknown(broker, [client], [ticket])
    finally:
        signals.task_unknown.disconnect(save)
    with client.adopt(ticket) as guard:
        assert guard.is_held
