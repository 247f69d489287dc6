"""Reports a repeated `done` ID that may have skipped work that was never done.

A fence does not see commits, so it cannot tell a duplicate from a batch that was retried halfway. These
functions therefore only log. `ts/done-ids.ts` has the same rules.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from quorlock._arguments._names import has_missing_value
from quorlock._runtime._events import logger
from quorlock.errors import AlreadyDoneError

if TYPE_CHECKING:
    from collections.abc import Generator

__all__: list[str] = []


@contextlib.contextmanager
def running(name: str) -> Generator[None]:
    """Runs the job `name`, and logs an error if an `AlreadyDoneError` ends the job."""
    try:
        yield
    except AlreadyDoneError as error:
        log_skipped(name, error)
        raise


def log_skipped(name: str, error: AlreadyDoneError) -> None:
    """Logs that `error` has ended the job `name`."""
    logger.error(
        "skipped job %r, because its work is already done. If the job has more work after that "
        "transaction, that work was skipped and is not retried. Catch AlreadyDoneError around each "
        "transaction: %s",
        name,
        error,
    )


def warn_if_shared(job_id: str) -> None:
    """Warns if the repeated `job_id` has a missing value, so that different jobs may share it."""
    if has_missing_value(job_id):
        logger.warning(
            "the done ID %r is already recorded, but it seems to contain a missing value. If "
            "different jobs share the ID, this job's work is lost",
            job_id,
        )
