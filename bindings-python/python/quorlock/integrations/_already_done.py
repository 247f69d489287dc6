"""The rule for a job whose work the database has already recorded. See `Guard.fence`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._completion import _done_ids
from quorlock._holding import _scopes
from quorlock.errors import AlreadyDoneError
from quorlock.integrations._pairs import once_names

if TYPE_CHECKING:
    from types import TracebackType


class SkipIfDone:
    """Suppresses an `AlreadyDoneError`, so that the adapter completes the job.

    The error is logged, unless its ID is the name of the job's run-once lock. That ID stands for the
    whole job, so no other work was skipped.

    Enter it inside the guard's block, so that the job's ticket is recorded as done. Do not use it for a
    direct call: the caller may have a transaction open, which the error must roll back.

    `name` is the name of the job's function.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    def __enter__(self) -> None:
        self._guard = _scopes.current()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        if not isinstance(error, AlreadyDoneError):
            return False
        if self._guard is None or error._done_id not in once_names(self._guard):
            _done_ids.log_skipped(self._name, error)
        return True
