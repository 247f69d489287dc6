"""How long a job stays in its queue after it could not acquire its lock, or until its retry.

A job whose key is held gets a turn from the engine: a number in the key's line, and the delay until
that number is due. The backoff is for the other causes, such as an outage or a ticket's held lock.
A copy of a run-once job also stays delayed until the retry that has its lock is due.
"""

import math
import random
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorlock._option_types import TTL_MAX_SECONDS
from quorlock._quorlock import seconds_of
from quorlock.options import Span

FIRST_SECONDS = 0.2
_GROWTH = 1.5
# Keeps the power finite. The delay reaches its maximum much earlier.
_REQUEUES_MAX = 64

# Celery and Dramatiq do not acknowledge a message during its delay. By default, RabbitMQ and SQS allow
# that for twice this time. It is also the longest delay that SQS itself accepts.
UNACKNOWLEDGED_MAX_SECONDS = 900.0

# The engine's turn numbers are unsigned 64-bit integers.
_TURN_END = 2**64
# The engine treats this number as no place in the line.
NO_TURN = 0

# Forked workers and applications that seed `random` must not draw the same delays.
_random = random.SystemRandom()


class Turn(NamedTuple):
    """A job's place in the line for its key."""

    number: int
    delay: float
    """Seconds until the job should return to a worker."""


def plain_delay(seconds: float) -> Turn:
    """Returns a delay without a place in the line. The requeued job stores `NO_TURN`."""
    return Turn(NO_TURN, seconds)


class _Backoff:
    """Marks the default `busy_delay`: turns, or else a delay that grows up to this value."""


class _FloatBackoff(_Backoff, float): ...


class _IntBackoff(_Backoff, int): ...


BACKOFF: float = _FloatBackoff(5)
BACKOFF_WHOLE_SECONDS: int = _IntBackoff(5)


def check_delay(busy_delay: float) -> float:
    """Validates `busy_delay` and returns it in seconds."""
    return busy_delay if isinstance(busy_delay, _Backoff) else seconds_of("busy_delay", busy_delay)


def requeue_delay(
    busy_delay: float, requeues: int, turn: Turn | None = None, first: float = FIRST_SECONDS
) -> float:
    """Returns the delay in seconds for a job that was already requeued `requeues` times.

    An explicit `busy_delay` is returned unchanged. Without a `turn`, the default grows from `first`
    and has jitter, so that jobs that were requeued together do not return together.
    """
    if turn is not None:
        return turn.delay
    if not isinstance(busy_delay, _Backoff):
        return busy_delay
    longest = min(first * _GROWTH ** min(requeues, _REQUEUES_MAX), busy_delay)
    return _random.uniform(longest / 2, longest)


def first_step(delay: float, longest: float) -> float:
    """Returns the first of the fewest equal delays of at most `longest` that add up to `delay`.

    Unlike a plain cap, equal steps do not return a copy at the same time as the retry before it.
    """
    return delay / max(math.ceil(delay / longest), 1)


def worker_pause(busy_delay: float, delay: float) -> float:
    """Returns the seconds to sleep in the worker for a job that cannot be requeued for `delay`.

    A turn can be minutes away, and the job could time out in that time although its lock is free.
    """
    return min(delay, busy_delay)


def requeue_count(stored: Any) -> int:
    """Returns the count that is stored in a job, or 0 if it is missing or invalid."""
    return max(stored, 0) if isinstance(stored, int) else 0


def takes_turns(busy_delay: float) -> bool:
    """Returns whether `busy_delay` is the default, with which jobs wait for their key in turn."""
    return isinstance(busy_delay, _Backoff)


def stored_turn(stored: Any) -> int | None:
    """Returns the turn that is stored in a job, or `None` if it is missing or invalid."""
    return stored if type(stored) is int and 0 <= stored < _TURN_END else None


class _DefaultRetryTtl(float):
    """Marks the default `retry_ttl`, which does not limit a retry's ticket."""


RETRY_TTL: float = _DefaultRetryTtl(600)


@dataclass(frozen=True)
class RetryTtl:
    """The bounds in seconds of how long a retry's ticket lasts."""

    least: float = 0.0
    most: float = math.inf

    @staticmethod
    def of(retry_ttl: Span, *, is_minimum: bool) -> RetryTtl:
        """Validates a `retry_ttl` option. A value that the user has set is also the maximum."""
        seconds = seconds_of("retry_ttl", retry_ttl)
        most = math.inf if isinstance(retry_ttl, _DefaultRetryTtl) else seconds
        return RetryTtl(seconds if is_minimum else 0.0, most)

    def after(self, first_ttl: float, delay: float) -> float:
        """Returns the TTL of the ticket for a retry that is due in `delay` seconds."""
        return min(max(first_ttl + max(delay, 0.0), self.least), self.most, TTL_MAX_SECONDS)
