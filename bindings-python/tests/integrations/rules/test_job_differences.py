"""A locked job differs from a plain job only as `tests/vectors/job-differences.json` lists."""

from __future__ import annotations

import inspect
import re
from typing import TYPE_CHECKING, Any

import fakeredis
import pytest
from arq.connections import ArqRedis
from celery import Task
from job_comparison import Run, assert_only_intended_differences
from job_comparison.arq import ArqRun
from job_comparison.celery import CeleryRun
from job_comparison.dramatiq import DramatiqRun
from job_comparison.rq import RqRun, pay
from quorlock import InvalidArgumentError
from quorlock.integrations.rq import enqueue_locked, enqueue_locked_many, locked_job
from rq import Queue
from servers import Servers

if TYPE_CHECKING:
    from quorlock import Client

pytestmark = pytest.mark.filterwarnings("default")


@pytest.mark.parametrize("queue", [CeleryRun, DramatiqRun, RqRun, ArqRun])
def test_a_locked_job_differs_only_by_its_lock(queue: type[Run]) -> None:
    with Servers(1) as broker:
        assert_only_intended_differences(queue, broker.servers[0].url)


@pytest.mark.parametrize(
    ("queue", "source", "pattern", "in_every_case"),
    [
        (CeleryRun, Task.apply_async.__doc__, r"(?m)^ +(\w+) \(.*\):", {"args", "kwargs"}),
        (RqRun, inspect.getsource(Queue.parse_args), r"pop\('(\w+)", {"args", "kwargs", "retry"}),
        (ArqRun, ArqRedis.enqueue_job.__doc__, r":param (\w+)", {"args", "kwargs", "function"}),
    ],
    ids=["celery", "rq", "arq"],
)
def test_the_cases_use_every_send_option(
    queue: type[Run], source: str, pattern: str, in_every_case: set[str]
) -> None:
    assert set(re.findall(pattern, source)).difference(*queue.cases.values()) == in_every_case


class TenantQueue(Queue):
    """Has an option that RQ does not know."""

    def enqueue(self, *args: Any, **options: Any) -> Any:
        options.pop("tenant", None)
        return super().enqueue(*args, **options)


@pytest.mark.parametrize("kind", [Queue, TenantQueue])
@pytest.mark.parametrize("option", ["currency", "args"])
def test_rq_rejects_an_argument_that_would_not_reach_the_function(
    option: str, kind: type[Queue], client: Client
) -> None:
    connection = fakeredis.FakeRedis()
    queue, function = kind(connection=connection), locked_job(client)(pay)
    options: dict[str, Any] = {option: "EUR", "ttl": 600}
    with pytest.raises(InvalidArgumentError, match=option):
        enqueue_locked(queue, client, "first", function, 42, **options)
    with pytest.raises(InvalidArgumentError, match=option):
        enqueue_locked_many(queue, client, [("first", (42,))], function, **options)
    assert (connection.dbsize(), client.stats().acquired) == (0, 0)


def test_rq_accepts_the_option_of_a_subclass(client: Client) -> None:
    queue, function = TenantQueue(connection=fakeredis.FakeRedis()), locked_job(client)(pay)
    job = enqueue_locked(queue, client, "first", function, 42, kwargs={"currency": "EUR"}, tenant=7)
    assert job is not None
    assert job.kwargs == {"currency": "EUR"}
