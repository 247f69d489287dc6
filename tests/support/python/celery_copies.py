"""Finds the messages that Celery itself has delivered twice."""

from __future__ import annotations


def copied_by_celery(deliveries: list[str], stopped: set[int]) -> list[int]:
    """Returns the job of each message that a stopped worker executed and also restored to the queue.

    Each delivery is `TAG JOB PID`, with the process ID of the worker's main process. A message keeps
    its delivery tag when Celery restores it, while a requeue by Quorlock gets a new tag.

    In a warm shutdown, Celery's `AsynPool.flush` discards a task whose start its pool process has not
    reported yet. The process still executes the task, but the message is never acknowledged. A key or
    a limit does not record completed jobs, so both copies run.
    """
    copies = []
    workers: dict[str, int] = {}
    for tag, number, pid in map(str.split, deliveries):
        if workers.get(tag) in stopped - {int(pid)}:
            copies.append(int(number))
        workers[tag] = int(pid)
    return copies
