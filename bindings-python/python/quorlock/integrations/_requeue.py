"""How long a job stays in its queue after it found its lock held."""

from __future__ import annotations

import random
from typing import Any

from quorlock._quorlock import seconds_of

_FIRST_SECONDS = 0.2
_GROWTH = 1.5
# Keeps the power finite. The delay reaches its maximum much earlier.
_REQUEUES_MAX = 64

# Forked workers and applications that seed `random` must not draw the same delays.
_random = random.SystemRandom()


class _Backoff:
    """Marks the default `busy_delay`: the maximum of a growing delay, not a fixed delay."""


class _FloatBackoff(_Backoff, float): ...


class _IntBackoff(_Backoff, int): ...


BACKOFF: float = _FloatBackoff(5)
BACKOFF_WHOLE_SECONDS: int = _IntBackoff(5)


def check_delay(busy_delay: float) -> float:
    """Validates `busy_delay` and returns it in seconds."""
    return busy_delay if isinstance(busy_delay, _Backoff) else seconds_of("busy_delay", busy_delay)


def requeue_delay(busy_delay: float, requeues: int, first: float = _FIRST_SECONDS) -> float:
    """Returns the delay in seconds for a job that was already requeued `requeues` times.

    An explicit `busy_delay` is returned unchanged. The default grows from `first` and has jitter,
    so that jobs that were requeued together do not return together.
    """
    if not isinstance(busy_delay, _Backoff):
        return busy_delay
    longest = min(first * _GROWTH ** min(requeues, _REQUEUES_MAX), busy_delay)
    return _random.uniform(longest / 2, longest)


def requeue_count(stored: Any) -> int:
    """Returns the count that is stored in a job, or 0 if it is missing or invalid."""
    return max(stored, 0) if isinstance(stored, int) else 0
