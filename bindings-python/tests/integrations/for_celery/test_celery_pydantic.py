"""The key of a task with `pydantic=True` can read the task's models."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import celery
import pytest
from celery import Celery
from celery.contrib.testing.worker import start_worker
from pydantic import BaseModel, Field, ValidationError, ValidationInfo, model_validator
from quorlock import Client, Guard, InvalidArgumentError
from quorlock.integrations.celery import locked_task

if TYPE_CHECKING:
    from collections.abc import Callable

pytestmark = [
    pytest.mark.filterwarnings("default"),
    pytest.mark.skipif(celery.VERSION < (5, 6), reason="needs pydantic=True with string annotations"),
]

KEY = "account:{order.account}"


class Order(BaseModel):
    """Validation converts `account`. A dict has a method with the name `items`."""

    account: int | None
    items: list[str] = Field(default_factory=lambda: ["book"])


class Transfer(BaseModel):
    """Its validator changes its input, and reads Celery's validation context."""

    account: str

    @model_validator(mode="before")
    @classmethod
    def rename(cls, data: Any, info: ValidationInfo) -> Any:
        data["account"] = f"{(info.context or {})['bank']}/{data.pop('number')}"
        return data


class Batch(BaseModel):
    """Its field's validator changes a nested value of the input."""

    first: Transfer


@pytest.fixture
def app() -> Celery:
    app = Celery(broker="memory://", backend="cache+memory://", set_as_current=False)
    app.conf.broker_transport_options = {"polling_interval": 0.01}
    return app


@pytest.fixture
def define(app: Celery, client: Client, name: str) -> Callable[..., Any]:
    app.conf.task_default_queue = name

    def define(function: Any, key: Any = KEY, **options: Any) -> Any:
        base = locked_task(client, key=key)
        return app.task(base=base, shared=False, **{"pydantic": True, **options})(function)

    return define


def debit(order: Order) -> str:
    assert isinstance(order, Order)
    return Guard.current().resource


@pytest.mark.parametrize("options", [{}, {"autoretry_for": (OSError,)}])
@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (KEY, "account:7"),
        ("item:{order.items[0]}", "item:book"),
        (lambda order: f"account:{order.account}", "account:7"),
        (lambda order: f"account:{vars(order)['account']}", "account:7"),
    ],
)
def test_a_key_reads_the_validated_model(
    define: Callable[..., Any], key: Any, expected: str, options: dict[str, Any]
) -> None:
    task, sent = define(debit, key, **options), {"account": "007"}
    assert task(Order(account=7)) == expected
    assert task(sent) == task.run(order=sent) == task.apply((sent,)).get() == expected


def test_a_key_function_receives_keyword_arguments_by_name(define: Callable[..., Any]) -> None:
    def bound(self: Any, shop: str, order: Order | None = None) -> str:
        return Guard.current().resource

    task = define(bound, lambda shop, **named: f"{shop}:{named['order'].account}", bind=True)
    assert task.apply(("north",), {"order": {"account": 7}}).get() == "north:7"


def test_validation_uses_the_tasks_options_and_leaves_the_arguments_unchanged(
    define: Callable[..., Any],
) -> None:
    def transfer(order: Transfer) -> list[str]:
        return [order.account, Guard.current().resource]

    assert define(transfer, pydantic_context={"bank": "b"})({"number": 7}) == ["b/7", "account:b/7"]
    with pytest.raises(ValidationError):
        define(debit, pydantic_strict=True)({"account": "7"})


def test_validation_leaves_the_values_of_a_frozendict_unchanged(define: Callable[..., Any]) -> None:
    def transfer(order: Batch) -> str:
        return order.first.account

    task = define(transfer, "account:{order.first.account}", pydantic_context={"bank": "b"})
    assert task(frozendict(first={"number": 7})) == "b/7"


def test_a_missing_value_in_the_model_is_reported(define: Callable[..., Any]) -> None:
    with pytest.raises(InvalidArgumentError, match="is None"):
        define(debit)({"account": None})


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("account:{order[account]}", "account:007"),
        ("{order}", "{'account': '007'}"),
        (lambda order: f"account:{dict(order)['account']}", "account:007"),
    ],
)
def test_a_key_that_reads_the_message_keeps_its_lock_name(
    define: Callable[..., Any], key: Any, expected: str
) -> None:
    assert define(debit, key).apply(({"account": "007"},)).get() == expected


@pytest.mark.parametrize("sent", [{"account": 7}, {"account": "invalid"}])
def test_a_key_that_reads_the_message_keeps_its_error(define: Callable[..., Any], sent: Any) -> None:
    with pytest.raises(KeyError, match="shop"):
        define(debit, "{order[shop]}")(sent)


def test_a_task_without_the_option_gets_no_models(define: Callable[..., Any]) -> None:
    with pytest.raises(AttributeError, match="account"):
        define(debit, pydantic=False)({"account": 7})


def test_a_published_task_and_its_retry_hold_the_lock_in_a_worker(
    app: Celery, define: Callable[..., Any]
) -> None:
    def retried(self: Any, order: Order) -> list[object]:
        if not self.request.retries:
            raise self.retry(args=(order.model_dump(),), countdown=0)
        return [Guard.current().resource, Guard.current().is_adopted]

    task = define(retried, bind=True)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        assert task.delay({"account": 7}).get(60, interval=0.02) == ["account:7", True]
        published = task.lock_and_apply("account:8", ({"account": 8},), ticket_ttl=600)
        assert published.get(60, interval=0.02) == ["account:8", True]


@pytest.mark.parametrize(("account", "is_done"), [(7, False), (8, True)])
def test_task_that_sends_its_own_model_is_postponed(
    account: int, is_done: bool, define: Any, client: Client
) -> None:
    def postpone(task: Any, order: Order) -> None:
        task.apply_async(({**order.model_dump(), "account": account},), task_id=task.request.id)

    payment = client.once("payment", 3600)
    define(postpone, bind=True).apply(({"account": "7"},), lock_key=payment).get()
    assert payment.is_done() == is_done


def test_task_that_sends_its_own_argument_as_a_frozendict_is_postponed(
    define: Any, client: Client
) -> None:
    def postpone(task: Any, order: Any) -> None:
        task.apply_async((frozendict(items=tuple(order["items"])),), task_id=task.request.id)

    payment = client.once("payment", 3600)
    task = define(postpone, "order", bind=True, pydantic=False)
    task.apply(({"items": ["book"]},), lock_key=payment).get()
    assert not payment.is_done()
