"""Stores what an arq job must remember while it waits for its rate. arq cannot change a queued job."""

import json
import time
from dataclasses import dataclass
from typing import Any

from arq.constants import job_key_prefix

from quorlock.integrations._rules._jobs import FIELD

# The share of arq's default expiry by which the clocks of the publisher and the worker may differ.
_SKEW_SHARE = 0.001


@dataclass
class Waiting:
    """The state of a job with a rate, as of its last requeue."""

    job_try: int | None = None
    """The try that was requeued. `None` if the job has never been requeued."""
    has_started: bool | None = None
    """Whether an attempt has held the lock. A new ticket alone does not show that."""
    has_default_expiry: bool = False
    """Whether the job was enqueued without `_expires`. arq would then discard it after one day."""

    @staticmethod
    async def read(ctx: dict[str, Any]) -> Waiting:
        redis = ctx["redis"]
        if isinstance(stored := await redis.get(_key(ctx)), (bytes, str)):
            return Waiting(*json.loads(stored)[:3])
        if "enqueue_time" not in ctx or "score" not in ctx:
            # A test has built this context.
            return Waiting()
        # By default, a job expires `expires_extra_ms` after it was first due.
        expiry_ms = time.time() * 1000 + await redis.pttl(job_key_prefix + ctx["job_id"])
        extra_ms, due = redis.expires_extra_ms, (ctx["score"], ctx["enqueue_time"].timestamp() * 1000)
        is_default = any(abs(expiry_ms - extra_ms - ms) <= extra_ms * _SKEW_SHARE for ms in due)
        return Waiting(has_default_expiry=is_default)

    async def store(self, ctx: dict[str, Any], delay: float, *, has_started: bool) -> None:
        """Records a requeue for `delay` seconds, and restarts the job's default expiry."""
        redis = ctx["redis"]
        ttl_ms = int(delay * 1000) + redis.expires_extra_ms
        state = [ctx.get("job_try", 1), has_started, self.has_default_expiry]
        await redis.set(_key(ctx), json.dumps(state), px=ttl_ms)
        if self.has_default_expiry:
            await redis.pexpire(job_key_prefix + ctx["job_id"], ttl_ms)


def _key(ctx: dict[str, Any]) -> str:
    # A later job may reuse the job ID.
    enqueued = ctx["enqueue_time"].timestamp() if "enqueue_time" in ctx else 0
    return f"arq:{FIELD}_rate:{ctx['job_id']}:{enqueued:.3f}"
