"""What stands in queues and caches stays as `tests/vectors/formats.json` has it."""

from __future__ import annotations

import asyncio
import base64
import json
import pickle
import pickletools
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dramatiq as queues
import pytest
from celery import Celery
from dramatiq.brokers.stub import StubBroker
from quorlock import AsyncClient, Client, LockTimeoutError, NodeOutcome, Ticket
from quorlock.integrations import arq, celery, dramatiq, rq
from quorlock.integrations._rules import _jobs
from quorlock.integrations.arq import _running as arq_running
from quorlock.integrations.arq import _tickets as arq_tickets
from quorlock.integrations.rq import _results, _waiting
from quorlock.integrations.rq import _running as rq_running
from quorlock.integrations.rq import _tickets as rq_tickets

if TYPE_CHECKING:
    from collections.abc import Callable

VECTORS = Path(__file__).parents[4] / "tests" / "vectors"
TABLES = json.loads((VECTORS / "formats.json").read_text())
# A `NodeView` and a `NodeHealth` that version 1.6.0 has pickled, with 7.5 seconds in `guarded`.
PICKLED_NODES = (
    "gASVqgEAAAAAAACMEHF1b3Jsb2NrLnJlcG9ydHOUjAhOb2RlVmlld5STlCmBlH2UKIwEbm9kZZSMEG1lbW9yeTovL3BpY2ts"
    "ZXOUjAVvd25lcpSMFnZtLzIwNzEzL3B5dGhvbi93b3JrZXKUjAlyZW1haW5pbmeUR0Aj/3ztkWhzjA9mZW5jaW5nX2NvdW50"
    "ZXKUigdCXbzwUWQGjAd3YWl0ZXJzlEsAjAdzaGFyZXJzlCmMD3NoYXJlcnNfd2FpdGluZ5RLAIwHZ3VhcmRlZJRHQB4AAAAA"
    "AACMBWZhdWx0lE51YmgAjApOb2RlSGVhbHRolJOUKYGUfZQoaAWMEG1lbW9yeTovL3BpY2tsZXOUaA9OjApyb3VuZF90cmlw"
    "lEc/eZ7IvrFnUowGc2VydmVylIwGbWVtb3J5lIwHdmVyc2lvbpSMBTEuNi4wlIwEbW9kZZSMCnN0YW5kYWxvbmWUjARyb2xl"
    "lIwGbWFzdGVylIwLYXBwZW5kX29ubHmUTowIZXZpY3Rpb26UjApub2V2aWN0aW9ulIwIcmVwbGljYXOUTmgOR0AeAAAAAAAA"
    "dWKGlC4="
)


def by_arq(memory: list[str]) -> Any:
    class Pool:
        async def enqueue_job(self, _function: str, **kwargs: Any) -> Any:
            return kwargs

    async def publish() -> Any:
        async with AsyncClient(memory) as client:
            pool: Any = Pool()
            return await arq.enqueue_locked(pool, client, "door", "work")

    return asyncio.run(publish())


def by_celery(memory: list[str]) -> Any:
    sent: dict[str, Any] = {}

    class Base(celery.locked_task(Client(memory))):  # type: ignore[misc]
        def apply_async(self, _args: Any, _kwargs: Any, *, headers: Any) -> str:
            sent.update(headers)
            return "sent"

    def work() -> None:
        pass

    app = Celery(broker="memory://", set_as_current=False)
    task: Any = app.task(name="work", base=Base)(work)
    assert app.tasks[task.name].lock_and_apply("door")
    return sent


def by_dramatiq(memory: list[str]) -> Any:
    client, broker = Client(memory), StubBroker()
    broker.add_middleware(dramatiq.QuorlockMiddleware(client), after=queues.middleware.Retries)
    actor = queues.actor(broker=broker, actor_name="work")(print)
    message = dramatiq.send_locked(client, "door", actor.message())
    assert message is not None
    return message.options


def by_rq(memory: list[str]) -> Any:
    class Queue:
        def enqueue(self, _function: Any, *, meta: Any, **_: Any) -> Any:
            return meta

    client, queue = Client(memory), Queue()
    return rq.enqueue_locked(queue, client, "door", rq.locked_job(client)(print))  # type: ignore[arg-type]


PUBLISH: dict[str, Callable[[list[str]], Any]] = {
    "arq": by_arq,
    "celery": by_celery,
    "dramatiq": by_dramatiq,
    "rq": by_rq,
}
CTX = {"job_id": "1"}
KEYS = {
    "arq": [
        arq_tickets._ticket_key("1"),
        arq_tickets._holder_key("door"),
        arq_running._retry_ticket_key(CTX, "first"),
    ],
    "rq": [rq_tickets._ticket_key("1"), rq_tickets._holder_key("door")],
}
MORE = {
    "celery": [_jobs.REQUEUES],
    "dramatiq": [_jobs.TRIED, _jobs.REQUEUES],
    "rq": [_jobs.TRIED, _waiting.TRIES, rq_running._BEGUN, _jobs.REQUEUES],
}


@pytest.mark.parametrize("queue", PUBLISH)
def test_a_job_has_its_lock_where_every_release_looks_for_it(queue: str, memory: list[str]) -> None:
    row = next(row for row in TABLES["jobs"] if row["queue"] == queue)
    sent = PUBLISH[queue](memory)
    ticket = sent[_jobs.FIELD]
    assert Ticket.decode(ticket).resource == "door"
    assert {**sent, _jobs.FIELD: "$TICKET"} == row["fields"]
    assert KEYS.get(queue) == row.get("keys")
    assert MORE.get(queue) == row.get("more")


def test_an_rq_job_stores_its_delay_and_result_under_the_documented_names() -> None:
    names = (_waiting.DUE, _waiting.HOME, _results.RESULT)
    assert names == ("quorlock_ticket_due", "quorlock_ticket_queue", "quorlock_ticket_result")
    assert _waiting.TTL == "quorlock_ticket_job_ttl"


def test_a_retry_stores_its_first_ttl_under_the_documented_name() -> None:
    assert _jobs.FIRST_TTL == "quorlock_ticket_ttl"


@pytest.mark.parametrize("row", TABLES["tickets"], ids=lambda row: row["case"])
def test_tickets_are_written_as_they_were(row: dict[str, str]) -> None:
    assert Ticket.decode(row["text"]).encode() == row["text"]


def named_in(pickled: bytes) -> set[str]:
    """What has to be found under its name by whoever reads it."""
    return {str(text) for code, text, _ in pickletools.genops(pickled) if code.name == "GLOBAL"}


def test_pickles_are_read_and_written_as_they_were() -> None:
    ticket, error = (base64.b64decode(row["pickle"]) for row in TABLES["pickles"])
    text = TABLES["tickets"][0]["text"]
    assert pickle.loads(ticket) == Ticket.decode(text)
    # The stored pickle has more unused memo entries. `optimize` removes only those entries.
    assert pickletools.optimize(pickle.dumps(Ticket.decode(text), 2)) == pickletools.optimize(ticket)
    read = pickle.loads(error)
    assert isinstance(read, LockTimeoutError)
    assert isinstance(read.outcomes[1], NodeOutcome)
    assert (read.resource, read.attempts, read.ticket_state) == ("mutex", 1, None)
    assert named_in(pickle.dumps(read, 2)) == named_in(error)


def test_pickled_reports_keep_the_time_without_a_vote() -> None:
    view, health = stored = pickle.loads(base64.b64decode(PICKLED_NODES))
    assert (view.not_voting, health.not_voting) == (7.5, 7.5)
    assert (view.node, health.role) == ("memory://pickles", "master")
    assert not hasattr(view, "guarded")
    assert pickle.loads(pickle.dumps(stored)) == stored
    assert b"guarded" in pickle.dumps(stored), "the last release reads this name"
