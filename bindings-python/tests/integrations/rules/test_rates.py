"""The `rate` option of Celery, RQ, arq and Dramatiq, beyond the rows of `tests/vectors/jobs.json`."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from typing import TYPE_CHECKING, Any
from unittest import mock

import dramatiq
import pytest
from celery import Celery
from celery.app.task import Context
from dramatiq.brokers.stub import StubBroker
from polling import wait_until
from queue_drivers import DRIVERS, LOCK, RETENTION, Declined, settled
from quorlock import (
    AsyncClient,
    AsyncRate,
    Client,
    InvalidArgumentError,
    LockContendedError,
    LockTimeoutError,
    QuorumUnavailableError,
)
from quorlock.integrations import arq, celery, rq
from quorlock.integrations._rules import _attempts, _rates
from quorlock.integrations._rules._jobs import Delivery, is_current_job
from quorlock.integrations._rules._rates import RateLine, Timing, tenant_of
from quorlock.integrations.arq import _running as arq_running
from quorlock.integrations.celery._messages import BatchItem
from quorlock.integrations.dramatiq import QuorlockMiddleware
from quorlock.integrations.rq import _running as rq_running

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from servers import Servers

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

HOUR = 3600
LONGEST_DELAY = 900


class Shop:
    """A queue whose jobs have a rate of one start per hour."""

    def __init__(self, queue: str, broker: str, other: Client, nodes: list[str]) -> None:
        self.queue, self.other, self.name, self.runs = queue, other, "api", 0
        self.driver = DRIVERS[queue](broker, nodes, {})
        self.configure()

    def configure(self, **options: Any) -> None:
        self.driver.options = {"rate": lambda *_: self.rate(self.driver.client), **options}

    def rate(self, client: Any) -> Any:
        return client.rate(self.name, 1, per=HOUR)

    def take_start(self) -> bool:
        """Counts a start for another caller. Returns `False` if the rate has none left."""
        with contextlib.suppress(LockContendedError):
            self.rate(self.other).acquire(wait=0)
            return True
        return False

    def next_period(self) -> None:
        self.name += "+"

    def deliver(self, *, fails: bool = False, again: bool = False) -> str:
        async def work(guard: Any) -> None:
            self.runs += 1
            self.is_adopted = guard is not None and guard.is_adopted
            if fails:
                raise Declined

        return self.driver.deliver(work, again=again)

    def ticket_lasts(self) -> float:
        return self.other.inspect(LOCK).nodes[0].remaining or 0.0

    def refusing_the_count(self) -> contextlib.AbstractContextManager[Any]:
        """Takes the start between the job's two requests."""
        ask = RateLine.ask

        async def overtaken(line: RateLine, *, counts: bool) -> None:
            if counts:
                # Under the job's own ID, the start is granted without a wait.
                assert not self.rate(self.other)._run(
                    self.other._native.rate_for_job, line.job_id, line.group, True
                )
            await ask(line, counts=counts)

        return mock.patch.object(RateLine, "ask", overtaken)

    def native_calls(self, **replaced: Any) -> Any:
        """Returns a mock that records the worker's calls of the engine."""
        client = self.driver.client
        client._native = mock.Mock(wraps=client._native, **replaced)
        return client._native


@pytest.fixture(params=DRIVERS)
def shop(request: pytest.FixtureRequest, broker_and_node: Servers, memory: list[str]) -> Iterator[Shop]:
    with Client(memory, allow_on_loop=True) as other:
        shop = Shop(request.param, broker_and_node.urls[0], other, memory)
        with contextlib.closing(shop.driver):
            yield shop


def only(*queues: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("shop", queues, indirect=True)


@pytest.mark.parametrize("when_held", ["skip", "fail"])
def test_when_held_does_not_apply_to_a_rate(shop: Shop, when_held: str) -> None:
    shop.configure(when_held=when_held)
    shop.take_start()
    shop.driver.publish("none", attempts=1)
    assert (shop.deliver(), shop.runs) == ("requeued", 0)
    shop.native_calls().rate_for_job.side_effect = QuorumUnavailableError("down")
    assert (shop.deliver(), shop.runs) == ("requeued", 0)


@pytest.mark.parametrize(
    ("shop", "message", "task", "group"),
    [
        ("celery", {}, {}, "0:pay"),
        ("celery", {"priority": 1}, {}, "1:pay"),
        ("dramatiq", {}, {"priority": 5}, "5/0:pay"),
        ("dramatiq", {"broker_priority": 2}, {}, "0/2:pay"),
        ("rq", {}, {}, "default:jobs.pay"),
        ("arq", {}, {}, "arq:queue:ArqDriver._deliver.<locals>.pay"),
    ],
    indirect=["shop"],
)
def test_a_job_keeps_its_priority_in_the_line(shop: Shop, message: Any, task: Any, group: str) -> None:
    shop.driver.message_options, shop.driver.task_options = message, task
    shop.take_start()
    shop.driver.publish("once")
    native = shop.native_calls()
    assert [shop.deliver(), shop.deliver()] == ["requeued", "requeued"]
    assert {call.args[4] for call in native.rate_for_job.call_args_list} == {group}


@only("celery")
def test_an_item_of_a_batch_has_the_priority_of_its_batch(shop: Shop) -> None:
    task: Any = define("celery", shop.driver.client, rate=shop.rate(shop.driver.client))
    native = shop.native_calls()
    item = BatchItem(
        task, Context(id="batch", delivery_info={"priority": 3}), shop.rate(shop.driver.client)
    )
    item.run_unlocked(lambda: None)
    assert native.rate_for_job.call_args.args[4] == f"3:{task.name}"


@pytest.mark.parametrize(
    ("lock_of", "of_ticket"),
    [
        (lambda client: client.mutex("account:acme"), "account"),
        (lambda client: client.multi(["account:acme", "account:globex"]), "account"),
        (lambda client: client.semaphore("account:acme", 2), "account:acme"),
        (lambda client: client.rwlock("account:acme").read(), "account:acme"),
    ],
    ids=["mutex", "multi", "semaphore", "rwlock"],
)
def test_each_type_of_lock_names_a_tenant(client: Client, lock_of: Any, of_ticket: str) -> None:
    lock = lock_of(client)
    assert tenant_of(lock, None) == "account:acme"
    assert tenant_of(None, lock.acquire().detach().encode()) == of_ticket
    assert tenant_of(None, "not a ticket") == ""


def test_a_refused_count_releases_the_key_and_completes_nothing(shop: Shop) -> None:
    shop.configure(key="account", key_is_once=True)
    shop.driver.has_follow_up = shop.queue != "arq"
    shop.driver.publish("none")
    with shop.refusing_the_count():
        assert shop.deliver() == "requeued"
    assert not shop.other.mutex("account").locked()
    assert not shop.other.once("account", RETENTION).is_done()
    assert shop.driver.follow_ups() == 0
    shop.next_period()
    assert shop.deliver() == "completed"
    assert shop.driver.follow_ups() == shop.driver.has_follow_up


@only("celery")
def test_a_retry_keeps_its_key_while_it_waits(shop: Shop) -> None:
    shop.configure(key="account")
    shop.driver.publish("none", attempts=2)
    assert [shop.deliver(fails=True), shop.deliver()] == ["retried", "requeued"]
    assert (shop.other.inspect("account").nodes[0].remaining or 0) > LONGEST_DELAY / 2
    shop.next_period()
    assert (shop.deliver(), shop.is_adopted) == ("completed", True)


def test_expired_still_applies_after_a_wait_for_the_rate(shop: Shop) -> None:
    shop.configure(expired="fail")
    shop.take_start()
    shop.driver.publish("mutex")
    assert shop.deliver() == "requeued"
    shop.other.break_lock(LOCK, reason="test")
    shop.next_period()
    assert (shop.deliver(), shop.runs) == ("failed", 0)


@only("celery", "rq", "arq")
def test_give_back_finds_the_new_ticket(shop: Shop) -> None:
    with mock.patch.dict("os.environ", CELERY_RESULT_BACKEND=shop.driver.url):
        shop.take_start()
        shop.driver.publish("once")
        assert shop.deliver() == "requeued"
        assert shop.driver.wait_for(shop.driver.give_back())
    assert not shop.other.mutex(LOCK).locked()


def test_a_job_that_is_skipped_for_a_held_lock_leaves_the_line(shop: Shop) -> None:
    shop.configure(key="account", when_held="skip")
    shop.take_start()
    shop.driver.publish("none")
    assert shop.deliver() == "requeued"
    shop.next_period()
    with shop.other.mutex("account"):
        native = shop.native_calls()
        assert shop.deliver() == "skipped"
    # A wait for the rate is not a redelivery, which would wait for a dead worker's lease.
    assert (native.leave_rate.call_count, native.inspect.call_count) == (1, 0)
    assert shop.take_start()


def test_a_rejected_requeue_neither_runs_nor_drops_the_job(shop: Shop) -> None:
    shop.configure(expired="fail")
    shop.take_start()
    shop.driver.publish("mutex")
    with shop.driver.requeue_rejected(), mock.patch.object(_attempts, "pause", mock.AsyncMock()):
        assert (shop.deliver(), shop.runs) == ("requeued", 0)
    shop.next_period()
    assert shop.deliver() == "completed"


@only("celery", "arq", "dramatiq")
def test_the_new_ticket_expires_with_its_job(shop: Shop) -> None:
    options = {"celery": {"expires": 300}, "arq": {"_expires": 300}, "dramatiq": {"max_age": 300_000}}
    shop.driver.message_options = options[shop.queue]
    shop.configure(age_limit=None)
    shop.take_start()
    shop.driver.publish("once")
    assert shop.deliver() == "requeued"
    assert 200 < shop.ticket_lasts() <= 300


@only("celery", "rq", "arq")
def test_only_a_requeued_job_waits_in_its_worker_for_a_near_turn(shop: Shop) -> None:
    shop.driver.publish("none")
    # The queue's real limit would make the outcome depend on the machine's speed.
    with (
        mock.patch.object(Delivery, "longest_wait", return_value=HOUR),
        mock.patch.object(_attempts.Attempt, "rate_timing", Timing(lead=50, wait=HOUR)),
        mock.patch.object(rq_running.JobAttempt, "rate_timing", Timing(lead=50, wait=HOUR)),
        mock.patch.object(arq_running.JobAttempt, "rate_timing", Timing(lead=50, wait=HOUR)),
        mock.patch.object(_rates, "pause", mock.AsyncMock()) as pause,
        mock.patch.object(
            type(shop.rate(shop.driver.client)), "_run", mock.Mock(side_effect=[200, 1, 0])
        ),
    ):
        assert (shop.deliver(), pause.call_count) == ("requeued", 0)
        assert 100 < shop.driver.due_in() <= 150
        assert (shop.deliver(), pause.call_count) == ("completed", 1)


@only("arq")
def test_a_job_that_cannot_be_requeued_waits_under_its_ticket(shop: Shop) -> None:
    held = []

    async def pause(*_: object) -> None:
        held.append(shop.driver.client.stats().holding)

    shop.driver.publish("once")
    with (
        mock.patch.object(arq_running.JobAttempt, "can_requeue", return_value=False),
        mock.patch.object(_rates, "pause", pause),
        mock.patch.object(AsyncRate, "_run", mock.Mock(side_effect=[900, 900, 0])),
    ):
        assert (shop.deliver(), shop.is_adopted, held) == ("completed", True, [1, 1])


@only("rq", "arq")
def test_a_job_without_a_lock_is_the_current_job(shop: Shop) -> None:
    """A call of another job's function must wait for its rate, and must not requeue this job."""
    seen = []

    async def work(_: object) -> None:
        seen.append(is_current_job(getattr(shop.driver.sent, "job_id", None) or shop.driver.sent.id))

    shop.driver.publish("none")
    assert (shop.driver.deliver(work), seen) == ("completed", [True])


@only("arq")
def test_a_wait_restarts_the_default_expiry_of_arq(shop: Shop) -> None:
    shop.take_start()
    shop.driver.publish("none")
    name = f"arq:job:{shop.driver.sent.job_id}"
    for _ in range(2):
        assert shop.deliver() == "requeued"
        assert shop.driver.redis.ttl(name) > 86_400 + LONGEST_DELAY / 2
        shop.driver.redis.expire(name, 600)


@only("rq")
def test_other_waiting_jobs_of_rq_let_a_due_job_pass(shop: Shop) -> None:
    shop.configure(scheduler=False)
    shop.take_start()
    shop.driver.publish("none")
    assert shop.deliver() == "requeued"
    # A waiting job counts as other work one second after its score.
    score = shop.driver.redis.zscore("rq:quorlock_ticket_waiting:default", shop.driver.sent.id)
    assert score + 1 == pytest.approx(shop.driver.sent.get_meta()["quorlock_ticket_due"], abs=0.01)


@only("celery")
def test_a_delay_stays_below_the_visibility_timeout(shop: Shop) -> None:
    shop.configure(visibility_timeout=120)
    shop.take_start()
    shop.driver.publish("once", ticket_ttl=30)
    assert shop.deliver() == "requeued"
    assert shop.driver.due_in() <= 60 < shop.ticket_lasts() <= 90


@only("rq")
def test_rq_waits_without_a_scheduler(shop: Shop) -> None:
    shop.configure(scheduler=False)
    shop.take_start()
    shop.driver.publish("once")
    assert shop.deliver() == "requeued"
    assert LONGEST_DELAY / 2 < shop.driver.due_in() < shop.ticket_lasts()
    shop.next_period()
    assert (shop.deliver(), shop.is_adopted) == ("completed", True)


def define(queue: str, client: Any, **options: Any) -> Callable[[str], Any]:
    """Defines a job that returns its `tenant`, and returns a function that calls it directly."""

    def push(tenant: str) -> str:
        return tenant

    async def push_async(_ctx: object, tenant: str) -> str:
        return tenant

    if queue == "celery":
        app = Celery(broker="memory://", set_as_current=False)
        return app.task(push, base=celery.locked_task(client, **options), shared=False, lazy=False)  # type: ignore[no-any-return]
    if queue == "rq":
        return rq.locked_job(client, **options)(push)
    if queue == "arq":
        job = arq.locked_job(client, **options)(push_async)
        return lambda tenant: asyncio.run(job({}, tenant))
    options["lock_key"] = options.pop("key", None)
    return dramatiq.actor(broker=StubBroker(middleware=[QuorlockMiddleware(client)]), **options)(push)


@pytest.fixture
def clients(queue: str, client: Client, async_client: AsyncClient) -> tuple[Any, Any]:
    """The client that suits the queue, and the other kind of client."""
    return (async_client, client) if queue == "arq" else (client, async_client)


@pytest.mark.parametrize("queue", DRIVERS)
@pytest.mark.parametrize("key", [None, "account"])
def test_a_direct_call_counts_one_start_for_its_tenant(
    queue: str, clients: Any, key: str | None
) -> None:
    rate = clients[0].rate("api:{tenant}", 1, per=HOUR)
    push = define(queue, clients[0], rate=rate, key=key)
    assert [push("a"), push("b")] == ["a", "b"]
    with pytest.raises(LockTimeoutError, match="api:a"):
        push("a")
    assert define(queue, clients[0], rate=rate, key=key, lock_direct_calls=False)("a") == "a"


@pytest.mark.parametrize("queue", DRIVERS)
def test_an_invalid_rate_raises_when_the_job_is_defined(queue: str, clients: Any) -> None:
    client, other = clients
    for rate, message in [
        (client.rate("api:{customer}", 1, per=1), "rate: uses 'customer'"),
        (other.rate("api", 1, per=1), "rate: must be created by"),
        ("5/s", "rate: must be client.rate"),
    ]:
        with pytest.raises(InvalidArgumentError, match=message):
            define(queue, client, rate=rate)


@pytest.mark.parametrize("queue", DRIVERS)
def test_a_function_must_return_a_complete_rate(queue: str, clients: Any) -> None:
    for returned, message in [
        (None, "must return"),
        (clients[0].rate("{tenant}", 1, per=1), "f-string"),
    ]:
        with pytest.raises(InvalidArgumentError, match=message):
            define(queue, clients[0], rate=lambda *_, returned=returned: returned)("a")


def test_celery_counts_eager_tasks_and_the_items_of_a_batch(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    push: Any = define("celery", client, rate=client.rate("api", 3, per=HOUR))
    assert push.apply(("a",)).get() == "a"
    monkeypatch.setattr("celery._state._tls.current_app", push.app)
    assert push.map(["b", "c"]).apply().get() == ["b", "c"]
    assert isinstance(push.apply(("d",)).result, LockTimeoutError)
    assert isinstance(push.apply(("e",), lock_key="order").result, LockTimeoutError)
    assert not client.mutex("order").locked()


def test_celery_rejects_a_rate_in_the_wrong_place(client: Client) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    options = {"base": celery.locked_task(client), "rate": client.rate("api", 1, per=1)}
    with pytest.raises(InvalidArgumentError, match="Pass it to locked_task"):
        app.task(only, shared=False, lazy=False, **options)


def test_dramatiq_leaves_the_option_of_another_middleware_alone(client: Client) -> None:
    class Throttle(dramatiq.Middleware):
        @property
        def actor_options(self) -> set[str]:
            return {"rate"}

    broker = StubBroker(middleware=[Throttle(), QuorlockMiddleware(client)])
    theirs = dramatiq.actor(broker=broker, actor_name="theirs", rate="5/s")(lambda: 1)
    rate = client.rate("api", 1, per=HOUR)
    ours = dramatiq.actor(broker=broker, actor_name="ours", rate=rate)(lambda: 1)
    assert [theirs(), theirs(), ours()] == [1, 1, 1]
    with pytest.raises(LockTimeoutError):
        ours()


def test_close_waits_for_a_job_with_only_a_rate(shop: Shop) -> None:
    client, results = shop.driver.client, []

    def close() -> None:
        is_async = isinstance(client, AsyncClient)
        results.append(asyncio.run(client.close(60)) if is_async else client.close(60))

    closer = threading.Thread(target=contextvars.Context().run, args=[close])

    async def work(_: object) -> None:
        closer.start()
        wait_until("the client is closing", client._native.is_closing)
        closer.join(0.3)
        await settled((await settled(client.once("step", RETENTION).begin())).complete())
        results.append("finished")

    shop.driver.publish("none")
    assert shop.driver.deliver(work) == "completed"
    closer.join()
    assert results == ["finished", True]


def test_a_job_with_only_a_rate_is_requeued_if_close_rejects_its_call(shop: Shop) -> None:
    client = shop.driver.client

    async def work(_: object) -> None:
        await settled(client.close(0))
        while True:
            await settled(client.mutex("step").locked())

    shop.driver.publish("none", attempts=1)
    assert shop.driver.deliver(work) == "requeued"
