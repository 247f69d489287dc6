"""Jobs that cannot run, or whose completion record is delayed, must not pass unnoticed."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from polling import wait_until
from quorlock import Client, ConfigError, LockContendedError, PublishError, Ticket
from servers import Servers

if TYPE_CHECKING:
    from collections.abc import Iterator

    from servers import Server

WORKER = """
import os, sys
from quorlock import Client, Ticket
client, ticket = Client(sys.argv[1], ttl=60, connect_timeout=30), sys.argv[2]
def work(*_):
    print("working", flush=True)
    sys.stdin.read()
"""

ADOPT = "with client.adopt(Ticket.decode(ticket)): work()\n"

ENDINGS = {
    "handle": "client.handle(ticket, work)",
    "collected client": "client.handle(ticket, work)\ndel client\nimport gc\ngc.collect()",
    "celery": f"""
import celery.signals, quorlock.integrations.celery
{ADOPT}
celery.signals.worker_process_shutdown.send(None)
os._exit(0)
""",
    "rq": """
import redis, rq
from quorlock.integrations.rq import FIELD, locked_job
job = locked_job(client)(work)
connection = redis.Redis.from_url(sys.argv[3])
queued = rq.job.Job.create("__main__.job", meta={FIELD: ticket}, connection=connection)
os.environ["RQ_JOB_ID"] = queued.id
queued.perform()
os._exit(0)
""",
}


@pytest.fixture
def server() -> Iterator[Server]:
    with Servers(1) as servers:
        yield servers.servers[0]


def logged(caplog: pytest.LogCaptureFixture, text: str) -> list[str]:
    """Waits for a message that contains `text`, and returns all such messages."""
    wait_until("the warning is logged", lambda: text in caplog.text, 30)
    return [message for message in caplog.messages if text in message]


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_worker_exits_only_after_its_job_is_recorded(
    server: Server, five: Servers, ending: str
) -> None:
    with Client(server.url, connect_timeout=30) as client:
        ticket = client.mutex("job").publish(Ticket.encode, ticket_ttl=600)
        assert ticket is not None
        command = [sys.executable, "-c", WORKER + ENDINGS[ending], server.url, ticket, five.urls[0]]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
            assert worker.stdin is not None
            assert worker.stdout is not None
            assert worker.stdout.readline() == b"working\n"
            server.command("CONFIG", "SET", "min-replicas-to-write", "1")
            worker.stdin.close()
            with contextlib.suppress(subprocess.TimeoutExpired):
                worker.wait(0.5)
            server.command("CONFIG", "SET", "min-replicas-to-write", "0")
        assert worker.returncode == 0
        assert client.handle(ticket, lambda _: "ran again") is None


def test_an_unconfirmed_record_is_logged(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    with Client(server.url, ttl=60, connect_timeout=30) as client:
        with client.adopt(client.mutex("job").acquire().detach()):
            server.command("CONFIG", "SET", "min-replicas-to-write", "1")
        server.command("CONFIG", "SET", "min-replicas-to-write", "0")
        assert '"job"' in logged(caplog, "completion record")[0]


@pytest.mark.parametrize("data", [("SET", "row", "{}", "EX", "3600"), ("HSET", "row", "total", "30")])
def test_a_bulk_call_fails_the_row_whose_key_has_data(server: Server, data: tuple[str, ...]) -> None:
    server.command(*data)
    with Client(server.url, connect_timeout=30) as client, pytest.raises(PublishError) as raised:
        client.publish_many([(client.once(name, 60), 1) for name in ("row", "next")], lambda *_: None)
    assert [result.status for result in raised.value.results] == ["failed", "published"]
    assert isinstance(raised.value.__cause__, ConfigError)


def test_an_expired_job_warns_once_if_a_newer_queued_job_has_its_lock(
    client: Client, memory: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    def deliver() -> None:
        assert expired is not None
        with pytest.raises(LockContendedError):
            client.handle(expired, print)

    mutex = client.mutex("job")
    with Client(memory, ttl=3) as publisher:
        expired = publisher.mutex("job").publish(Ticket.encode, ticket_ttl=3)
    with mutex.using(wait=30):
        deliver()
    assert "newer queued job" not in caplog.text
    assert mutex.publish(Ticket.encode, ticket_ttl=600)
    deliver()
    deliver()
    [message] = logged(caplog, "newer queued job")
    assert "once(), or raise the ticket's TTL (3 s)" in message
