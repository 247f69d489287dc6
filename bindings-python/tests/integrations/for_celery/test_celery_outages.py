"""A Celery worker restores its waiting locked tasks after an outage of its Redis broker."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import celery
import pytest
import redis
from celery import Celery
from polling import wait_until
from process_groups import process_group
from quorlock.integrations.celery import locked_task
from servers import VALKEY, Server

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from quorlock import Client

APP = """
import os, time, quorlock
from celery import Celery
from quorlock.integrations.celery import locked_task

app = Celery(broker=os.environ["BROKER"], broker_transport_options={"global_keyprefix": "shop:"})
app.conf.update(task_acks_late=True, broker_connection_retry_on_startup=True)

@app.task(base=locked_task(quorlock.Client("memory://outage"), key="order:{name}"), name="order")
def order(name):
    with open("runs", "a") as runs:
        print(name, file=runs)
    while name == "running" and not os.path.exists("finish"):
        time.sleep(0.05)

@app.task(name="plain")
def plain(): ...
"""


@pytest.fixture
def server() -> Iterator[Server]:
    with contextlib.closing(Server(VALKEY, "--appendonly", "yes", "--appendfsync", "always")) as server:
        yield server


@pytest.fixture
def app(server: Server) -> Iterator[Celery]:
    options = {"global_keyprefix": "shop:"}
    with Celery(broker=server.url, broker_transport_options=options, set_as_current=False) as app:
        yield app


def count(server: Server, command: str, key: str) -> int:
    return int(server.command(command, f"shop:{key}")[1:])


@pytest.mark.long
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_waiting_tasks_run_once_after_an_outage(
    server: Server, app: Celery, tmp_path: Path, pool: str
) -> None:
    (tmp_path / "app.py").write_text(APP)
    runs = tmp_path / "runs"
    runs.touch()
    command = [sys.executable, "-m", "celery", "-A", "app", "worker", "-c", "1", "--pool", pool]
    command += ["--without-mingle", "--without-gossip", "--prefetch-multiplier", "20"]
    app.send_task("plain", countdown=600)
    with process_group(command, cwd=tmp_path, env=os.environ | {"BROKER": server.url}) as worker:
        wait_until("the worker has started", lambda: count(server, "HLEN", "unacked") == 1, 60)
        # `reserved` waits for the pool, and `due` becomes due during the outage.
        delays = {"due": 1.0, "later": 4.0}
        if pool != "solo":
            delays |= {"running": 0.0, "reserved": 0.0}
        for name, delay in delays.items():
            app.send_task("order", (name,), countdown=delay)
        wait_until("all are fetched", lambda: count(server, "HLEN", "unacked") == len(delays) + 1, 10)
        wait_until("a task runs", lambda: pool == "solo" or "running" in runs.read_text(), 10)
        server.kill()
        time.sleep(1.5)
        (tmp_path / "finish").touch()
        server.start()
        wait_until("all have run", lambda: set(runs.read_text().split()) == set(delays), 30)
        # The plain task stays. The prefork pool of Celery 5.4 also discards the running task's result.
        left = 2 if pool == "prefork" and celery.VERSION < (5, 5) else 1
        wait_until("the tasks are acknowledged", lambda: count(server, "HLEN", "unacked") == left, 10)
        assert worker.poll() is None
    assert sorted(runs.read_text().split()) == sorted(delays)
    assert count(server, "LLEN", "celery") == 0


def order() -> None: ...


class Consumer:
    """Runs the consumer step on real connections, without a pool."""

    def __init__(self, app: Celery, client: Client) -> None:
        self.app = app
        self.task = app.task(base=locked_task(client, key="order"), name="order", shared=False)(order)
        self.connection_errors = app.connection_for_read().connection_errors
        app.finalize()
        (step,) = app.steps["consumer"]
        self.step = step(self)
        self.executed: list[object] = []
        self.connections = contextlib.ExitStack()

    def connect(self) -> Any:
        channel = self.connections.enter_context(self.app.connection_for_read()).default_channel
        # In an outage, Kombu cannot restore messages itself.
        channel.do_restore = False
        self.task_consumer = SimpleNamespace(channel=channel)
        return channel

    def receive(self) -> Any:
        from celery import signals

        message = self.task_consumer.channel.basic_get("celery")
        methods = {"execute_using_pool": lambda request, _: self.executed.append(request)}
        request = type("Request", (), methods | {"message": message, "task": self.task, "eta": None})()
        signals.task_received.send(sender=self, request=request)
        return request


@pytest.fixture
def consumer(app: Celery, client: Client) -> Iterator[Consumer]:
    consumer = Consumer(app, client)
    with consumer.connections:
        for _ in range(3):
            consumer.task.delay()
        consumer.connect()
        consumer.step.start(consumer)
        yield consumer


def test_task_is_either_executed_or_restored(server: Server, consumer: Consumer) -> None:
    requests = [consumer.receive() for _ in range(3)]
    requests[0].execute_using_pool(None)
    consumer.step.stop(consumer)
    requests[1].execute_using_pool(None)
    consumer.step.shutdown(consumer)
    assert consumer.executed == requests[:1]
    assert count(server, "LLEN", "celery") == 2


def test_task_that_another_worker_has_received_is_not_restored(
    server: Server, consumer: Consumer
) -> None:
    tag = consumer.receive().message.delivery_tag
    consumer.step.stop(consumer)
    # The other worker's clock is behind.
    server.command("ZADD", "shop:unacked_index", str(time.time() - 60), tag)
    consumer.step.shutdown(consumer)
    assert count(server, "LLEN", "celery") == 2


def test_restore_continues_after_a_second_outage(server: Server, consumer: Consumer) -> None:
    for _ in range(3):
        consumer.receive()
    consumer.step.stop(consumer)
    qos = consumer.connect().qos
    restore = qos.restore_by_tag

    def restore_and_lose_reply(tag: str) -> None:
        restore(tag)
        raise redis.ConnectionError

    qos.restore_by_tag = restore_and_lose_reply
    with pytest.raises(redis.ConnectionError):
        consumer.step.start(consumer)
    consumer.step.stop(consumer)
    consumer.connect()
    consumer.step.start(consumer)
    assert (count(server, "LLEN", "celery"), count(server, "HLEN", "unacked")) == (3, 0)


def test_task_that_was_fetched_as_the_outage_began_is_restored(
    server: Server, consumer: Consumer
) -> None:
    def fail() -> None:
        raise redis.ConnectionError

    consumer.task_consumer.channel.qos.pipe_or_acquire = fail
    with pytest.raises(redis.ConnectionError):
        consumer.receive()
    consumer.step.shutdown(consumer)
    assert (count(server, "LLEN", "celery"), count(server, "HLEN", "unacked")) == (3, 0)


def test_worker_with_other_internals_is_unchanged(app: Celery, client: Client) -> None:
    step, qos = Consumer(app, client).step, SimpleNamespace()
    parent = SimpleNamespace(task_consumer=SimpleNamespace(channel=SimpleNamespace(qos=qos)))
    for method in (step.start, step.stop, step.shutdown):
        method(parent)
    assert vars(qos) == {}
