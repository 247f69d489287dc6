"""A Dramatiq worker returns its own delayed messages after a broker outage and when it stops."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import dramatiq
import pytest
import redis
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import Middleware, MiddlewareError
from polling import wait_until
from process_groups import process_group
from quorlock.integrations.dramatiq import QuorlockMiddleware
from servers import VALKEY, Server

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from quorlock import Client

HOUR_MS = 3_600_000


class Shop:
    """A persistent broker, an actor and a worker that has not started."""

    def __init__(self, client: Client) -> None:
        self.server = Server(VALKEY, "--appendonly", "yes", "--appendfsync", "always")
        self.broker = RedisBroker(url=self.server.url, middleware=[QuorlockMiddleware(client)])
        self.runs: list[int] = []
        self.actor = dramatiq.actor(self.order, broker=self.broker)
        self.worker = dramatiq.Worker(self.broker, worker_threads=1, worker_timeout=20)

    def order(self, number: int) -> None:
        self.runs.append(number)

    def send(self, numbers: range, delay_ms: int) -> None:
        for number in numbers:
            self.actor.send_with_options(args=(number,), delay=delay_ms)

    def hook(self, **hooks: Any) -> None:
        self.broker.add_middleware(type("Hooks", (Middleware,), hooks)())

    def unfetched(self) -> int:
        return int(self.server.command("LLEN", "dramatiq:default.DQ")[1:])

    def wait_until_drained(self) -> None:
        wait_until("the queues are empty", lambda: self.broker.do_qsize("default") == 0, 10)


@pytest.fixture
def shop(client: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setattr("dramatiq.worker.CONSUMER_RESTART_DELAY_SECS", 0.05)
    monkeypatch.setattr("dramatiq.worker.POST_PROCESS_MESSAGE_RETRY_DELAY_SECS", 0.05)
    shop = Shop(client)
    with contextlib.closing(shop.server):
        yield shop
        shop.worker.stop()
        shop.broker.client.connection_pool.disconnect()


def test_outage_returns_only_the_workers_own_messages(shop: Shop) -> None:
    shop.send(range(100, 103), 1)
    # A forked worker has the same broker ID.
    other = shop.broker.consume("default.DQ", prefetch=3)
    others = [next(other) for _ in range(3)]
    shop.send(range(10), 1_000)
    shop.worker.start()
    wait_until("the messages are fetched", lambda: shop.unfetched() == 0, 10)
    shop.server.kill()
    time.sleep(0.2)
    shop.server.start()
    wait_until("the messages have run", lambda: len(shop.runs) >= 10, 10)
    for message in others:
        other.ack(message)
    shop.wait_until_drained()
    assert sorted(shop.runs) == list(range(10))


@pytest.mark.parametrize("step", ["before_enqueue", "after_enqueue"])
def test_outage_during_the_move_of_a_due_message(shop: Shop, step: str) -> None:
    killed = threading.Event()

    def kill_once(*_: object) -> None:
        if not killed.is_set():
            shop.server.kill()
            killed.set()

    shop.send(range(10), 100)
    shop.hook(**{step: kill_once})
    shop.worker.start()
    assert killed.wait(10)
    time.sleep(0.2)
    shop.server.start()
    shop.wait_until_drained()
    assert sorted(shop.runs) == list(range(10))


@pytest.mark.parametrize("queue", ["default", "default.DQ"])
def test_messages_of_a_fetch_whose_reply_was_lost_are_returned(shop: Shop, queue: str) -> None:
    dispatch, lost = shop.broker.scripts["dispatch"], threading.Event()

    def lose_one_reply(args: list[Any], keys: list[str]) -> Any:
        reply = dispatch(args=args, keys=keys)
        if (args[0], args[2]) == ("fetch", queue) and reply and shop.runs and not lost.is_set():
            lost.set()
            raise redis.ConnectionError
        return reply

    shop.broker.scripts["dispatch"] = lose_one_reply
    shop.send(range(1), 1)
    shop.worker.start()
    wait_until("a message has run", lambda: bool(shop.runs), 10)
    shop.send(range(1, 10), 1)
    shop.wait_until_drained()
    assert lost.is_set()
    assert sorted(shop.runs) == list(range(10))


def test_message_that_cannot_be_moved_does_not_block_later_messages(shop: Shop) -> None:
    def reject_first(_self: object, _broker: object, message: Any, _delay: object) -> None:
        if message.args[0] == 0:
            raise MiddlewareError("rejected")

    shop.send(range(5), 100)
    shop.hook(before_enqueue=reject_first)
    shop.worker.start()
    wait_until("the other messages have run", lambda: sorted(shop.runs) == [1, 2, 3, 4], 10)


def test_message_that_cannot_be_decoded_is_fetched_once(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    shop.broker.do_enqueue("default", "invalid", b"not JSON")
    for number in range(5):
        shop.actor.send(number)
    shop.worker.start()
    wait_until("the other messages have run", lambda: len(shop.runs) == 5, 10)
    shop.worker.stop()
    assert caplog.text.count("unexpected error") == 1
    assert shop.broker.client.llen("dramatiq:default") == 0


def test_stop_returns_unread_messages(shop: Shop) -> None:
    shop.send(range(100), HOUR_MS)
    shop.hook(before_delay_message=lambda *_: time.sleep(0.05))
    shop.worker.start()
    wait_until("the messages are fetched", lambda: shop.unfetched() == 0, 10)
    shop.worker.stop()
    assert shop.unfetched() == 100


@pytest.mark.parametrize("does_return", [True, False])
def test_stop_waits_briefly_for_an_unreachable_broker(
    shop: Shop, does_return: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    shop.send(range(10), HOUR_MS)
    shop.worker.start()
    wait_until("the messages are fetched", lambda: shop.unfetched() == 0, 10)
    shop.server.kill()
    if does_return:
        restart = threading.Timer(0.3, shop.server.start)
        restart.start()
        shop.worker.stop()
        restart.join()
        assert shop.unfetched() == 10
    else:
        monkeypatch.setattr("quorlock.integrations.dramatiq._delayed._SHUTDOWN_WAIT_SECONDS", 0)
        shop.worker.stop()
        assert "could not return 10 messages" in caplog.text


APP = """
import os, dramatiq, quorlock
from dramatiq.brokers.redis import RedisBroker
from quorlock.integrations.dramatiq import QuorlockMiddleware

client = quorlock.Client("memory://sigterm")
dramatiq.set_broker(RedisBroker(url=os.environ["BROKER"], middleware=[QuorlockMiddleware(client)]))

@dramatiq.actor(rate=client.rate("partner", 1, per=1))
def order(number): ...
"""


@pytest.mark.long
def test_sigterm_returns_a_large_backlog(shop: Shop, tmp_path: Path) -> None:
    shop.server.command("CONFIG", "SET", "appendonly", "no")
    shop.send(range(20_000), HOUR_MS)
    (tmp_path / "app.py").write_text(APP)
    command = [sys.executable, "-m", "dramatiq", "app", "--processes", "1", "--threads", "1"]
    with process_group(command, cwd=tmp_path, env=os.environ | {"BROKER": shop.server.url}) as worker:
        wait_until("the backlog is fetched", lambda: shop.unfetched() == 0, 60)
        worker.terminate()
        assert worker.wait(60) == 0
    assert shop.unfetched() == 20_000


@pytest.mark.parametrize(
    ("has_rate", "variable", "attribute", "expected"),
    [(True, 0, None, 65_535), (False, 0, None, 1_000), (True, 1_000, None, 1_000), (True, 0, 7, 7)],
)
def test_rate_raises_the_default_delay_prefetch(
    shop: Shop,
    client: Client,
    monkeypatch: pytest.MonkeyPatch,
    has_rate: bool,
    variable: int,
    attribute: int | None,
    expected: int,
) -> None:
    monkeypatch.setattr("dramatiq.worker.DELAY_QUEUE_PREFETCH", variable)
    options: dict[str, Any] = {"rate": client.rate("partner", 1, per=1)} if has_rate else {}
    dramatiq.actor(lambda: None, actor_name="call", broker=shop.broker, **options)
    worker = shop.worker = dramatiq.Worker(shop.broker, worker_threads=1, worker_timeout=10)
    worker.delay_prefetch = attribute or worker.delay_prefetch
    worker.start()
    assert worker.consumers["default.DQ"].prefetch == expected


def test_worker_with_other_internals_is_unchanged(client: Client) -> None:
    middleware = QuorlockMiddleware(client)
    broker = RedisBroker(url="redis://127.0.0.1:1", middleware=[middleware])
    dramatiq.actor(
        lambda: None, actor_name="order", broker=broker, rate=client.rate("partner", 1, per=1)
    )
    unknown = SimpleNamespace()
    middleware.before_worker_boot(broker, unknown)
    middleware.after_consumer_thread_boot(broker, unknown)
    middleware.before_consumer_thread_shutdown(broker, unknown)
    assert vars(unknown) == {}
