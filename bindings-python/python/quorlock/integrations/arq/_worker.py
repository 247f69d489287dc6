"""Reads the state of an arq worker from its frames, because arq has no public hook for it."""

import asyncio
import gc
import math
from typing import Any

from arq.worker import Worker


class Run:
    """The worker's settings for one attempt. arq only has them in the variables of `Worker.run_job`."""

    def __init__(self, ctx: dict[str, Any]) -> None:
        self._job_id = ctx["job_id"]
        self._task, variables = _running_job(self._job_id)
        self._worker: Worker | None = variables.get("self")
        self._is_last: bool = variables.get("job_try", 0) >= variables.get("max_tries", math.inf)
        self.timeout: float | None = variables.get("timeout_s")
        self.queue: str | None = getattr(self._worker, "queue_name", None)
        self.retries: bool = self._worker is None or self._worker.retry_jobs

    def will_retry(self, error: BaseException) -> bool:
        """Returns whether arq will retry the job. `error` is a retry request or a cancellation."""
        if not self.retries or self._is_last:
            return False
        if not isinstance(error, asyncio.CancelledError) or self._worker is None or self._task is None:
            return True
        # arq does not retry a job that was aborted or that timed out.
        is_aborted = self._job_id in self._worker.aborting_tasks
        return not is_aborted and not _has_timed_out(self._task)


def _has_timed_out(task: asyncio.Task[Any]) -> bool:
    """Returns True if `asyncio.wait_for`, which arq calls in `task`, has cancelled the job.

    A timeout and a shutdown raise the same error in the job. Clocks cannot distinguish them, because
    arq records a rounded wall-clock time while the timeout runs on the event loop's clock. Neither can
    the worker's main task, because redis-py's own timeouts briefly cancel that task.
    """
    awaited: Any = task.get_coro()
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        if frame.f_code.co_name == "wait_for" and (timeout := _timeout_in(awaited)) is not None:
            # The timeout cancels the task once. After a further request, arq retries the job.
            return timeout.expired() and task.cancelling() <= getattr(timeout, "_cancelling", 0) + 1
        awaited = awaited.cr_await
    return False


def _timeout_in(coroutine: object) -> asyncio.Timeout | None:
    """Returns the timeout whose `async with` block `coroutine` is in. Only its stack refers to it."""
    found = gc.get_referents(coroutine)
    return next((each for each in found if isinstance(each, asyncio.Timeout)), None)


def _running_job(job_id: str) -> tuple[asyncio.Task[Any] | None, dict[str, Any]]:
    """Returns the task and the variables of the job's `Worker.run_job` call."""
    for task in asyncio.all_tasks():
        frame = getattr(task.get_coro(), "cr_frame", None)
        if frame and frame.f_code is Worker.run_job.__code__ and frame.f_locals.get("job_id") == job_id:
            return task, frame.f_locals
    return None, {}
