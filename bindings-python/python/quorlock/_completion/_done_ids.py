"""Keeps a `done` ID from skipping work that was never done.

An ID with a missing value is shared by unrelated jobs. An ID that a job passes before other IDs does
not stand for the whole job. `ts/done-ids.ts` has the same rules.
"""

from __future__ import annotations

import contextlib
import re
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorlock._arguments._names import has_missing_value
from quorlock._runtime._events import logger
from quorlock.errors import AlreadyDoneError, invalid

if TYPE_CHECKING:
    from collections.abc import Generator

__all__: list[str] = []

# Matches an ID that has only a label before `None`, such as "debit:None", and so identifies nothing.
_WITHOUT_VALUE = re.compile(r"(?:[^\d:/|#=]*[:/|#=(] ?|[^\W\d_]+[\W_])?(?:None[\W_]*)+")

# The engine rejects longer IDs, on which `_WITHOUT_VALUE` could take quadratic time.
_ID_LENGTH_MAX = 1024

_ADVICE = "Catch AlreadyDoneError around each transaction"


@dataclass
class Job:
    """A running job or firing."""

    name: str
    """The name of its function or schedule, which is the same for every attempt."""
    first_id: str | None = None
    """The first ID that this attempt has recorded."""


_job: ContextVar[Job | None] = ContextVar("quorlock_job", default=None)


def current_job() -> Job | None:
    """Returns the job that is running in this thread or task."""
    return _job.get()


@contextlib.contextmanager
def running(name: str) -> Generator[None]:
    """Runs the job `name`, and logs what an `AlreadyDoneError` that ends the job may have skipped."""
    token = _job.set(Job(name))
    try:
        yield
    except AlreadyDoneError as error:
        if completes_job(error):
            message = (
                "skipped job %r, because its work is already done. Any work after that transaction "
            )
            logger.warning(message + "was skipped too. %s: %s", name, _ADVICE, error)
        else:
            message = "job %r fails, because it has several done IDs and stopped at a repeated one. "
            logger.error(message + "Its remaining work was skipped. %s: %s", name, _ADVICE, error)
        raise
    finally:
        _job.reset(token)


def completes_job(error: object) -> bool:
    """Returns whether a job that raised `error` counts as a success."""
    return isinstance(error, AlreadyDoneError) and not vars(error).get("_stops_batch")


def check(field: str, job_id: object) -> None:
    """Raises if `job_id` has a missing value, and nothing else that could identify a job."""
    if not isinstance(job_id, str) or len(job_id) > _ID_LENGTH_MAX:
        return
    if "None" in job_id and _WITHOUT_VALUE.fullmatch(job_id):
        raise invalid(
            field,
            f"is {job_id!r}. All jobs with a missing value would share this ID, and only the first "
            "would run. Check the value before you build the ID",
        )


def note_repeat(error: AlreadyDoneError, job_id: str, *, stops_batch: bool) -> None:
    """Records in `error` whether it leaves work undone, and warns if `job_id` may be shared."""
    job = current_job()
    vars(error)["_stops_batch"] = stops_batch or (job is not None and job.first_id is not None)
    if has_missing_value(job_id):
        logger.warning(
            "the done ID %r is already recorded, but it seems to contain a missing value. If "
            "different jobs share the ID, this job's work is lost",
            job_id,
        )
