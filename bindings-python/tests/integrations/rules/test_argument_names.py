"""The adapters' errors name the argument that the caller passed."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import pytest
from celery import Celery
from dramatiq import Message
from dramatiq.brokers.stub import StubBroker
from quorlock import AsyncClient, Client, InvalidArgumentError
from quorlock.integrations import arq, celery, dramatiq, rq

if TYPE_CHECKING:
    from collections.abc import Callable


def job() -> None: ...


def with_celery(key: Any, ttl: Any) -> None:
    with Client(["memory://"]) as client, Celery(broker="memory://", set_as_current=False) as app:
        task = app.task(base=celery.locked_task(client), shared=False)(job)
        task.lock_and_apply(key, ticket_ttl=ttl)


def with_rq(key: Any, ttl: Any) -> None:
    with Client(["memory://"]) as client:
        rq.enqueue_locked(Mock(), client, key, rq.locked_job(client)(job), ticket_ttl=ttl)


def with_arq(key: Any, ttl: Any) -> None:
    async def enqueue() -> None:
        async with AsyncClient(["memory://"]) as client:
            await arq.enqueue_locked(Mock(), client, key, "job", ticket_ttl=ttl)

    asyncio.run(enqueue())


def with_dramatiq(key: Any, ttl: Any) -> None:
    with Client(["memory://"]) as client:
        broker = StubBroker()
        broker.add_middleware(dramatiq.QuorlockMiddleware(client))
        message: Message[None] = Message("default", "job", (), {}, {})
        dramatiq.send_locked(client, key, message, ticket_ttl=ttl, broker=broker)


@pytest.mark.parametrize("publish", [with_celery, with_rq, with_arq, with_dramatiq])
@pytest.mark.parametrize(
    ("key", "ttl", "text"),
    [
        ("a", 600_000, 'publish "a": ticket_ttl (600000 s) must be at most 86400 s'),
        ("a", -1, "ticket_ttl: must not be negative"),
        (42, 600, "key: must be a str, not int"),
        ("", 600, 'publish "": key: must not be empty'),
    ],
)
def test_error_names_the_adapters_argument(
    publish: Callable[[Any, Any], None], key: Any, ttl: Any, text: str
) -> None:
    with pytest.raises(InvalidArgumentError) as raised:
        publish(key, ttl)
    error = raised.value
    assert str(error) == text
    expected = ("ticket_ttl", "detach.ttl_ms") if key == "a" else ("key", "name")
    assert (error.argument, error.field) == expected


@pytest.mark.parametrize("publish", [with_celery, with_rq, with_arq, with_dramatiq])
def test_error_for_a_mutex_object_recommends_a_run_once_lock(
    publish: Callable[[Any, Any], None],
) -> None:
    with (
        Client(["memory://"]) as client,
        pytest.raises(InvalidArgumentError, match=r"^key: .* not Mutex\. Pass client\.once"),
    ):
        publish(client.mutex("a"), 600)


def test_locked_task_is_rejected_as_a_decorator() -> None:
    with Client(["memory://"]) as client, pytest.raises(InvalidArgumentError, match="not a decorator"):
        celery.locked_task(client, key="a")(print)


def test_a_limit_outside_locked_task_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    def work() -> None: ...

    app = Celery(broker="memory://", set_as_current=False)
    with Client(["memory://"]) as client:
        base = celery.locked_task(client, key="a")
        app.task(work, name="misplaced", base=base, limit=2, shared=False, lazy=False)
    assert "task misplaced: limit has no effect in app.task()" in caplog.text


def test_celery_rejects_the_clients_ticket_ttl_max() -> None:
    with Client(["memory://"]) as client, Celery(broker="memory://", set_as_current=False) as app:
        task = app.task(base=celery.locked_task(client), shared=False)(job)
        with pytest.raises(InvalidArgumentError, match=r"ticket_ttl_max.*Client\(\)"):
            task.lock_and_apply(client.once("a", 60), ticket_ttl_max=5)
