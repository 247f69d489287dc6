"""Celery's requeues on a real RabbitMQ."""

from __future__ import annotations

import sys
from importlib.metadata import version
from typing import TYPE_CHECKING, Any

import pytest
import redis
from polling import wait_until
from processes import ROOT, TIMEOUT, program, running
from quorlock import Client
from servers import Server, free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

BACKLOG = 6
# Each task is delayed several times, which RabbitMQ can mistake for a dead-letter cycle.
DELIVERIES = 3


@pytest.fixture(scope="module")
def rabbitmq(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Starts RabbitMQ and returns its URL."""
    broker = program("rabbitmq-server", "rabbitmq-server", "/usr/lib/rabbitmq/bin")
    directory, port, epmd_port = tmp_path_factory.mktemp("rabbitmq"), free_port(), free_port()
    (directory / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\nlog.console.level = error\n"
    )
    environment = {
        "HOME": str(directory),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 2 -kernel inet_dist_use_interface {127,0,0,1}",
        # Without this, the start script moves the server into another process group.
        "RUNNING_UNDER_SYSTEMD": "true",
    }
    # Erlang would otherwise start its port mapper as a daemon, which outlives the test.
    with (
        running([program("epmd", "erlang-base")], environment, epmd_port),
        running([broker], environment, port),
    ):
        yield f"amqp://127.0.0.1:{port}"


@pytest.mark.parametrize("celery", [version("celery"), "5.5.3"])
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_requeued_tasks_run_once_and_block_no_other_key(
    rabbitmq: str, server: Server, queue_type: str, celery: str
) -> None:
    environment = {
        "BROKER": rabbitmq,
        "NODE": server.url,
        "QUEUE": f"{queue_type}-{celery}".replace(".", "-"),
        "QUEUE_TYPE": queue_type,
        "BACKLOG": str(BACKLOG),
        "PYTHONPATH": str(ROOT / f"target/celery-{celery}"),
    }
    records: Any = redis.Redis.from_url(server.url, decode_responses=True)
    with records, Client([server.url], node_timeout=5) as client:
        permits = client.semaphore("customer:large", 2).acquire(permits=2)
        with running([sys.executable, "rabbitmq_worker.py"], environment):
            wait_until(
                "the small job finishes", lambda: records.lrange("done", 0, -1) == ["small 1"], TIMEOUT
            )
            wait_until(
                "every job is redelivered enough times",
                lambda: min(map(int, records.hvals("deliveries"))) >= DELIVERIES,
                TIMEOUT,
            )
            permits.release()
            wait_until("all jobs finish", lambda: records.llen("done") > BACKLOG, TIMEOUT)
        assert records.get("version") == celery
        assert sorted(records.lrange("done", 1, -1)) == [f"large {n}" for n in range(BACKLOG)]
        assert max(map(int, records.lrange("concurrency", 0, -1))) <= 2
