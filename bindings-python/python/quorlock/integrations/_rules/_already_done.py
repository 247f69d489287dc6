"""The rule for a job whose work the database has already recorded. See `Guard.fence`."""

from types import TracebackType

from quorlock._holding import _scopes
from quorlock.errors import AlreadyDoneError
from quorlock.integrations._rules._pairs import once_names


class SkipIfDone:
    """Suppresses the `AlreadyDoneError` for the name of the job's run-once lock, so the job completes.

    That ID stands for the whole job. Any other ID may be one of many, so its error fails the job.

    Enter it inside the guard's block, so that the job's ticket is recorded as done. Do not use it for a
    direct call: the caller may have a transaction open, which the error must roll back.
    """

    error: AlreadyDoneError | None = None
    """The error that was suppressed. The job then has no result."""

    def __enter__(self) -> None:
        self._guard = _scopes.current()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        if not isinstance(error, AlreadyDoneError) or self._guard is None:
            return False
        if error._done_id in once_names(self._guard):
            self.error = error
        return self.error is not None
