"""Records whether the jobs that follow a completed job have been sent, such as the rest of a chain."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from quorlock._option_types import TTL_MAX_SECONDS
from quorlock._runtime._events import logger
from quorlock.integrations._acquiring import run_blocking, write_record
from quorlock.integrations._jobs import FIELD

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorlock.client import Client
    from quorlock.once import Once

# A delivery that has waited for the job's lock starts while the completing worker is still sending.
_POLLS, _POLL_SECONDS = 10, 0.05

_REPEATED = "a redelivery would send this job's next jobs again"


@dataclass(frozen=True)
class FollowUp:
    """The two records of a job with follow-up work: the job ran, and its follow-up was sent.

    A Redis broker stores the second record itself. If that broker restarts from older data and loses
    the follow-up, it therefore loses the record too.
    """

    client: Client
    job_id: str | None
    redelivery: float
    broker_set: Callable[..., Any] | None
    """The `SET` command of a Redis broker."""

    def record_ran(self) -> None:
        """Records that this job did the work. Call it before the job is recorded as done."""
        consequence = "a redelivery would not send this job's next jobs"
        run_blocking(write_record(self._record("ran"), consequence))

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

    def is_owed(self, *, by_any_copy: bool = False) -> bool:
        """Returns whether a delivery of a job that is done must send the follow-up.

        If this job has no record that it ran, returns `by_any_copy`. Another job has then done the
        work, or a version without these records has completed this job.
        """
        try:
            if not self._record("ran").is_done():
                return by_any_copy
            for _ in range(_POLLS):
                if self._is_sent():
                    return False
                time.sleep(_POLL_SECONDS)
        except Exception as error:
            # Repeating the next jobs is what the queue would do without a lock.
            logger.warning("job %s may send its next jobs twice: %s", self.job_id, error)
        return True

    def _is_sent(self) -> bool:
        record = self._record("sent")
        if self.broker_set is None:
            return record.is_done()
        # Celery adds its `global_keyprefix` to the key of `SET`, but not to that of `GET`.
        return bool(self.broker_set(record.name, 1, ex=self._retention(), xx=True))

    def _record(self, event: str) -> Once:
        return self.client.once(f"{FIELD}_{event}:{self.job_id}", self._retention())

    def _retention(self) -> int:
        return math.ceil(self.redelivery + TTL_MAX_SECONDS)
