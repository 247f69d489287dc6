"""The rule for a job whose work the database has already recorded. See `Guard.fence`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._completion import _done_ids
from quorlock.errors import AlreadyDoneError

if TYPE_CHECKING:
    from types import TracebackType


class SkipIfDone:
    """Logs and suppresses an `AlreadyDoneError`, so that the adapter completes the job.

    Enter it inside the guard's block, so that the job's ticket is recorded as done. Do not use it for a
    direct call: the caller may have a transaction open, which the error must roll back.

    `name` is the name of the job's function.
    """

    def __init__(self, name: str) -> None:
        self._running = _done_ids.running(name)

    def __enter__(self) -> None:
        self._running.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        self._running.__exit__(kind, error, traceback)
        return isinstance(error, AlreadyDoneError)
