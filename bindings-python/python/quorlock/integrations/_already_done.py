"""The rule for a job whose work the database has already recorded. See `Guard.fence`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._events import logger
from quorlock.errors import AlreadyDoneError

if TYPE_CHECKING:
    from types import TracebackType


class SkipIfDone:
    """Logs and suppresses an `AlreadyDoneError`, so that the adapter completes the job.

    Enter it inside the guard's block, so that the job's ticket is recorded as done. Do not use it for a
    direct call: the caller may have a transaction open, which the error must roll back.
    """

    def __init__(self, job: object) -> None:
        self._job = job

    def __enter__(self) -> None:
        return None

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        if not is_already_done(error):
            return False
        logger.info("skipped job %s, because its work is already done: %s", self._job, error)
        return True


def is_already_done(error: object) -> bool:
    """Returns whether a job that raised `error` counts as a success."""
    return isinstance(error, AlreadyDoneError)
