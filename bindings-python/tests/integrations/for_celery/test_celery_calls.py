"""Every way in which Celery can run a task's body holds the task's lock."""

from __future__ import annotations

import contextlib
import functools
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from datetime import timedelta
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
from celery import Celery, Task, chord, group, shared_task
from celery.backends.cache import CacheBackend
from celery.contrib.testing.worker import start_worker
from celery.exceptions import Retry
from holders import held_elsewhere
from polling import wait_until
from quorlock import Client, Guard, InvalidArgumentError, LockTimeoutError, NotHeldError, Ticket
from quorlock._arguments import _mistakes
from quorlock.integrations._rules._jobs import FIELD
from quorlock.integrations.celery import locked_task

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.filterwarnings("default")

KEY = "account:{account}"
CONTEXT: ContextVar[str | None] = ContextVar("context", default=None)
# The account of each call in the worker, and the resource that was locked for it.
CALLS: list[tuple[str, str | None]] = []
ACCOUNTS = (f"a{number}" for number in itertools.count())


def held() -> str | None:
    try:
        guard = Guard.current()
    except LookupError:
        return None
    return guard.resource if guard.is_held else None


def debit(account: str) -> str | None:
    CALLS.append((account, held()))
    return held()


def locks_of(account: str) -> list[str | None]:
    return [resource for called, resource in CALLS if called == account]


class InContext(Task):  # type: ignore[misc]
    """The task class from Flask's guide, which skips the `__call__` of its bases."""

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        token = CONTEXT.set("application")
        try:
            return self.run(*args, **kwargs)
        finally:
            CONTEXT.reset(token)


class Cooperative(Task):  # type: ignore[misc]
    """A task class that calls the `__call__` of its bases."""

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        token = CONTEXT.set("application")
        try:
            return super().__call__(*args, **kwargs)
        finally:
            CONTEXT.reset(token)


def new_app(**options: Any) -> Celery:
    return Celery(broker="memory://", set_as_current=False, **options)


@pytest.fixture(scope="module")
def locks() -> Iterator[Client]:
    with Client(["memory://celery-calls"], wait=0.05) as client:
        yield client


@pytest.fixture(scope="module")
def worker(locks: Client) -> Iterator[Celery]:
    """An application with a test worker."""
    app = new_app(backend="cache+memory://")
    app.conf.broker_transport_options = {"polling_interval": 0.01}
    app.conf.update(result_chord_retry_interval=0.05, worker_prefetch_multiplier=100)
    app.conf.task_default_queue = "calls"
    keyed = locked_task(locks, key=KEY)

    def fail() -> None:
        raise ValueError

    def echo(value: Any) -> Any:
        return value

    def call(account: str) -> None:
        app.tasks["debit"](account)

    def run(account: str) -> None:
        app.tasks["debit"].run(account)

    def on_error(request: Any, error: Any, traceback: Any, account: str) -> None:
        debit(account)

    def move(self: Any, account: str, to: str = "", how: str = "") -> str | None:
        debit(account)
        if self.request.retries or not to:
            return held()
        if how == "replace":
            return self.replace(self.si(to))  # type: ignore[no-any-return]
        if how == "positional":
            raise self.retry((to,), {}, None, True, None, 0)
        if how == "kwargs":
            raise self.retry(kwargs={"account": to}, countdown=0)
        raise self.retry(args=(to,), kwargs={}, countdown=0)

    task = functools.partial(app.task, shared=False)
    task(debit, name="debit", base=keyed)
    task(debit, name="overridden", base=type("Both", (InContext, keyed), {}))
    task(debit, name="keyless", base=locked_task(locks))
    task(on_error, name="on_error", base=keyed)
    task(on_error, name="keyless_on_error", base=locked_task(locks))
    task(move, name="move", base=keyed, bind=True)
    task(fail, name="fail")
    for function in (echo, call, run):
        task(function, name=function.__name__)

    # Celery checks for SUCCESS and then stores a state, in two steps. Without this mutex, the RETRY of
    # one attempt can overwrite the SUCCESS of the next attempt, which runs in another thread.
    storing, store = threading.Lock(), CacheBackend._store_result

    def store_atomically(*args: Any, **kwargs: Any) -> Any:
        with storing:
            return store(*args, **kwargs)

    with (
        mock.patch.object(CacheBackend, "_store_result", store_atomically),
        start_worker(app, pool="threads", concurrency=4, perform_ping_check=False, loglevel="FATAL"),
    ):
        yield app


@pytest.fixture
def account() -> str:
    return next(ACCOUNTS)


def result_of(result: Any) -> Any:
    return result.get(timeout=30, interval=0.01, propagate=False)


IN_WORKER: dict[str, Callable[[Any, str], Any]] = {
    "delay": lambda t, a: t["debit"].delay(a),
    "send_task": lambda t, a: t["debit"].app.send_task("debit", (a,)),
    "overridden __call__": lambda t, a: t["overridden"].delay(a),
    "chain": lambda t, a: (t["echo"].s(a) | t["debit"].s()).delay(),
    "group": lambda t, a: group([t["debit"].s(a)]).delay(),
    "chord header": lambda t, a: chord([t["debit"].s(a)], t["echo"].s()).delay(),
    "chord body": lambda t, a: chord([t["echo"].s(1)], t["debit"].si(a)).delay(),
    "link": lambda t, a: t["echo"].apply_async((a,), link=t["debit"].s()),
    "link_error as a message": lambda t, a: t["fail"].apply_async(link_error=t["debit"].si(a)),
    "link_error": lambda t, a: t["fail"].apply_async(link_error=t["on_error"].s(a)),
    "map": lambda t, a: t["debit"].map([a]).delay(),
    "starmap": lambda t, a: t["debit"].starmap([(a,)]).delay(),
    "chunks": lambda t, a: t["debit"].chunks([(a,)], 1).apply_async(),
    "map with overridden __call__": lambda t, a: t["overridden"].map([a]).delay(),
    "call from a task": lambda t, a: t["call"].delay(a),
    "run from a task": lambda t, a: t["run"].delay(a),
    "replace": lambda t, a: t["move"].delay("origin", a, "replace"),
}


@pytest.mark.parametrize("way", IN_WORKER)
def test_a_body_in_a_worker_holds_its_lock(way: str, worker: Celery, account: str) -> None:
    IN_WORKER[way](worker.tasks, account)
    wait_until("the lock is held", lambda: locks_of(account), 30)
    assert locks_of(account) == [f"account:{account}"]


IN_PROCESS: dict[str, Callable[[Any], Any]] = {
    "call": lambda task: task("7"),
    "run": lambda task: task.run(account="7"),
    "signature": lambda task: task.s("7")(),
    "apply": lambda task: task.apply(("7",)).get(),
    "chain": lambda task: (task.si("7") | task.si("7")).apply().get(),
    "group": lambda task: group([task.s("7")], app=task.app).apply().get()[0],
    "map": lambda task: task.map(["7"]).apply().get()[0],
}


@pytest.mark.parametrize("options", [{}, {"autoretry_for": (OSError,)}], ids=["plain", "autoretry"])
@pytest.mark.parametrize("way", IN_PROCESS)
def test_a_body_in_this_process_holds_its_lock(way: str, options: Any, locks: Client) -> None:
    task = new_app().task(debit, base=locked_task(locks, key=KEY), shared=False, **options)
    assert IN_PROCESS[way](task) == "account:7"
    with held_elsewhere(locks, "account:7"), pytest.raises(LockTimeoutError):
        IN_PROCESS[way](task)


def test_a_batch_waits_for_longer_than_the_clients_wait(worker: Celery, locks: Client) -> None:
    delay = mock.patch("quorlock.integrations._rules._attempts.requeue_delay", return_value=0.05)
    with locks.mutex("account:busy"), delay as delayed:
        result = worker.tasks["debit"].map(["free", "busy"]).delay()
        wait_until("the job is delayed three times", lambda: delayed.call_count >= 3, 30)
        assert not locks_of("busy")
    assert result_of(result) == ["account:free", "account:busy"]


def test_a_task_without_a_key_is_rejected_in_a_batch(worker: Celery, account: str) -> None:
    task = worker.tasks["keyless"]
    for batch in (task.map([account]), task.starmap([(account,)])):
        error = result_of(batch.delay())
        assert isinstance(error, NotHeldError)
        assert "give locked_task() a key" in str(error)
    assert not locks_of(account)


def test_a_task_without_a_key_is_rejected_as_an_error_callback(worker: Celery, account: str) -> None:
    callback = worker.tasks["keyless_on_error"]
    call = type(callback).__call__
    errors: list[NotHeldError] = []

    def record(*args: Any, **kwargs: Any) -> None:
        try:
            call(*args, **kwargs)
        except NotHeldError as error:
            errors.append(error)

    with mock.patch.object(type(callback), "__call__", record):
        worker.tasks["fail"].apply_async(link_error=callback.s(account))
        wait_until("an error is reported", lambda: errors, 30)
    assert not locks_of(account)


@pytest.mark.parametrize("how", ["args", "kwargs", "positional"])
def test_a_retry_locks_its_own_arguments(how: str, worker: Celery, account: str) -> None:
    kwargs = {"account": f"from-{account}", "to": account, "how": how}
    result = worker.tasks["move"].lock_and_apply(f"account:from-{account}", kwargs=kwargs)
    assert result_of(result) == f"account:{account}"


def test_a_retry_with_another_key_releases_the_old_lock(locks: Client) -> None:
    def work(self: Any, account: str, page: int) -> Any:
        if page == 0:
            raise self.retry(args=(account, 1))
        if page == 1:
            adopted.append(Guard.current().is_adopted)
            raise self.retry(args=("new", 2))
        return self.request.headers, locks.mutex("account:old").locked()

    adopted: list[bool] = []
    task = new_app().task(work, base=locked_task(locks, key=KEY), bind=True, shared=False)
    headers, is_locked = task.apply(("old", 0)).get()
    assert adopted == [True]
    assert not headers
    assert not is_locked


@pytest.mark.parametrize(
    ("key", "expected"),
    [("account:{account}", ["payment", "account:new"]), ("payment", ["payment"])],
    ids=["another lock", "the same name"],
)
def test_a_retry_with_other_arguments_keeps_a_run_once_ticket(
    key: str, expected: list[str], client: Client
) -> None:
    def work(self: Any, account: str) -> Any:
        if account == "old":
            raise self.retry(args=("new",))
        return list(Guard.current().resources)

    task = new_app().task(work, base=locked_task(client, key=key), bind=True, shared=False)
    payment = client.once("payment", 60)
    assert task.apply(("old",), lock_key=payment).get() == expected
    assert payment.is_done()


def in_context(account: str) -> tuple[str | None, str | None]:
    return CONTEXT.get(), held()


@pytest.mark.parametrize("custom", [InContext, Cooperative])
@pytest.mark.parametrize("how", ["task_cls", "app.Task", "shared", "first", "last", "subclass", "all"])
def test_a_custom_task_class_is_kept_and_locked(how: str, custom: Any, locks: Client) -> None:
    base: Any = locked_task(locks, key=KEY)
    app = new_app(task_cls=custom if how in ("task_cls", "shared", "all") else None)
    if how == "app.Task":
        app.Task = custom
    elif how == "subclass":

        class Subclass(base):  # type: ignore[misc]
            def __call__(self, *args: Any, **kwargs: Any) -> Any:
                return InContext.__call__(self, *args, **kwargs)

        base = Subclass
    elif how in ("first", "last", "all"):
        base = type("Both", (base, custom) if how == "last" else (custom, base), {})
    name = f"{how}.{custom.__name__}"
    if how == "shared":
        shared_task(base=base, name=name)(in_context)
    else:
        app.task(in_context, base=base, name=name, shared=False)
    task = app.tasks[name]
    assert task.apply(("7",)).get() == task("7") == ("application", "account:7")


def test_the_lock_covers_the_applications_task_class(locks: Client) -> None:
    class Commits(Task):  # type: ignore[misc]
        def __call__(self, *args: Any) -> Any:
            return self.run(*args), held()

    task = new_app(task_cls=Commits).task(debit, base=locked_task(locks, key=KEY), shared=False)
    assert task.apply(("7",)).get() == ("account:7", "account:7")


@pytest.mark.parametrize("how", ["override", "mixin", "annotation", "instance"])
def test_a_replaced_run_is_locked(how: str, locks: Client) -> None:
    class Mixin:
        def run(self, account: str) -> Any:
            return held()

    class Parent(InContext, locked_task(locks, key=KEY)):  # type: ignore[misc]
        name = "class-based"

        def run(self, account: str) -> Any:
            return "parent"

    class Child(Parent):
        def run(self, account: str) -> Any:
            return super().run(account) and held()

    app = new_app()
    if how == "annotation":
        app.conf.task_annotations = {"class-based": {"run": Mixin.run}}
    classes = {"override": Child, "mixin": type("Mixed", (Mixin, Parent), {})}
    task = app.register_task(classes.get(how, Parent))
    if how == "instance":
        task.run = debit
    assert task.apply(("7",)).get() == "account:7"


def test_autoretry_keeps_the_lock_if_call_is_overridden(locks: Client) -> None:
    def work() -> None:
        adopted.append(Guard.current().is_adopted)
        if len(adopted) == 1:
            raise OSError

    adopted: list[bool] = []
    base = type("Both", (InContext, locked_task(locks, key="flaky")), {})
    assert new_app().task(work, base=base, autoretry_for=(OSError,), shared=False).apply().successful()
    assert adopted == [False, True]


@pytest.mark.parametrize("way", ["call", "run", "apply"])
def test_a_nested_call_reenters_its_lock_or_acquires_another(way: str, locks: Client) -> None:
    def work(account: str, inner: list[str]) -> list[str | None]:
        if not inner:
            return [held()]
        call = {"call": task, "run": task.run, "apply": lambda *args: task.apply(args).result}[way]
        return [*call(inner[0], inner[1:]), held()]

    task: Any = new_app().task(work, base=locked_task(locks, key=KEY), shared=False)
    assert task.apply(("1", ["2", "1"])).get() == ["account:1", "account:2", "account:1"]


def test_a_handler_that_calls_its_task_acquires_the_lock(locks: Client, account: str) -> None:
    def on_success(self: Any, *_: object) -> None:
        self(account)

    app = new_app(task_cls=type("Handles", (Task,), {"on_success": on_success}))
    app.conf.task_always_eager = True
    task = app.task(debit, base=locked_task(locks, key=KEY), shared=False)
    assert task.lock_and_apply("account:7", ("7",)).successful()
    assert locks_of(account) == [f"account:{account}"]


def test_a_task_without_a_key_can_be_tested(locks: Client) -> None:
    def look_up() -> None:
        raise KeyError

    def charge() -> str:
        return Guard.current().resource

    app = new_app()
    task = app.task(charge, base=locked_task(locks), shared=False)
    assert task.apply(lock_key="invoice:42").get() == "invoice:42"
    assert not locks.mutex("invoice:42").locked()
    for call in (task, lambda: task.apply().get()):
        with pytest.raises(LookupError, match=r"apply\(args, lock_key=\.\.\.\)"):
            call()
    with pytest.raises(KeyError):
        app.task(look_up, base=locked_task(locks), shared=False)()
    once = locks.once("invoice:43", 60)
    assert [task.apply(lock_key=once).get() for _ in range(2)] == ["invoice:43", None]


def test_run_can_be_mocked(locks: Client) -> None:
    task = new_app().task(debit, base=locked_task(locks, key=KEY), shared=False, lazy=False)
    with mock.patch.object(task, "run", return_value="mocked"):
        assert task(account="7") == "mocked"
        task.run.assert_called_once_with(account="7")
    assert task.run("7") == "account:7"


@pytest.mark.parametrize("key", [None, KEY])
def test_lock_and_apply_names_a_misplaced_argument(client: Client, key: str | None) -> None:
    task = new_app().task(base=locked_task(client, key=key), shared=False)(debit)
    once = client.once("payment", 60)
    for field, arguments in [
        ("key", (("a",), once)),
        ("args", (once, "a", 9)),
        ("kwargs", (once, ("a",), 9)),
    ]:
        with pytest.raises(InvalidArgumentError, match=f"^{field}: must be"):
            task.lock_and_apply(*arguments)
    assert task.lock_and_apply(once, ["a"]) is not None


def forwarding(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


def dropping_self(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(_: Any, /, *args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


def consuming_shop(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, shop: str, *args: Any, **kwargs: Any) -> Any:
        return function(self, *args, **kwargs)

    return wrapper


def inserting(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        return function(self, "session", *args, **kwargs)

    return wrapper


def inserting_first(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function("session", *args, **kwargs)

    return wrapper


def inserting_by_slice(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(args[0], "session", *args[1:], **kwargs)

    return wrapper


def consuming_by_slice(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        return function(self, *args[1:], **kwargs)

    return wrapper


def consuming_by_unpacking(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        _, *rest = args
        return function(self, *rest, **kwargs)

    return wrapper


def delegating(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        return copy_context().run(function, self, *args, **kwargs)

    return wrapper


def debit_task(client: Client, function: Any, key: str = KEY, **options: Any) -> Any:
    app = Celery(broker="memory://", set_as_current=False)
    function.__name__ = "debit"
    base = locked_task(client, key=key)
    return app.task(base=base, bind=True, shared=False, typing=False, **options)(function)


DECORATED = {
    "required": (forwarding(lambda self, account, amount: held()), ("a", 5)),
    "default": (forwarding(lambda self, account, amount=0: held()), ("a", 5)),
    "omitted default": (forwarding(lambda self, shop, account, amount=0: held()), ("north", "a")),
    "nested": (forwarding(forwarding(lambda self, account, amount=0: held())), ("a", 5)),
    "other name": (forwarding(lambda job, account, amount=0: held()), ("a", 5)),
    "without self": (dropping_self(lambda task, account="b", amount=0: held()), ("north", "a")),
    "consumed argument": (consuming_shop(lambda self, account, amount=0: held()), ("north", "a")),
    "consumed by slice": (consuming_by_slice(lambda self, account, amount=0: held()), ("north", "a")),
    "unpacked": (consuming_by_unpacking(lambda self, account, amount=0: held()), ("north", "a")),
    "argument named cls": (dropping_self(lambda cls, account, amount=0: held()), ("Card", "a")),
    "delegated": (delegating(lambda self, shop, account, amount=0: held()), ("north", "a")),
    "inserted": (inserting(lambda self, db, account, amount=0: held()), ("a", 5)),
    "inserted by slice": (inserting_by_slice(lambda job, db, account, amount=0: held()), ("a", 5)),
    "inserted twice": (
        inserting(forwarding(inserting(lambda self, db, log, account, amount=0, fee=0: held()))),
        ("a", 5, 1),
    ),
    "self replaced": (dropping_self(inserting_first(lambda db, account, amount: held())), ("a", 5)),
}


@pytest.mark.parametrize("options", [{}, {"autoretry_for": (OSError,)}])
@pytest.mark.parametrize(("function", "args"), DECORATED.values(), ids=DECORATED)
def test_the_key_of_a_decorated_bound_task_reads_the_named_argument(
    client: Client, function: Any, args: Any, options: dict[str, Any]
) -> None:
    task = debit_task(client, function, **options)
    assert task(*args) == task.apply(args).get() == "account:a"


def test_a_key_does_not_guess_what_a_decorator_without_source_passes(client: Client) -> None:
    function = inserting(lambda self, db, account, amount=0: held())
    function.__code__ = function.__code__.replace(co_filename="absent.py", co_firstlineno=1)
    with pytest.raises(TypeError, match="missing a required argument"):
        debit_task(client, function)("a", 5)


def test_a_key_cannot_read_an_argument_that_a_decorator_inserts(client: Client) -> None:
    task = debit_task(client, inserting(lambda self, db, account, amount=0: held()), "db:{db}")
    with pytest.raises(TypeError, match="missing a required argument"):
        task("a", 5)


def hiding(function: Callable[..., Any]) -> Callable[..., Any]:
    def call(args: Any, kwargs: Any) -> Any:
        return function(*args, **kwargs)

    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return call(args, kwargs)

    return wrapper


def naming_shop(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(self: Any, shop: str, *args: Any, **kwargs: Any) -> Any:
        return function(self, shop, *args, **kwargs)

    return wrapper


UNCERTAIN = {
    "hidden": (hiding(lambda self, account, amount=0: None), (7, 30)),
    "other name": (hiding(lambda job, account, amount=0: None), (7, 30)),
    "default": (hiding(lambda self, account=1: None), (7,)),
    "inner": (forwarding(hiding(lambda self, account, amount=0: None)), (7, 30)),
    "outer": (hiding(forwarding(lambda self, account, amount=0: None)), (7, 30)),
    "named argument": (naming_shop(lambda self, shop, account, amount=0: None), ("north", 7, 30)),
}


@pytest.mark.parametrize("options", [{}, {"autoretry_for": (OSError,)}])
@pytest.mark.parametrize(("function", "args"), UNCERTAIN.values(), ids=UNCERTAIN)
def test_a_key_warns_once_if_it_may_read_the_wrong_argument(
    client: Client, function: Any, args: Any, options: dict[str, Any], caplog: pytest.LogCaptureFixture
) -> None:
    _mistakes._logged.clear()
    caplog.set_level("WARNING", "quorlock")
    task = debit_task(client, function, **options)
    task(*args)
    task.apply(args).get()
    (warning,) = (text for text in caplog.messages if KEY in text)
    assert "Use a key function" in warning


def test_a_key_does_not_warn_if_its_argument_is_certain(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    _mistakes._logged.clear()
    caplog.set_level("WARNING", "quorlock")
    for name, (function, args) in DECORATED.items():
        if name != "unpacked":
            debit_task(client, function, autoretry_for=(OSError,))(*args)
    assert (
        debit_task(client, hiding(lambda self, shop, account: held()))("north", account=7)
        == "account:7"
    )
    assert KEY not in caplog.text


def test_the_key_of_an_unbound_task_warns_only_if_a_decorator_visibly_inserts(
    client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    def debit(db: str, account: int, amount: int = 0) -> None: ...

    _mistakes._logged.clear()
    caplog.set_level("WARNING", "quorlock")
    for decorator in (hiding, inserting_first):
        app = Celery(broker="memory://", set_as_current=False)
        app.task(base=locked_task(client, key=KEY), shared=False)(decorator(debit))(7, 30)
        assert (KEY in caplog.text) == (decorator is inserting_first)


@pytest.mark.parametrize("is_once", [False, True])
@pytest.mark.parametrize(
    ("options", "ttl"), [({}, 10), ({"ttl": 4}, 4), ({"ttl": timedelta(minutes=2)}, 120)]
)
def test_each_retry_keeps_its_key_for_its_delay_plus_one_ttl(
    options: Any, ttl: float, is_once: bool, memory: list[str]
) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    ttls = []

    def sync(task: Any) -> None:
        if task.request.retries:
            ttls.append(Ticket.decode(task.request.headers[FIELD]).ttl)
        if task.request.retries < 2:
            raise task.retry(countdown=30)

    with Client(memory, **options) as client:
        base = locked_task(client, key=client.once("a", 60) if is_once else "a", busy_delay=300)
        task: Any = app.task(sync, base=base, bind=True, shared=False)
        task.apply().get()
    assert ttls == [30 + ttl] * 2


EAGER_CALLS: dict[str, Callable[[Any, Client], Any]] = {
    "delay": lambda task, _: task.delay(),
    "apply": lambda task, _: task.apply(),
    "chain": lambda task, _: (task.si() | task.si()).apply(),
    "lock_key": lambda task, _: task.apply(lock_key="ticket"),
    "mutex ticket": lambda task, _: task.lock_and_apply("ticket"),
    "run-once ticket": lambda task, client: task.lock_and_apply(client.once("ticket", 60)),
}


@pytest.mark.parametrize("ending", ["raised", "raised later", "not returned"])
@pytest.mark.parametrize("how", EAGER_CALLS)
def test_an_eager_retry_that_celery_does_not_run_releases_its_locks(
    how: str, ending: str, client: Client
) -> None:
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.update(task_always_eager=True, task_eager_propagates=True)

    def sync(task: Any) -> Any:
        is_raised = ending == "raised" or task.request.retries > 0
        retry = task.retry(countdown=30, throw=is_raised)
        return None if ending == "not returned" else retry

    base = locked_task(client, key="key", when_held="fail")
    task = app.task(sync, base=base, bind=True, shared=False)
    with contextlib.nullcontext() if ending == "not returned" else pytest.raises(Retry):
        EAGER_CALLS[how](task, client)
    assert [name for name in ("key", "ticket") if client.mutex(name).locked()] == []
    assert not client.once("ticket", 60).is_done()


def test_a_returned_map_becomes_a_result_that_celery_can_store(client: Client) -> None:
    def work() -> Any:
        with ThreadPoolExecutor(1) as pool:
            return pool.map(str, [1, 2])

    task = new_app().task(work, base=locked_task(client, key="a"), shared=False)
    assert task.apply().get() == ["1", "2"]
