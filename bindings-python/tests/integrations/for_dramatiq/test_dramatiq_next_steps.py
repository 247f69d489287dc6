"""The step after a Dramatiq message receives the actor's real result, or does not run."""

from __future__ import annotations

from typing import Any
from unittest import mock

import dramatiq
import pytest
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import Callbacks, GroupCallbacks, Pipelines, Retries
from dramatiq.rate_limits.backends import StubBackend as Barriers
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import StubBackend
from quorlock import AlreadyDoneError, Client
from quorlock.integrations._rules._follow_ups import FollowUp
from quorlock.integrations.dramatiq import QuorlockMiddleware

CAUSE = "its work is already done and its result is not stored"
COPY = "another message has done its work"


class Shop:
    """A broker with a run-once payment and its receipt."""

    def __init__(self, client: Client, *, store_results: bool = False) -> None:
        self.backend = StubBackend()
        results = Results(backend=self.backend, store_results=store_results)  # type: ignore[no-untyped-call]
        middleware = [Callbacks(), Pipelines(), Retries(), QuorlockMiddleware(client), results]
        self.broker, self.payment = StubBroker(middleware=middleware), client.once("payment", 60)
        self.work = mock.Mock(return_value="paid")
        self.received: list[tuple[Any, ...]] = []
        actor = dramatiq.actor(broker=self.broker, actor_name="pay", lock_key=self.payment)
        self.pay = actor(lambda: self.work())
        self.mail = dramatiq.actor(broker=self.broker, actor_name="mail")(
            lambda *args: self.received.append(args[-1:])
        )

    def message(self, step: str) -> Any:
        if step == "on_success":
            return self.pay.message_with_options(on_success="mail")
        target = self.mail.message_with_options(pipe_ignore=step == "pipe_ignore")
        return self.pay.message_with_options(pipe_target=target.asdict())

    def process(self, message: Any) -> None:
        worker = dramatiq.Worker(self.broker, worker_timeout=10, worker_threads=1)
        worker.start()
        try:
            self.broker.enqueue(message)
            self.broker.join("default", fail_fast=False, timeout=60_000)
        finally:
            worker.stop()

    def let_database_reject(self) -> None:
        self.work.side_effect = error = AlreadyDoneError("the database has recorded the payment")
        error._done_id = "payment"


@pytest.mark.parametrize("step", ["pipeline", "on_success", "pipe_ignore"])
@pytest.mark.parametrize("known", ["stored", "None", "lost"])
def test_a_redelivery_after_a_crash_passes_on_only_the_real_result(
    step: str, known: str, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    shop = Shop(client, store_results=known == "stored")
    result = shop.work.return_value = None if known == "None" else "paid"
    message = shop.message(step)
    with mock.patch.object(FollowUp, "record_sent"):
        shop.process(message)
    shop.received.clear()
    shop.process(message)
    fails = known == "lost" and step != "pipe_ignore"
    assert shop.received == ([] if fails else [() if step == "pipe_ignore" else (result,)])
    assert (len(shop.broker.dead_letters), CAUSE in caplog.text) == (fails, fails)
    assert shop.work.call_count == 1


@pytest.mark.parametrize("step", ["pipeline", "on_success", "pipe_ignore"])
def test_work_that_the_database_has_recorded_is_done_but_has_no_result(
    step: str, client: Client
) -> None:
    shop = Shop(client, store_results=True)
    shop.let_database_reject()
    shop.process(message := shop.message(step))
    assert shop.payment.is_done()
    assert shop.received == ([()] if step == "pipe_ignore" else [])
    if step != "pipe_ignore":
        with pytest.raises(ResultFailure, match=CAUSE):
            message.get_result(backend=shop.backend)
        shop.process(message)
        assert (shop.received, shop.work.call_count) == ([], 1)


def test_work_that_the_database_has_recorded_keeps_its_stored_result(client: Client) -> None:
    shop = Shop(client, store_results=True)
    shop.let_database_reject()
    shop.backend.store_result(message := shop.message("pipeline"), "paid", 60_000)
    shop.process(message)
    assert (shop.received, message.get_result(backend=shop.backend)) == ([("paid",)], "paid")


@pytest.mark.parametrize("step", ["pipeline", "on_success"])
def test_a_repeated_job_reports_its_dropped_step_but_a_duplicate_delivery_does_not(
    step: str, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    shop = Shop(client)
    shop.process(message := shop.message(step))
    shop.process(message)
    assert CAUSE not in caplog.text
    shop.process(shop.message(step))
    assert CAUSE in caplog.text
    assert (shop.received, len(shop.broker.dead_letters)) == ([("paid",)], step == "pipeline")


def test_a_repeated_job_reports_its_dropped_pipe_ignore_step(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    shop = Shop(client)
    shop.process(message := shop.message("pipe_ignore"))
    shop.process(message)
    assert COPY not in caplog.text
    shop.process(shop.message("pipe_ignore"))
    assert COPY in caplog.text
    assert (shop.received, shop.broker.dead_letters) == ([()], [])


def test_a_skipped_member_fails_its_group_instead_of_leaving_it_waiting(client: Client) -> None:
    shop = Shop(client, store_results=True)
    shop.broker.add_middleware(GroupCallbacks(Barriers()))  # type: ignore[no-untyped-call]
    shop.process(shop.pay.message())
    group: Any = dramatiq.group([shop.pay.message()], broker=shop.broker)  # type: ignore[no-untyped-call]
    group.add_completion_callback(shop.mail.message())
    with mock.patch.object(shop.broker, "enqueue") as enqueue:
        group.run()
    shop.process(member := enqueue.call_args.args[0])
    with pytest.raises(ResultFailure, match=COPY):
        member.get_result(backend=shop.backend)
    assert (shop.received, shop.work.call_count) == ([], 1)


@pytest.mark.parametrize("step", ["pipeline", "on_success"])
@pytest.mark.parametrize("cause", ["duplicate", "database", "lost result"])
def test_a_skipped_message_runs_on_failure_only_if_it_has_lost_its_own_result(
    cause: str, step: str, client: Client
) -> None:
    shop, cancel = Shop(client), mock.Mock(return_value=None)
    dramatiq.actor(broker=shop.broker, actor_name="cancel")(lambda _, error: cancel(error["type"]))
    message = shop.message(step).copy(options={"on_failure": "cancel"})
    if cause == "database":
        shop.let_database_reject()
    else:
        with mock.patch.object(FollowUp, "record_sent"):
            shop.process(message if cause == "lost result" else shop.message(step))
    shop.process(message)
    assert cancel.call_args_list == [mock.call("AlreadyDoneError")] * (cause == "lost result")
