"""Runs one Celery publisher: `jobs_worker.py plain|quorlock PACKAGE_DIRECTORY BROKER_URL NODE_URL…`.

tests/bench/compare/jobs.py describes the commands. This worker supports only `bulk` with new rows, and
`bulk-threads`.
"""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

from celery import Celery
from redis import Redis

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    #: Publishes a task for each name with the bulk call's options, and returns the status of each row.
    Publish = Callable[[list[str], dict[str, int]], Sequence[str]]

RETENTION = 604_800


def charge(name: str) -> None:
    """Does nothing, because no worker runs the tasks."""


def plain_publisher(app: Celery) -> Publish:
    """Returns a loop that publishes without locks."""
    task = app.task(charge)

    def publish(names: list[str], _options: dict[str, int]) -> Sequence[str]:
        for name in names:
            task.apply_async((name,))
        return ["published"] * len(names)

    return publish


def locked_publisher(app: Celery, nodes: list[str]) -> Publish:
    """Returns a bulk call with run-once locks. Call it after adding the package to `sys.path`."""
    from quorlock import Client
    from quorlock.integrations.celery import locked_task

    client = Client(nodes)
    task = app.task(charge, base=locked_task(client))

    def publish(names: list[str], options: dict[str, int]) -> Sequence[str]:
        rows = [(client.once(name, RETENTION), (name,)) for name in names]
        return [result.status for result in task.lock_and_apply_many(rows, **options)]

    return publish


def main() -> None:
    """Executes the commands on stdin."""
    _, library, directory, broker_url, *nodes = sys.argv
    sys.path.insert(0, directory)
    app, broker = Celery(broker=broker_url), Redis.from_url(broker_url)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    publish = plain_publisher(app) if library == "plain" else locked_publisher(app, nodes)
    for number, line in enumerate(sys.stdin):
        command, count, argument = line.split()
        options = {"threads": int(argument)} if command == "bulk-threads" else {}
        names = [f"payment-{number}-{row}" for row in range(int(count))]
        broker.delete(app.conf.task_default_queue)
        start = time.perf_counter()
        statuses = publish(names, options)
        ms = (time.perf_counter() - start) * 1000
        added = broker.llen(app.conf.task_default_queue)
        print(ms, added, statuses.count("published"), statuses.count("held"), flush=True)


if __name__ == "__main__":
    main()
