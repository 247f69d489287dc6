"""The step after a Celery task receives the task's real result, or does not run."""

from __future__ import annotations

import contextlib
import functools
import threading
import uuid
from collections import defaultdict
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
import redis
from celery import VERSION, Celery, chord, group, signals
from celery.app.trace import trace_task
from celery.backends.redis import RedisBackend
from celery.contrib.testing.worker import start_worker
from holders import held_elsewhere
from kombu.exceptions import EncodeError
from polling import wait_until
from quorlock import (
    AlreadyDoneError,
    Client,
    Guard,
    LockContendedError,
    Mutex,
    NotHeldError,
    QuorumUnavailableError,
)
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.celery import locked_task
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("default")


class Shop:
    """An application whose `charge` tasks call the function that a test has set for the order."""

    def __init__(self, client: Client, **settings: Any) -> None:
        self.client = client
        self.app = app = Celery(set_as_current=False, **settings)
        self.work: dict[str, Callable[[Any], Any]] = {}
        self.charges: list[str] = []
        self.received: dict[str, list[Any]] = defaultdict(list)
        self.cancelled: list[str] = []
        self.failed: list[str] = []

        def cancel(_request: object, _error: object, _traceback: object, order: str) -> None:
            self.cancelled.append(order)

        def on_failure(_task: object, _error: object, _id: str, args: Any, *_: object) -> None:
            self.failed.append(args[0])

        def charge(task: Any, order: str) -> Any:
            self.charges.append(order)
            return self.work[order](task) if order in self.work else "paid"

        def mail(*results: Any, order: str) -> str:
            self.received[order].append(results)
            return "mailed"

        def locked(name: str, **options: Any) -> Any:
            base = locked_task(client, busy_delay=0.05, **options)
            task = app.task(charge, name=name, base=base, bind=True, shared=False, lazy=False)
            type(task).on_failure = on_failure
            return task

        def once(order: str) -> Any:
            return client.once(order, 600)

        self.charge, self.second = locked("charge", key=once), locked("second", key=once)
        self.ticketed, self.expiring = locked("ticketed"), locked("expiring", expired="skip")
        self.skipping = locked("skipping", key="{order}", when_held="skip")
        self.mail = app.task(mail, name="mail", shared=False, lazy=False)
        # Celery calls an error callback with these parameters inline, so a test need not wait for it.
        self.cancel = app.task(cancel, name="cancel", shared=False, lazy=False)

    def complete(self, order: str) -> None:
        guard = self.client.once(order, 600).begin()
        assert guard is not None
        guard.complete()

    def deliver(self, task: Any, order: str, **request: Any) -> str:
        """Runs a redelivered message in this thread, and returns its state."""
        request = {"id": order, "delivery_info": {"redelivered": True}, **request}
        info = trace_task(task, request["id"], (order,), {}, request, app=self.app).info
        return "SUCCESS" if info is None else str(info.state)


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    """A shop with a worker, and with Redis as its broker and result backend."""
    with Servers(1) as servers, Client(["memory://celery-next-steps"]) as client:
        shop = Shop(client, broker=servers.urls[0], backend=servers.urls[0])
        shop.app.conf.worker_prefetch_multiplier = 100
        options = {"pool": "threads", "concurrency": 4, "loglevel": "FATAL"}
        # The tests poll. A subscribed result would try to unsubscribe after the server has stopped.
        with (
            mock.patch.multiple(RedisBackend, on_task_call=mock.Mock(), add_pending_result=mock.Mock()),
            start_worker(shop.app, perform_ping_check=False, **options),
        ):
            yield shop


@pytest.fixture
def order() -> str:
    return uuid.uuid4().hex


def outcome(result: Any) -> Any:
    wait_until("the result is stored", result.ready, 30)
    return result.result


def already_done(task: Any) -> None:
    error = AlreadyDoneError("the database has recorded the payment")
    error._done_id = Guard.current().resource
    raise error


CANVASES: dict[str, Callable[[Any, Any, Any], Any]] = {
    "chain": lambda first, step, other: first | step,
    "middle of a chain": lambda first, step, other: other | first | step | other,
    "group after a task": lambda first, step, other: first | group(other, step) | other,
    "chord after a task": lambda first, step, other: first | chord([other, step], other),
    "chord": lambda first, step, other: chord([first, other], step),
    "group before a task": lambda first, step, other: group(first, other) | step,
    "chain in a chord": lambda first, step, other: chord([other | first, other], step),
    "chord's body": lambda first, step, other: chord([other, other], first) | step,
}


def canvas_of(name: str, shop: Shop, order: str, step: Any, first: Any = None) -> Any:
    return CANVASES[name](first or shop.charge.si(order), step, shop.mail.si(order="other"))


@pytest.mark.parametrize("name", CANVASES)
def test_a_repeated_workflow_fails_if_the_next_step_takes_the_result(
    name: str, shop: Shop, order: str
) -> None:
    assert outcome(canvas_of(name, shop, order, shop.mail.s(order=order)).delay()) == "mailed"
    error = outcome(canvas_of(name, shop, order, shop.mail.s(order=order)).delay())
    assert isinstance(error, AlreadyDoneError)
    assert "its work is already done" in str(error)
    assert "run-once key" in str(error)
    assert ".si()" in str(error)
    assert shop.received[order] in ([("paid",)], [(["paid", "mailed"],)])


@pytest.mark.parametrize("name", CANVASES)
def test_a_repeated_workflow_continues_with_an_immutable_step(
    name: str, shop: Shop, order: str
) -> None:
    shop.complete(order)
    assert outcome(canvas_of(name, shop, order, shop.mail.si(order=order)).delay()) == "mailed"
    assert shop.received[order] == [()]


@pytest.mark.parametrize("name", CANVASES)
def test_an_eager_workflow_follows_the_same_rule(name: str, client: Client, order: str) -> None:
    shop = Shop(client, broker="memory://")
    shop.app.conf.task_always_eager = True
    shop.complete(order)
    with mock.patch("celery.result.task_join_will_block", return_value=False):
        with pytest.raises(AlreadyDoneError):
            canvas_of(name, shop, order, shop.mail.s(order=order)).delay().get()
        canvas_of(name, shop, order, shop.mail.si(order=order)).delay().get()
    assert shop.received[order] == [()]


def test_a_link_does_not_run_without_the_result(shop: Shop, order: str) -> None:
    shop.complete(order)
    options = {"link": shop.mail.s(order=order), "link_error": shop.cancel.s(order=order)}
    assert isinstance(outcome(shop.charge.apply_async((order,), **options)), AlreadyDoneError)
    eager = shop.charge.apply((order,), **options)
    assert (eager.state, type(eager.result)) == ("FAILURE", AlreadyDoneError)
    with pytest.raises(AlreadyDoneError):
        shop.charge.apply((order,), throw=True, **options)
    assert not shop.received[order]
    assert order not in shop.cancelled + shop.failed


@contextlib.contextmanager
def until_idle() -> Iterator[None]:
    """Waits after the block until the worker has finished every task that was sent."""
    pending: list[str] = []

    def sent(headers: Any, **_: object) -> None:
        pending.append(headers["id"])

    def finished(task_id: str, **_: object) -> None:
        with contextlib.suppress(ValueError):
            pending.remove(task_id)

    # Celery 5.4 stops sending this signal after a weak receiver has been collected.
    signals.before_task_publish.connect(sent, weak=False)
    signals.task_postrun.connect(finished)
    try:
        yield
        wait_until("the worker is idle", lambda: not pending, 30)
    finally:
        signals.before_task_publish.disconnect(sent)
        signals.task_postrun.disconnect(finished)


@pytest.mark.parametrize("cause", ["done", "database", "held", "expired", "batch"])
@pytest.mark.parametrize("name", CANVASES)
def test_a_skipped_task_runs_no_error_callback(name: str, cause: str, shop: Shop, order: str) -> None:
    first = shop.skipping.si(order) if cause == "held" else shop.charge.si(order)
    if cause == "database":
        shop.work[order] = already_done
    elif cause == "expired":
        headers = {FIELD: shop.client.mutex(order).publish(lambda ticket: ticket.encode())}
        assert shop.expiring.give_back(headers)
        first = shop.expiring.si(order).set(headers=headers)
    elif cause != "held":
        shop.complete(order)
    if cause == "batch":
        first = shop.charge.map([order])
    workflow = canvas_of(name, shop, order, shop.mail.s(order=order), first)
    holder = held_elsewhere(shop.client, order) if cause == "held" else contextlib.nullcontext()
    with holder, until_idle():
        result = workflow.on_error(shop.cancel.s(order=order)).delay()
    assert order not in shop.cancelled + shop.failed
    assert "was skipped" in str(outcome(result))


@pytest.mark.parametrize("name", ["chain", "chord"])
def test_a_task_that_fails_runs_its_error_callback(name: str, shop: Shop, order: str) -> None:
    shop.work[order] = mock.Mock(side_effect=AlreadyDoneError("another ID is done"))
    with until_idle():
        workflow = canvas_of(name, shop, order, shop.mail.s(order=order))
        workflow.on_error(shop.cancel.s(order=order)).delay()
    assert (shop.cancelled.count(order), shop.failed.count(order)) == (1, 1)


@pytest.mark.parametrize("is_own_work", [False, True])
@pytest.mark.parametrize("kind", ["task", "batch"])
def test_a_redelivery_runs_its_error_callback_only_if_it_did_the_work(
    kind: str, is_own_work: bool, shop: Shop, order: str
) -> None:
    first = shop.charge.si(order) if kind == "task" else shop.charge.map([order])
    steps = {"callbacks": [shop.mail.s(order=order)], "errbacks": [shop.cancel.s(order=order)]}

    def deliver() -> None:
        request = {"id": order, "delivery_info": {"redelivered": True}, **steps}
        trace_task(shop.app.tasks[first.task], order, first.args, first.kwargs, request, app=shop.app)

    if is_own_work:
        with (
            mock.patch.object(shop.mail, "apply_async", side_effect=SystemExit),
            pytest.raises(SystemExit),
        ):
            deliver()
    else:
        shop.complete(order)
    deliver()
    assert isinstance(shop.app.AsyncResult(order).result, AlreadyDoneError)
    assert shop.cancelled.count(order) == is_own_work


def test_a_redelivery_after_a_commit_runs_its_error_callback(shop: Shop, order: str) -> None:
    shop.work[order] = already_done
    steps = {"callbacks": [shop.mail.s(order=order)], "errbacks": [shop.cancel.s(order=order)]}
    assert shop.deliver(shop.charge, order, **steps) == "FAILURE"
    assert shop.cancelled.count(order) == 1


def test_a_skipped_last_step_succeeds(shop: Shop, order: str) -> None:
    shop.complete(order)
    workflow = shop.mail.si(order=order) | shop.charge.si(order)
    assert outcome(workflow.delay()) is None


@pytest.mark.parametrize("is_eager", [False, True])
def test_a_batch_passes_on_no_placeholder(is_eager: bool, shop: Shop, order: str) -> None:
    workflow = shop.charge.map([order, order]) | shop.mail.s(order=order)
    if is_eager:
        with (
            mock.patch("celery.result.task_join_will_block", return_value=False),
            pytest.raises(AlreadyDoneError),
        ):
            workflow.apply()
    else:
        assert isinstance(outcome(workflow.delay()), AlreadyDoneError)
    assert not shop.received[order]


def test_work_that_the_database_has_recorded_is_done_but_has_no_result(shop: Shop, order: str) -> None:
    shop.work[order] = already_done
    error = outcome((shop.charge.s(order) | shop.mail.s(order=order)).delay())
    assert isinstance(error, AlreadyDoneError)
    assert shop.client.once(order, 600).is_done()
    assert not shop.received[order]


def test_an_unserializable_result_is_not_replaced(shop: Shop, order: str) -> None:
    shop.work[order] = lambda _: object()
    # Celery 5.4 does not pass this error on to the result of the next step.
    first = (shop.charge.s(order) | shop.mail.s(order=order)).delay().parent
    assert isinstance(outcome(first), EncodeError)
    repeated = (shop.charge.s(order) | shop.mail.s(order=order)).delay()
    assert isinstance(outcome(repeated), AlreadyDoneError)
    assert not shop.received[order]


def test_a_task_that_is_skipped_for_a_held_lock_fails_its_chain(shop: Shop, order: str) -> None:
    with held_elsewhere(shop.client, order):
        error = outcome((shop.skipping.s(order) | shop.mail.s(order=order)).delay())
    assert isinstance(error, LockContendedError)


@pytest.mark.parametrize(("state", "expected"), [("done", AlreadyDoneError), ("expired", NotHeldError)])
def test_a_dropped_ticket_leaves_no_caller_or_chord_waiting(
    state: str, expected: type, shop: Shop, order: str
) -> None:
    headers = {FIELD: shop.client.once(order, 600).publish(lambda ticket: ticket.encode())}
    if state == "done":
        shop.client.handle(headers[FIELD] or "", lambda _: None)
    else:
        assert shop.expiring.give_back(headers)
    for name in ("chain", "chord"):
        first = shop.expiring.si(order).set(headers=headers)
        error = outcome(canvas_of(name, shop, order, shop.mail.s(order=order), first).delay())
        assert expected.__name__ in repr(error)
    assert not shop.received[order]


@pytest.mark.parametrize("task", ["charge", "skipping"])
def test_a_duplicate_does_not_fail_the_workflow_of_a_running_delivery(
    task: str, shop: Shop, order: str
) -> None:
    duplicate_ended = threading.Event()

    def send_duplicate(running: Any) -> str:
        if task == "charge":
            Guard.current().complete()
        shop.app.send_task(task, (order,), task_id=running.request.id, chain=running.request.chain)
        assert duplicate_ended.wait(30)
        return "paid"

    def notice(args: Any, **_: object) -> None:
        if order in args:
            duplicate_ended.set()

    shop.work[order] = send_duplicate
    signals.task_postrun.connect(notice)
    try:
        result = (shop.app.tasks[task].s(order) | shop.mail.s(order=order)).delay()
        assert (outcome(result), outcome(result.parent)) == ("mailed", "paid")
    finally:
        signals.task_postrun.disconnect(notice)
    assert shop.received[order] == [("paid",)]


def test_a_duplicate_waits_for_the_result_that_is_about_to_be_stored(shop: Shop, order: str) -> None:
    shop.complete(order)
    store = functools.partial(shop.app.backend.mark_as_done, order, "paid")
    with mock.patch("quorlock.integrations._rules._follow_ups.time") as time:
        time.sleep.side_effect = lambda _: store()
        assert shop.deliver(shop.charge, order) == "IGNORED"
    store()
    assert shop.app.AsyncResult(order).result == "paid"


@pytest.mark.parametrize("name", ["chain", "chord"])
def test_a_redelivery_after_a_crash_fails_the_workflow(name: str, shop: Shop, order: str) -> None:
    first = shop.charge.si(order).set(task_id=order)
    with mock.patch.object(shop.charge, "apply_async") as send:
        result = canvas_of(name, shop, order, shop.mail.s(order=order), first).delay()
    sent = send.call_args.kwargs
    request = {name: sent.get(name) for name in ("chain", "chord", "group_index")}
    request["group"] = sent.get("group_id")
    call = type(shop.charge).__call__

    def crash(*args: Any) -> None:
        call(*args)
        raise SystemExit

    with mock.patch.object(type(shop.charge), "__call__", crash), pytest.raises(SystemExit):
        shop.deliver(shop.charge, order, **request)
    assert shop.deliver(shop.charge, order, **request) == "FAILURE"
    assert "its result is not stored" in str(outcome(result))
    assert (shop.charges.count(order), shop.received[order]) == (1, [])


@pytest.mark.parametrize("lock", ["once ticket", "mutex ticket", "once key"])
def test_a_replaced_task_is_done_and_keeps_the_result_of_its_replacement(
    lock: str, shop: Shop, order: str
) -> None:
    shop.work[order] = lambda task: task.replace(shop.mail.s(order=order).set(queue=order))
    task, headers = shop.charge, {}
    if lock != "once key":
        guard = (
            shop.client.once(order, 600).begin if "once" in lock else shop.client.mutex(order).acquire
        )()
        assert guard is not None
        task, headers = shop.ticketed, {FIELD: guard.publish(lambda ticket: ticket.encode())}
    for _ in range(2):
        assert shop.deliver(task, order, headers=headers) == "IGNORED"
    broker = redis.Redis.from_url(shop.app.conf.broker_url)
    with contextlib.closing(broker):
        assert (shop.charges.count(order), broker.llen(order)) == (1, 1)
        assert shop.app.AsyncResult(order).state == "PENDING"
        # The broker restarts with data from before the replacement.
        broker.delete(order, f"{FIELD}_sent:{order}")
    for _ in range(2):
        shop.deliver(task, order, headers=headers, errbacks=[shop.cancel.s(order=order)])
    assert "lost its replacement" in str(shop.app.AsyncResult(order).result)
    assert shop.cancelled.count(order) == 1


def test_a_task_is_not_done_if_its_replacement_was_not_sent(shop: Shop, order: str) -> None:
    shop.work[order] = lambda task: task.replace(shop.mail.s(object(), order=order))
    assert isinstance(outcome(shop.charge.delay(order)), EncodeError)
    assert not shop.client.once(order, 600).is_done()


@pytest.mark.parametrize("by", ["same task", "other task", "chain"])
def test_a_replacement_with_the_same_run_once_key_runs(by: str, shop: Shop, order: str) -> None:
    replacement = (shop.charge if by == "same task" else shop.second).si(order)
    if by == "chain":
        replacement = shop.mail.si(order="other") | replacement
    shop.work[order] = lambda task: (
        task.replace(replacement) if shop.charges.count(order) == 1 else "replaced"
    )
    assert outcome((shop.charge.s(order) | shop.mail.s(order=order)).delay()) == "mailed"
    assert shop.received[order] == [("replaced",)]
    assert shop.client.once(order, 600).is_done()


def test_a_replacement_is_not_skipped_for_the_lock_of_the_replaced_task(shop: Shop, order: str) -> None:
    def replace_slowly(task: Any) -> str:
        if shop.charges.count(order) > 1:
            return "replaced"
        with mock.patch.object(Client, "inspect", wraps=shop.client.inspect) as inspect:
            try:
                return str(task.replace(shop.skipping.si(order)))
            finally:
                wait_until(
                    "the replacement finds the lock held", lambda: inspect.called or result.ready()
                )

    result = shop.app.AsyncResult(order)
    shop.work[order] = replace_slowly
    assert outcome(shop.skipping.apply_async((order,), task_id=order)) == "replaced"


STALLING: dict[str, Callable[[Any, Any], Any]] = {
    "nested chord": lambda first, step: chord([chord([first, step()], step()), step()], step()),
    "two groups": lambda first, step: group(first, step()) | group(step(), step()) | step(),
    "ignored result": lambda first, step: first.set(ignore_result=True) | step(),
}


@pytest.mark.parametrize("name", STALLING)
def test_the_failure_reaches_the_last_step_of_a_workflow(name: str, shop: Shop, order: str) -> None:
    shop.complete(order)
    workflow = STALLING[name](shop.charge.si(order), lambda: shop.mail.s(order="other"))
    assert "its work is already done" in str(outcome(workflow.delay()))


@pytest.mark.parametrize("is_eager", [False, True])
@pytest.mark.parametrize("by", ["task", "group", "chain with a group"])
@pytest.mark.parametrize("name", ["chain", "chord"])
def test_the_step_after_a_replaced_task_decides_whether_a_skipped_replacement_fails(
    name: str, by: str, is_eager: bool, shop: Shop, order: str
) -> None:
    if VERSION < (5, 7) and (name, by, is_eager) == ("chord", "chain with a group", False):
        pytest.skip("this Celery calls the chord's body too early, with or without Quorlock")

    def replace(task: Any) -> Any:
        done, other = shop.second.si(order), shop.mail.si(order="other")
        if by == "task":
            return task.replace(done)
        return task.replace(group(done, other) if by == "group" else other.clone() | group(done, other))

    def run(step: Any) -> Any:
        shop.work[first := uuid.uuid4().hex] = replace
        workflow = canvas_of(name, shop, first, step)
        if not is_eager:
            return outcome(workflow.delay())
        with mock.patch("celery.result.task_join_will_block", return_value=False):
            try:
                return workflow.apply().get()
            except AlreadyDoneError as error:
                return error

    shop.complete(order)
    assert "its work is already done" in str(run(shop.mail.s(order=order)))
    assert run(shop.mail.si(order=order)) == "mailed"
    assert shop.received[order] == [()]


def test_a_completed_task_whose_id_is_too_long_for_a_lock_name_continues(
    shop: Shop, order: str
) -> None:
    shop.complete(order)
    workflow = shop.charge.si(order).set(task_id=order * 40) | shop.mail.si(order=order)
    assert outcome(workflow.delay()) == "mailed"


def test_an_outage_does_not_leave_the_chain_of_a_skipped_task_waiting(shop: Shop, order: str) -> None:
    outage = mock.patch.object(Mutex, "locked", side_effect=QuorumUnavailableError("no node responds"))
    with held_elsewhere(shop.client, order), outage:
        error = outcome((shop.skipping.s(order) | shop.mail.s(order=order)).delay())
    assert isinstance(error, LockContendedError)


def test_a_lost_lock_does_not_fail_a_replacement_that_was_sent(shop: Shop, order: str) -> None:
    def replace_late(task: Any) -> None:
        shop.client.simulate_loss(order)
        task.replace(shop.mail.s(order=order).set(queue=order))

    shop.work[order] = replace_late
    assert [shop.deliver(shop.charge, order) for _ in range(2)] == ["IGNORED"] * 2
    assert (shop.charges.count(order), shop.app.AsyncResult(order).state) == (1, "PENDING")
