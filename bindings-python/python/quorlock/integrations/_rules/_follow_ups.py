"""Records whether the jobs that follow a completed job have been sent, such as the rest of a chain.

A duplicate delivery of a completed job is requeued while the first delivery is still sending the
follow-up. After a crash, that takes up to one TTL.
"""

import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorlock._option_types import TTL_MAX_SECONDS
from quorlock._runtime._events import logger
from quorlock.client import Client
from quorlock.errors import (
    AlreadyDoneError,
    ConfigError,
    InvalidArgumentError,
    LockContendedError,
    NotHeldError,
    QuorlockError,
)
from quorlock.guard import Guard
from quorlock.integrations._rules._acquiring import run_blocking, write_record
from quorlock.integrations._rules._jobs import FIELD, JobDone, JobRejected, JobSkipped
from quorlock.once import Once

# A delivery that has waited for the job's lock starts while the completing worker is still writing.
_POLLS, _POLL_SECONDS = 10, 0.05

_REPEATED = "a redelivery would send this job's next jobs again"


def missing_result(job: str, cause: JobRejected | AlreadyDoneError) -> QuorlockError:
    """Returns the error for a job that has no result for its next step, because of `cause`."""
    kind: type[QuorlockError]
    if isinstance(cause, (JobDone, AlreadyDoneError)):
        kind, reason = AlreadyDoneError, "its work is already done and its result is not stored"
        remedy = (
            "Check the job's run-once key. If the skip is correct, the step must not take the result: "
            "use .si() in Celery, and read any result from your database"
        )
    elif isinstance(cause, JobSkipped):
        kind, reason = LockContendedError, "its lock is held"
        remedy = 'To run the job later, set when_held="retry"'
    else:
        kind, reason = NotHeldError, "its ticket has expired"
        remedy = 'To run such jobs, set expired="relock"'
    return kind(
        f"the step after job {job} does not run: the job was skipped because {reason}. {remedy}"
    )


def becomes_true(check: Callable[[], object]) -> bool:
    """Polls `check` for the time that another worker needs for its writes after completing a job."""
    for _ in range(_POLLS):
        if check():
            return True
        time.sleep(_POLL_SECONDS)
    return False


@dataclass
class FollowUp:
    """The records of a job with follow-up work: the job ran, and its follow-up was sent.

    A Redis broker stores the second record itself. If that broker restarts from older data and loses
    the follow-up, it therefore loses the record too.
    """

    client: Client
    job_id: str | None
    redelivery: float
    broker_set: Callable[..., Any] | None
    """The `SET` command of a Redis broker."""
    takes_result: bool = False
    """Whether a next step receives the job's result."""
    _running: Guard | None = None

    def begin(self) -> None:
        """Shows other deliveries that this one will send the follow-up, until `end` or a crash."""
        # The job's own lock cannot show this, because it is released before the follow-up is sent.
        # The previous attempt of a retried job may still be ending.
        with contextlib.suppress(QuorlockError):
            self._running = self.client.mutex(self._name("running")).acquire(
                wait=_POLLS * _POLL_SECONDS
            )

    def end(self) -> None:
        """Ends what `begin` has started. Call it when the queue has finished with the delivery."""
        if self._running is not None:
            self._running.abandon()

    def is_running(self, *, in_outage: bool = False) -> bool:
        """Returns whether another delivery may be between `begin` and `end`."""
        try:
            return self.client.mutex(self._name("running")).locked()
        except QuorlockError as error:
            # These errors are permanent, and have also prevented `begin`.
            return in_outage and not isinstance(error, (InvalidArgumentError, ConfigError))

    def record_ran(self, *, returned_none: bool = False) -> None:
        """Records that this job did the work. Call it before the job is recorded as done."""
        consequence = "a redelivery would not send this job's next jobs"
        if returned_none and self.takes_result:
            run_blocking(write_record(self._record("none"), consequence))
        run_blocking(write_record(self._record("ran"), consequence))

    def record_replaced(self) -> None:
        """Records that the job has sent another job, which provides its result and its follow-up."""
        self.record_sent()
        run_blocking(
            write_record(self._record("replaced"), "a redelivery would ignore the replacement")
        )

    def record_sent(self) -> None:
        """Records that the queue has sent the follow-up. Logs any error."""
        record = self._record("sent")
        if self.broker_set is None:
            run_blocking(write_record(record, _REPEATED))
            return
        try:
            self.broker_set(record.name, 1, ex=self._retention())
        except Exception as error:
            logger.warning("%s: %s", _REPEATED, error)

    def has_run(self, *, if_unknown: bool = True) -> bool:
        """Returns whether this job did the work, and not another job with the same run-once lock."""
        return self._has("ran", if_unknown=if_unknown)

    def returned_none(self) -> bool:
        """Returns whether the job's result is known to be `None`."""
        return self._has("none", if_unknown=False)

    def was_replaced(self) -> bool:
        """Returns whether `record_replaced` was called for the job."""
        return self._has("replaced", if_unknown=False)

    def is_owed(self, *, by_any_copy: bool = False) -> bool:
        """Returns whether a delivery of a job that is done must send the follow-up.

        If another job has done the work, this job only owes its follow-up with `by_any_copy`.
        """
        try:
            if self.has_run():
                return not becomes_true(self._is_sent)
            return by_any_copy and not self._is_sent()
        except Exception as error:
            # Repeating the next jobs is what the queue would do without a lock.
            logger.warning("job %s may send its next jobs twice: %s", self.job_id, error)
        return True

    def _has(self, event: str, *, if_unknown: bool) -> bool:
        try:
            return self._record(event).is_done()
        except QuorlockError as error:
            logger.warning("could not read how job %s has ended: %s", self.job_id, error)
            return if_unknown

    def _is_sent(self) -> bool:
        record = self._record("sent")
        if self.broker_set is None:
            return record.is_done()
        # Celery adds its `global_keyprefix` to the key of `SET`, but not to that of `GET`.
        return bool(self.broker_set(record.name, 1, ex=self._retention(), xx=True))

    def _record(self, event: str) -> Once:
        return self.client.once(self._name(event), self._retention())

    def _name(self, event: str) -> str:
        return f"{FIELD}_{event}:{self.job_id}"

    def _retention(self) -> int:
        return math.ceil(self.redelivery + TTL_MAX_SECONDS)
