"""The options `coalesce` and `debounce`. Each test chooses the order of the deliveries."""

import asyncio
import contextlib
import socket
import time
import uuid
from datetime import datetime
from unittest import mock

import dramatiq
import pytest
from celery import Celery, Task, signals
from celery.worker.request import Request
from dramatiq.broker import MessageProxy
from dramatiq.brokers.stub import StubBroker
from dramatiq.middleware import AgeLimit, Callbacks, Pipelines, Retries
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from quorlock import Client, Guard, InvalidArgumentError
from quorlock.integrations._rules import _attempts, _merging
from quorlock.integrations._rules._request_hash import request_hash
from quorlock.integrations.celery import locked_task
from quorlock.integrations.dramatiq import QuorlockMiddleware, send_locked

# The queue libraries emit their own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

KEY = "customer:{customer}"
STAMP = "quorlock_ticket_stamp"


class Shop:
    """A job that records its runs. `queue` has its undelivered messages."""

    def __init__(self, client, **options):
        self.client, self.queue, self.runs = client, [], []
        self.during_run = lambda: None
        self.define(**options or {"coalesce": True})

    def work(self, value):
        self.runs.append(value)
        self.during_run()

    def change(self, *values, **options):
        """Sends one message for each value, and removes them from `queue`."""
        for value in values:
            self.send(value, **options)
        sent, self.queue = self.queue, []
        return sent

    def outcome(self, message):
        """Delivers `message`, and returns `ran`, `skipped` or the requeued message."""
        before = len(self.runs)
        self.deliver(message)
        if len(self.runs) > before:
            return "ran"
        return self.queue.pop() if self.queue else "skipped"

    def drain(self, messages):
        """Delivers all messages in the order of their due times, and counts the deliveries."""
        due, count = [(0, index, each) for index, each in enumerate(messages)], len(messages)
        while due:
            now, _, message = due.pop(0)
            self.deliver(message)
            while self.queue:
                count += 1
                due.append((now + self.delay_of(self.queue[0]), count, self.queue.pop(0)))
            due.sort(key=lambda entry: entry[:2])
            assert count < 1000
        return count

    def held(self):
        return self.client.mutex("customer:7").acquire()

    def fail_once(self):
        def fail():
            self.during_run = lambda: None
            raise OSError("the index is down")

        self.during_run = fail


class CeleryShop(Shop):
    """Executes each message as a Celery worker's `Request`."""

    def define(self, retries=0, task=None, **options):
        name = uuid.uuid4().hex
        self.app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
        self.app.conf.task_default_queue, self.queues = name, [name, f"{name}-other"]

        def reindex(customer, value):
            self.work(value)

        self.task = self.app.task(
            reindex,
            name="reindex",
            base=locked_task(self.client, **{"key": KEY} | options),
            autoretry_for=(OSError,),
            max_retries=retries,
            shared=False,
            lazy=False,
            **task or {},
        )

    def send(self, value, *, delay=None, headers=None, other_queue=False, kind=None):
        options = {"countdown": delay, "headers": headers, "queue": self.queues[other_queue]}
        with self.app:
            if kind == "unstamped":
                self.sent = self.app.send_task("reindex", (7, value), **options)
            elif kind == "ticket":
                self.sent = self.task.lock_and_apply("ticket", (7, value))
            else:
                link = self.app.signature("next", queue="unread") if kind == "chain" else None
                self.sent = self.task.apply_async((7, value), link=link, **options)
        self.collect()

    def collect(self):
        with self.app.connection_for_read() as connection:
            for name in self.queues:
                queue = self.app.amqp.queues[name](connection.default_channel)
                queue.declare()
                while (message := queue.get(no_ack=True)) is not None:
                    self.queue.append(message)

    def deliver(self, message):
        with self.app:
            Request(message, app=self.app, task=self.task).execute()
        self.collect()

    def delay_of(self, message):
        eta = message.headers["eta"]
        return datetime.fromisoformat(eta).timestamp() - time.time() if eta else 0

    def fields(self, message):
        return message.headers

    def has_result(self, message):
        return self.app.AsyncResult(message.headers["id"]).state == "SUCCESS"

    @contextlib.contextmanager
    def adding_header(self, name, value):
        def add(headers, **_):
            headers[name] = value

        # Celery 5.4 stops sending this signal after a weak receiver has been collected.
        signals.before_task_publish.connect(add, weak=False)
        yield
        signals.before_task_publish.disconnect(add)


class HoldingBroker(StubBroker):
    """Passes messages to the test instead of a worker."""

    def enqueue(self, message, *, delay=None):
        message = message.copy()
        self.emit_before("enqueue", message, delay)
        if message.actor_name == "reindex":
            self.shop.queue.append((message.encode(), delay))
        self.emit_after("enqueue", message, delay)
        return message


class AddsOptions(dramatiq.Middleware):
    """Middleware of the application that follows Quorlock's."""

    def __init__(self):
        self.options = {}

    def before_enqueue(self, broker, message, delay):
        message.options.update(self.options)


class DramatiqShop(Shop):
    """Starts a Dramatiq worker for each message."""

    def define(self, retries=0, task=None, key=KEY, **options):
        self.backend, self.adding = StubBackend(), AddsOptions()
        own = [AgeLimit(), Callbacks(), Pipelines(), Results(backend=self.backend), Retries()]
        self.broker = HoldingBroker(middleware=[*own, QuorlockMiddleware(self.client), self.adding])
        self.broker.shop = self

        def reindex(customer, value):
            self.work(value)

        options |= {"lock_key": key, "max_retries": retries, "store_results": True, **(task or {})}
        self.actor = dramatiq.actor(reindex, broker=self.broker, **options)

    def send(self, value, *, delay=None, headers=None, other_queue=False, kind=None):
        message = self.actor.message_with_options(args=(7, value), **headers or {})
        if kind == "unstamped":
            self.queue.append((message.encode(), None))
        elif kind == "ticket":
            send_locked(self.client, "ticket", message, broker=self.broker)
        elif kind == "chain":
            message.options["pipe_target"] = message.copy(actor_name="next").asdict()
            self.broker.enqueue(message)
        elif other_queue:
            self.broker.declare_queue("other")
            self.broker.enqueue(message.copy(queue_name="other"))
        else:
            self.actor.send_with_options(args=(7, value), delay=delay and delay * 1000, **headers or {})

    def deliver(self, message):
        encoded, delay = message
        if delay:
            delayed = MessageProxy(dramatiq.Message.decode(encoded))
            self.broker.emit_before("delay_message", delayed)
            self.broker.enqueue(delayed.copy())
            encoded, _ = self.queue.pop()
        name = dramatiq.Message.decode(encoded).queue_name
        self.broker.queues[name].put(encoded)
        worker = dramatiq.Worker(self.broker, worker_timeout=1, worker_threads=1, queues={name})
        worker.start()
        try:
            self.broker.queues[name].join()
        finally:
            worker.stop()

    def delay_of(self, message):
        return (message[1] or 0) / 1000

    def fields(self, message):
        return dramatiq.Message.decode(message[0]).options

    def has_result(self, message):
        return self.backend.get_result(dramatiq.Message.decode(message[0])) is None

    @contextlib.contextmanager
    def adding_header(self, name, value):
        with mock.patch.dict(self.adding.options, {name: value}):
            yield


@pytest.fixture(params=[CeleryShop, DramatiqShop], ids=["celery", "dramatiq"])
def kind(request):
    return request.param


@pytest.fixture
def client():
    with Client(f"memory://{uuid.uuid4().hex}") as client:
        yield client


@pytest.fixture
def shop(kind, client):
    return kind(client)


def test_changes_during_a_run_need_one_more_run(shop):
    (first,), during = shop.change("a"), []
    shop.during_run = lambda: during.extend([] if during else shop.change(*"a" * 10))
    assert shop.outcome(first) == "ran"
    assert shop.drain(during) <= 2 * len(during)
    assert len(shop.runs) == 2
    assert all(map(shop.has_result, during))


def test_change_during_a_run_is_not_covered_by_that_run(shop):
    (first,), during = shop.change("a"), []
    shop.during_run = lambda: during.extend([] if during else shop.change("a", "a"))
    shop.outcome(first)
    # The newest message is lost.
    shop.drain(during[:1])
    assert len(shop.runs) == 2


def test_spare_replaces_a_failed_run(shop):
    shop.fail_once()
    shop.drain(shop.change(*"a" * 5))
    assert len(shop.runs) == 2


def lose_key(shop):
    shop.client.simulate_loss(Guard.current().resource)


def test_run_that_has_lost_its_key_covers_nothing(shop):
    old, newest = shop.change("a", "a")
    shop.during_run = lambda: lose_key(shop)
    shop.outcome(newest)
    shop.during_run, shop.queue = lambda: None, []
    shop.drain([old])
    assert len(shop.runs) == 2


@pytest.mark.parametrize("ending", ["return", "read the token", "raise"])
def test_run_that_may_have_overwritten_a_later_run_is_repeated(kind, client, ending):
    shop = kind(client, coalesce=True, retries=1)
    old, newest = shop.change("a", "a")

    def lose_and_end():
        shop.during_run = lambda: None
        lose_key(shop)
        if ending == "raise":
            raise OSError("the index is down")
        return ending == "read the token" and Guard.current().fencing_token

    shop.during_run = lose_and_end
    assert shop.outcome(shop.outcome(old)) == "ran"
    (repeat,), shop.queue = shop.queue, []
    shop.drain([newest])
    assert (len(shop.runs), shop.outcome(repeat), shop.queue) == (2, "ran", [])


@pytest.mark.parametrize("does_return", [True, False])
def test_repeat_waits_for_an_unreachable_broker(shop, does_return, monkeypatch, caplog):
    requeue, outage = _attempts.Attempt._requeue, [False, False]

    async def requeue_after_outage(*args, **options):
        return outage.pop() if outage else await requeue(*args, **options)

    monkeypatch.setattr(_attempts.Attempt, "_requeue", requeue_after_outage)
    monkeypatch.setattr(_attempts, "_REPEAT_RETRY_SECONDS", 0)
    monkeypatch.setattr(_attempts, "_REPEAT_WAIT_SECONDS", 60 if does_return else 0)
    shop.during_run = lambda: lose_key(shop)
    shop.drain(shop.change("a"))
    assert len(shop.runs) == (2 if does_return else 1)
    assert ("could not be repeated" in caplog.text) != does_return


def test_message_whose_runs_always_lose_their_key_is_repeated_once(shop):
    shop.during_run = lambda: lose_key(shop)
    shop.drain(shop.change("a"))
    assert len(shop.runs) == 2


def test_overdue_message_runs_and_covers_the_backlog(shop):
    first, second, newest = shop.change(*"a" * 3)
    with mock.patch.object(_merging, "time", mock.Mock(time=lambda: time.time() + 11)):
        assert [shop.outcome(each) for each in (first, second, newest)] == ["ran", "skipped", "ran"]


def test_newest_message_runs_even_after_a_later_run(shop):
    old, newest = shop.change("a", "a")
    shop.drain([old])
    assert shop.outcome(newest) == "ran"


def test_message_is_checked_again_under_its_key(shop):
    old, newest = shop.change("a", "a")
    spare, acquire = shop.outcome(old), _merging.acquire

    async def acquire_after_another_run(*args):
        patch.stop()
        twin = type(shop)(shop.client)
        twin.queues = getattr(shop, "queues", None)
        assert twin.outcome(newest) == "ran"
        return await acquire(*args)

    (patch := mock.patch.object(_merging, "acquire", acquire_after_another_run)).start()
    assert shop.outcome(spare) == "skipped"
    shop.held().release()


def test_only_the_newest_messages_return_soon_while_the_key_is_held(shop):
    messages = shop.change(*"a" * 3)
    with shop.held():
        spare, second, newest = (shop.delay_of(shop.outcome(each)) for each in messages)
    assert 5 < spare <= 60
    assert newest <= 1
    assert newest < second <= 3


def test_newest_message_takes_a_turn_after_a_few_requeues(shop):
    (message,) = shop.change("a")
    with shop.held():
        for _ in range(4):
            assert not shop.fields(message).get("quorlock_ticket_turn")
            message = shop.outcome(message)
    assert shop.fields(message)["quorlock_ticket_turn"]


@pytest.mark.parametrize(
    ("sent", "expected"), [("aaba", "aba"), ("aab", "ab"), ("abab", "abab"), ("abaa", "aba")]
)
def test_last_arguments_run_last(shop, sent, expected):
    shop.drain(shop.change(*sent))
    assert "".join(shop.runs) == expected


def test_other_arguments_cancel_the_coverage_of_later_messages(shop):
    first, other, later, _lost = shop.change(*"abaa")
    shop.drain([first])
    shop.drain([other, later])
    assert shop.runs == ["a", "b", "a"]


@pytest.mark.parametrize("header", ["tenant", "baggage"])
def test_messages_with_different_headers_or_queues_are_not_merged(shop, header):
    messages = shop.change("a", headers={header: "tenant=1"}) + shop.change("a", other_queue=True)
    for tenant in ("tenant=2", "tenant=3"):
        with shop.adding_header(header, tenant):
            messages += shop.change("a")
    messages += shop.change("a")
    # The worker adds the header again when it enqueues the message.
    assert [shop.outcome(each) for each in reversed(messages)] == ["ran"] * 5


def test_tracing_headers_do_not_prevent_merging(shop):
    messages = []
    for number in "123":
        names = ("traceparent", "sentry-trace", "X-B3-TraceId", "b3")
        headers = dict.fromkeys(names, number) | {"baggage": f"tenant=1,sentry-trace_id={number}"}
        messages += shop.change("a", headers=headers)
    shop.drain(messages)
    assert len(shop.runs) == 1


@pytest.mark.parametrize(("tenants", "runs"), [("aaa", 1), ("abc", 3)])
@pytest.mark.parametrize("place", ["header", "django-structlog"])
def test_request_ids_do_not_prevent_merging_but_a_tenant_does(shop, place, tenants, runs):
    messages = []
    for number, tenant in enumerate(tenants):
        names = ("Correlation-ID", "X-Request-ID", "requestId", "CELERY_PARENT_ID")
        context = dict.fromkeys(("request_id", "user_id", "ip", "parent_task_id"), number)
        headers = dict.fromkeys(names, str(number)) | {"__django_structlog__": context}
        (headers if place == "header" else context)["tenant"] = tenant
        messages += shop.change("a", headers=headers)
    shop.drain(messages)
    assert len(shop.runs) == runs


@pytest.mark.parametrize("kind", [None, "chain"])
def test_celery_worker_applies_the_debounce_with_quorum_queues(client, kind):
    shop = CeleryShop(client, debounce=99.5)
    shop.app.conf.task_default_queue_type = "quorum"
    (message,) = shop.change("a", kind=kind)
    assert shop.delay_of(message) == 0
    delayed = shop.outcome(message)
    assert 90 < shop.delay_of(delayed) <= 100
    assert shop.outcome(delayed) == "ran"
    (late,) = shop.change("a", kind=kind)
    with mock.patch.object(time, "time", return_value=time.time() + 100):
        assert shop.outcome(late) == "ran"


def test_celery_requeue_hides_the_arguments_and_has_a_short_traceback(client):
    shop = CeleryShop(client, when_held="retry")
    shop.task.apply_async((7,), {"value": "secret"}, argsrepr="(*,)", kwargsrepr="{*}")
    shop.collect()
    with shop.held(), shop.app:
        ending = Request(shop.queue.pop(), app=shop.app, task=shop.task).execute()
    shop.collect()
    headers = shop.queue.pop().headers
    assert (headers["argsrepr"], headers["kwargsrepr"]) == ("(*,)", "{*}")
    assert ending.traceback.count("quorlock") == 1


def test_celery_merges_messages_whose_headers_are_copied_into_a_nested_header(client):
    def copy_like_sentry(headers, **_):
        headers["sentry-trace"] = uuid.uuid4().hex
        headers["headers"] = {"sentry-trace": headers["sentry-trace"]}

    shop = CeleryShop(client)
    signals.before_task_publish.connect(copy_like_sentry, weak=False)
    try:
        messages = shop.change(*"a" * 3)
    finally:
        signals.before_task_publish.disconnect(copy_like_sentry)
    shop.drain(messages)
    assert len(shop.runs) == 1


@pytest.mark.parametrize("options", [{"delay": 5}, {"kind": "chain"}, {"kind": "ticket"}])
def test_message_with_its_own_delay_or_a_next_step_or_a_ticket_always_runs(shop, options):
    (own,) = shop.change("a", **options)
    shop.drain(shop.change("a"))
    assert shop.outcome(own) == "ran"


def test_requeued_message_with_a_next_step_still_runs(shop):
    with shop.held():
        requeued = shop.outcome(*shop.change("a", kind="chain"))
    shop.drain(shop.change("a"))
    assert shop.outcome(requeued) == "ran"


def test_message_without_a_stamp_gets_one_when_it_is_requeued(shop):
    messages = shop.change(*"a" * 4, kind="unstamped")
    assert shop.outcome(messages.pop()) == "ran"
    with shop.held():
        requeued = [shop.outcome(each) for each in messages]
    shop.drain(requeued)
    assert len(shop.runs) == 2


def test_stamp_for_another_key_is_ignored(kind, client):
    publisher, worker = kind(client, key="old:{customer}", coalesce=True), kind(client)
    messages = publisher.change("a", "a")
    assert [worker.outcome(each) for each in reversed(messages)] == ["ran", "ran"]


def test_retry_releases_the_key_and_keeps_its_stamp(kind, client):
    shop = kind(client, coalesce=True, retries=1)
    shop.fail_once()
    shop.outcome(*shop.change("a"))
    retry = shop.queue.pop()
    assert shop.outcome(*shop.change("a")) == "ran"
    assert shop.outcome(retry) == "skipped"


def test_debounced_burst_runs_once_and_a_stream_does_not_starve(kind, client):
    shop = kind(client, debounce=120)
    burst = shop.change(*"a" * 4)
    assert all(100 < shop.delay_of(each) <= 120 for each in burst)
    spare = shop.outcome(burst[0])
    assert shop.delay_of(spare) > 110
    shop.drain(burst[1:])
    assert (len(shop.runs), shop.outcome(spare)) == (1, "skipped")
    spare = shop.outcome(shop.change(*"a" * 3)[0])
    shop.change("a")
    assert shop.outcome(spare) == "ran"


def test_skipped_message_uses_no_start_of_the_rate(kind, client):
    rate = client.rate("index", 2, per=3600)
    shop = kind(client, coalesce=True, rate=rate)
    shop.drain(shop.change(*"a" * 4))
    assert len(shop.runs) == 1
    rate.acquire(wait=0)


def test_equal_messages_share_one_place_in_the_line_of_a_rate(kind, client):
    rate = client.rate("index", 1, per=100)
    shop = kind(client, coalesce=True, rate=rate)
    rate.acquire(wait=0)
    delays = [shop.delay_of(shop.outcome(*shop.change("a"))) for _ in range(3)]
    assert max(delays) < 110


def test_spare_returns_before_its_queue_discards_it(kind, client):
    shop = kind(
        client, debounce=100, task={"expires": 150} if kind is CeleryShop else {"max_age": 150_000}
    )
    assert shop.delay_of(shop.outcome(shop.change(*"a" * 3)[0])) <= 75


def test_celery_task_class_can_set_headers_and_a_countdown(client):
    class Delayed(Task):
        def apply_async(self, args=None, kwargs=None, **options):
            delay = {"countdown": 3600} if args[1] == "later" else {}
            return super().apply_async(args, kwargs, headers={"tenant": "1"}, **options | delay)

    app = Celery(broker="memory://", task_cls=Delayed, set_as_current=False)
    shop = CeleryShop(client)
    app.conf.task_default_queue, shop.app = shop.queues[0], app
    base = locked_task(client, key=KEY, debounce=5)

    @app.task(base=base, shared=False)
    def reindex(customer, value): ...

    for value in ("now", "later"):
        reindex.delay(7, value)
    shop.collect()
    assert [bool(shop.fields(each).get(STAMP)) for each in shop.queue] == [True, False]
    assert [shop.delay_of(each) > 5 for each in shop.queue] == [False, True]


def test_celery_ignores_attributes_that_a_handler_adds_to_the_request(client):
    def note_start(task, **_):
        task.request.started_ns = time.monotonic_ns()

    shop = CeleryShop(client)
    signals.task_prerun.connect(note_start)
    try:
        shop.drain(shop.change(*"a" * 3))
    finally:
        signals.task_prerun.disconnect(note_start)
    assert len(shop.runs) == 1


def test_arguments_of_different_types_are_different_work():
    values = [1, 1.0, True, "1", [1], {1: 1}, {"1": 1}, {1}, time.struct_time([1] * 9), [1] * 9]
    assert len({request_hash("reindex", "default", [each], {}, {}) for each in values}) == len(values)


def test_message_in_a_django_transaction_has_no_stamp(shop):
    connections = mock.Mock(all=lambda **_: [mock.Mock(in_atomic_block=True)])
    modules = {"django.db": mock.Mock(connections=connections), "django.conf": mock.Mock()}
    with mock.patch.dict("sys.modules", modules):
        (message,) = shop.change("a")
    assert shop.fields(message).get(STAMP) is None


def test_message_is_stamped_on_an_event_loop(shop):
    async def view():
        return shop.change("a")

    assert shop.fields(*asyncio.run(view()))[STAMP]


@pytest.mark.parametrize("state", ["refused", "silent", "closed"])
def test_send_succeeds_without_the_lock_server(kind, state):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if state == "silent":
            server.listen()
        client = Client(f"redis://127.0.0.1:{server.getsockname()[1]}")
        shop = kind(client)
        if state == "closed":
            client.close()
        assert [shop.fields(each).get(STAMP) for each in shop.change("a", "a")] == [None, None]
        client.close(0)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"coalesce": True, "key": None}, "needs a key"),
        ({"coalesce": True, "limit": 2}, "cannot be combined with limit"),
        ({"coalesce": True, "unlocked": "fail"}, "cannot be combined with unlocked"),
        ({"coalesce": True, "when_held": "skip"}, "needs when_held"),
        ({"coalesce": True, "when_held": "wait"}, "needs when_held"),
        ({"coalesce": "yes"}, "coalesce"),
        ({"debounce": True}, "debounce"),
        ({"debounce": -1}, "debounce"),
        ({"debounce": 5000}, "at most 900 seconds"),
    ],
)
def test_invalid_options_raise_when_the_task_is_defined(kind, client, options, message):
    with pytest.raises(InvalidArgumentError, match=message):
        kind(client, **options)


def test_send_with_an_expiry_within_the_debounce_raises(kind, client):
    shop = kind(client, debounce=5)
    send = shop.task.apply_async if kind is CeleryShop else shop.actor.send_with_options
    with pytest.raises(InvalidArgumentError, match="would never run"):
        send(args=(7, "a"), **{"expires": 2} if kind is CeleryShop else {"max_age": 2000})


def test_options_that_rule_out_merging_raise_when_the_task_is_defined(kind, client):
    expiry = {"expires": 5} if kind is CeleryShop else {"max_age": 5000}
    with pytest.raises(InvalidArgumentError, match="would never run"):
        kind(client, debounce=5, task=expiry)
    for key in (client.once("job", 3600), client.semaphore("pool", 2)):
        with pytest.raises(InvalidArgumentError, match="name or a mutex"):
            kind(client, coalesce=True, key=key)
    with (
        Client("memory://", fencing="off") as unfenced,
        pytest.raises(InvalidArgumentError, match="fencing"),
    ):
        kind(unfenced)
