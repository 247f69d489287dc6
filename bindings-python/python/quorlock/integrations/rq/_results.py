"""Gives the dependent jobs and the success callback of a skipped RQ job its real result, or none."""

# pyright: basic
# RQ's type information is incomplete.

import contextlib
from typing import Any

from rq.job import Job
from rq.results import Result

from quorlock._runtime._events import logger
from quorlock.errors import QuorlockError
from quorlock.integrations._rules._jobs import FIELD

RESULT = f"{FIELD}_result"
"""The field of the job's Redis hash with the result of a job that has a next step."""

_RAN = f"{FIELD}_ran"
"""The field of the job's Redis hash that shows that this job did the work, and not a duplicate."""


def has_next_step(job: Job) -> bool:
    """Returns whether `job` has a success callback or dependent jobs. After an error, assumes so."""
    with contextlib.suppress(Exception):
        return job.success_callback is not None or bool(job.dependent_ids)
    return True


def keep_result(job: Job, result: object) -> bool:
    """Stores the result for a redelivery, and returns whether it did. RQ stores it too late."""
    # An error must not fail finished work. A redelivery then reports that it has no result.
    with contextlib.suppress(Exception):
        job.connection.hset(job.key, RESULT, job.serializer.dumps(result))
        return True
    return False


def record_ran(job: Job) -> None:
    """Lets a redelivery run the job's `on_failure` if it has no result for its dependent jobs."""
    # An error must not fail finished work.
    with contextlib.suppress(Exception):
        if job.failure_callback is not None:
            job.connection.hset(job.key, _RAN, "1")


def result_of_skipped(job: Job, function: Any, cause: str) -> Any:
    """Returns the result of an earlier delivery. If there is none, prevents the job's next steps.

    Raises:
        QuorlockError: The job has dependent jobs, which would read `None` as its result.
    """
    if not issubclass(type(job), Job):
        # A test's mock has no next step.
        return job.return_value()
    kept: Any = job.connection.hget(job.key, RESULT)
    if kept is not None:
        return job.serializer.loads(kept)
    for earlier in job.results():
        if earlier.type == Result.Type.SUCCESSFUL:
            return earlier.return_value
    if _returns_none(function):
        return None
    problem = f"job {job.id} has no result, because it was skipped: {cause}"
    remedy = "If the function returns nothing, annotate it with `-> None`"
    if job.dependent_ids:
        # A retry would run a job that was meant to be skipped, or would fail in the same way.
        job.retries_left = 0
        if not job.connection.hexists(job.key, _RAN):
            # The callback could undo the work of another job.
            job._failure_callback = None  # type: ignore[assignment]
        raise QuorlockError(
            f"{problem}. Its dependent jobs do not run. {remedy}. If the dependent jobs do not need "
            "the result, use Dependency(allow_failure=True)"
        )
    if job.success_callback is not None:
        # Failing the job would call `on_failure` for work that has succeeded.
        job._success_callback = None  # type: ignore[assignment]
        logger.error("%s. Its on_success callback does not run. %s", problem, remedy)
    return None


def _returns_none(function: Any) -> bool:
    """Returns whether `function` declares that its result is always `None`."""
    # Python evaluates the annotations here, which can raise any error.
    with contextlib.suppress(Exception):
        return function.__annotations__["return"] in (None, "None")
    return False
