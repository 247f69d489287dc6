"""Endings and mistakes that only some of the Python queues can show."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import pytest
from arq.worker import Worker
from celery import Celery, signals
from celery.app.trace import trace_task
from celery.backends.base import Backend
from celery.exceptions import Ignore
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import Callbacks, GroupCallbacks, Retries
from dramatiq.rate_limits.backends import StubBackend as Barriers
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from quorlock import AlreadyDoneError, AsyncClient, Client, ConfigError
from quorlock.integrations import arq, rq
from quorlock.integrations._rules import _follow_ups, _misplaced
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware, send_locked

if TYPE_CHECKING:
    from collections.abc import Callable

WARNING = "Unless your code adopts that ticket"


@pytest.fixture
def ticket(client: Client) -> str:
    _misplaced._warned.clear()
    return client.once("payment", 60).publish(lambda ticket: ticket.encode()) or ""


def pay(*_: object, **__: object) -> str:
    return "paid"


def celery_task(client: Client, **options: Any) -> Any:
    app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
    return app.task(pay, base=locked_task(client, **options), shared=False, lazy=False)


def process(broker: StubBroker, *messages: Any) -> None:
    worker = dramatiq.Worker(broker, worker_timeout=10, worker_threads=1)
    worker.start()
    try:
        for message in messages:
            broker.queues["default"].put(message.encode())
        broker.join("default", fail_fast=False, timeout=60_000)
    finally:
        worker.stop()


def run_celery(client: Client, metadata: Any, args: Any, kwargs: Any) -> None:
    assert celery_task(client, unlocked="run").apply(args, kwargs, headers=metadata).get() == "paid"


def run_rq(client: Client, metadata: Any, args: Any, kwargs: Any) -> None:
    function = rq.locked_job(client, unlocked="run")(pay)
    with mock.patch.object(rq, "get_current_job", return_value=mock.Mock(meta=metadata, func=function)):
        assert function(*args, **kwargs) == "paid"


def run_arq(client: Client, metadata: Any, args: Any, kwargs: Any) -> None:
    async def job(*_: object, **__: object) -> str:
        return "paid"

    function = arq.locked_job(mock.Mock(), unlocked="run")(job)
    assert asyncio.run(function({"job_id": "1"}, *args, **kwargs)) == "paid"


def run_dramatiq(client: Client, metadata: Any, args: Any, kwargs: Any) -> None:
    broker = StubBroker(middleware=[QuorlockMiddleware(client)])
    actor = dramatiq.actor(broker=broker)(pay)
    process(broker, actor.message_with_options(args=args, kwargs=kwargs, **metadata))
    assert not broker.dead_letters


@pytest.mark.parametrize("run", [run_celery, run_rq, run_arq, run_dramatiq])
def test_a_misplaced_ticket_is_reported_once(
    run: Callable[..., None], client: Client, ticket: str, caplog: pytest.LogCaptureFixture
) -> None:
    mistakes: list[Any] = [
        ({}, (), {"quorlock": ticket}),
        ({}, ({"quorlock": {"ticket": ticket}},), {}),
        ({}, (frozendict(quorlock=frozendict(ticket=ticket)),), {}),
    ]
    if run is not run_arq:
        mistakes += [
            ({"quorlock": ticket}, (), {}),
            ({"lock": ticket}, (), {}),
            ({}, (), {FIELD: ticket}),
        ]
    for mistake in mistakes:
        _misplaced._warned.clear()
        caplog.clear()
        run(client, *mistake)
        run(client, *mistake)
        assert caplog.text.count(WARNING) == 1, mistake


@pytest.mark.parametrize("run", [run_celery, run_rq, run_arq, run_dramatiq])
def test_an_argument_that_the_job_may_adopt_itself_is_not_reported(
    run: Callable[..., None], client: Client, ticket: str, caplog: pytest.LogCaptureFixture
) -> None:
    run(client, {"quorlock": "qlt1:other"}, (ticket,), {"ticket": ticket, "quorlock": 1})
    assert WARNING not in caplog.text


def test_celery_continues_a_redelivered_task_only_if_its_callbacks_may_be_unsent(
    client: Client, ticket: str
) -> None:
    task = celery_task(client)

    def deliver(**request: Any) -> Any:
        info = {"redelivered": True}
        task.push_request(called_directly=False, headers={FIELD: ticket}, delivery_info=info, **request)
        try:
            return task()
        finally:
            signals.task_postrun.send(sender=task)
            task.pop_request()

    name, step = ticket[-8:], {"task": "receipt", "options": {"task_id": "receipt"}}
    assert deliver(id=name, chain=[step]) == "paid"
    with pytest.raises(AlreadyDoneError):
        deliver(id=name, chain=[step])
    assert deliver(id=name, chain=[{**step, "immutable": True}]) is None
    with pytest.raises(Ignore):
        deliver(id="copy", chain=[step])
    task.backend.mark_as_done(name, "paid")
    with pytest.raises(Ignore):
        deliver(id=name, chain=[step])
    assert deliver(id=name, chord=step) == "paid"
    for task_id, is_ignored, stored in [
        (name, False, ("SUCCESS", "paid")),
        (f"{name}-lost", True, ("PENDING", None)),
        # Without a result, a caller would wait forever.
        (f"{name}-lost", False, ("SUCCESS", None)),
    ]:
        with pytest.raises(Ignore):
            deliver(id=task_id, ignore_result=is_ignored)
        assert (task.backend.get_state(task_id), task.backend.get_result(task_id)) == stored


def test_dramatiq_passes_the_stored_result_to_a_repeated_callback(client: Client, ticket: str) -> None:
    results = Results(backend=StubBackend())  # type: ignore[no-untyped-call]
    broker = StubBroker(middleware=[Callbacks(), QuorlockMiddleware(client), results])
    work, received = mock.Mock(return_value="paid"), []
    actor = dramatiq.actor(broker=broker, actor_name="pay", store_results=True)(lambda: work())
    dramatiq.actor(broker=broker, actor_name="receipt")(lambda _, result: received.append(result))
    message = actor.message_with_options(on_success="receipt").copy(options={FIELD: ticket})
    # The first worker dies before it records the callback.
    with mock.patch.object(_follow_ups.FollowUp, "record_sent"):
        process(broker, message)
    process(broker, message, message)
    assert (work.call_count, received) == (1, ["paid", "paid"])


@pytest.mark.parametrize("first_worker", ["current", "dies", "without records"])
@pytest.mark.parametrize("has_ticket", [True, False])
@pytest.mark.parametrize("result", ["paid", None])
def test_celery_sends_a_follow_up_again_only_after_a_crash_and_with_the_real_result(
    client: Client, ticket: str, has_ticket: bool, first_worker: str, result: str | None
) -> None:
    app, received = Celery(broker="memory://", set_as_current=False), []
    base = locked_task(client, key=None if has_ticket else client.once("report", 60))

    def charge() -> str | None:
        return result

    task = app.task(charge, base=base, shared=False, lazy=False)
    # Looking up a task by name would finalize the app, with the shared tasks of other tests.
    receipt = mock.Mock(apply_async=lambda args, *_, **__: received.extend(args), get={}.get)

    def deliver() -> None:
        request = {
            "id": "1",
            "headers": {FIELD: ticket} if has_ticket else {},
            "callbacks": [app.signature(receipt)],
            "delivery_info": {"redelivered": True},
        }
        trace_task(task, "1", (), {}, request, app=app)

    with contextlib.ExitStack() as stack:
        if first_worker != "current":
            stack.enter_context(mock.patch.object(_follow_ups.FollowUp, "record_sent"))
        if first_worker == "without records":
            stack.enter_context(mock.patch.object(_follow_ups.FollowUp, "record_ran"))
        deliver()
    deliver()
    deliver()
    assert received == ([None, None] if first_worker == "dies" and result is None else [result])


def test_dramatiq_counts_a_redelivered_part_of_a_group_once(client: Client, ticket: str) -> None:
    barriers = GroupCallbacks(Barriers())  # type: ignore[no-untyped-call]
    broker, finished = StubBroker(middleware=[QuorlockMiddleware(client), barriers]), mock.Mock()
    part = dramatiq.actor(broker=broker, actor_name="part")(lambda: None)
    callback = dramatiq.actor(broker=broker, actor_name="callback")(lambda: finished())
    parts = [part.message().copy(options={FIELD: ticket}), part.message()]
    group: Any = dramatiq.group(parts, broker=broker)  # type: ignore[no-untyped-call]
    group.add_completion_callback(callback.message())
    with mock.patch.object(broker, "enqueue") as enqueue:
        group.run()
    first, second = (call.args[0] for call in enqueue.call_args_list)
    process(broker, first, first)
    assert finished.call_count == 0
    process(broker, second)
    assert finished.call_count == 1


@pytest.mark.parametrize("has_ticket", [True, False])
def test_dramatiq_does_not_acknowledge_a_message_whose_retry_was_not_sent(
    has_ticket: bool, client: Client, ticket: str
) -> None:
    broker = StubBroker(middleware=[Retries(), QuorlockMiddleware(client)])
    key = None if has_ticket else "payment:2"
    actor = dramatiq.actor(broker=broker, actor_name="pay", lock_key=key)(lambda: 1 / 0)
    with mock.patch.object(broker.queues["default.DQ"], "put", side_effect=OSError):
        process(broker, actor.message().copy(options={FIELD: ticket} if has_ticket else {}))
    assert len(broker.dead_letters) == 1
    assert not client.mutex(key or "payment").locked()


def test_dramatiq_does_not_send_a_message_that_rabbitmq_cannot_confirm(client: Client) -> None:
    class Broker(StubBroker):
        confirm_delivery = False
        channel, connection = mock.Mock(), property(fdel=lambda _: None)

    broker = Broker(middleware=[QuorlockMiddleware(client)])
    message = dramatiq.actor(broker=broker)(pay).message()
    broker.channel.confirm_delivery.side_effect = [OSError, OSError, OSError, None]
    with pytest.raises(dramatiq.ConnectionClosed):
        send_locked(client, "payment", message, broker=broker)
    assert broker.queues["default"].empty()
    # A dropped idle connection is replaced.
    assert send_locked(client, "payment", message, broker=broker)


def test_a_library_that_has_changed_its_internals_is_rejected(
    client: Client, async_client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        # A tracing library replaces the method with its own function.
        patch.setattr(Worker, "run_job", pay)
        arq.locked_job(async_client)
    monkeypatch.setattr(Worker, "run_job", Worker.finish_job)
    with pytest.raises(ConfigError, match="version of arq"):
        arq.locked_job(async_client)
    monkeypatch.delattr(Backend, "_call_task_errbacks")
    with pytest.raises(ConfigError, match="version of celery"):
        locked_task(client)
