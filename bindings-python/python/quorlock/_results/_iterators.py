"""Decides whether reading an iterator runs code that the locked function has deferred."""

import gc
import itertools
from collections.abc import Generator
from typing import Any

__all__: list[str] = []

LAZY: tuple[Any, ...] = (Generator, map, filter, itertools.starmap, type(iter(int, 0)))
"""Iterators that run a function when they are read."""

WRAPPERS: tuple[Any, ...] = (
    enumerate,
    zip,
    type(itertools.tee(())[0]),
    itertools.accumulate,
    itertools.batched,
    itertools.chain,
    itertools.compress,
    itertools.cycle,
    itertools.dropwhile,
    itertools.filterfalse,
    itertools.groupby,
    itertools.islice,
    itertools.pairwise,
    itertools.takewhile,
    itertools.zip_longest,
)
"""Iterators that read other iterators."""

# The objects through which a wrapper refers to its inputs.
_LINKS: tuple[Any, ...] = (tuple, list, type(iter(())), type(iter([])))
_OBJECTS_MAX = 1000


def reads_lazy_source(wrapper: object) -> bool:
    """Returns True if `wrapper` reads from a lazy iterator. A `zip` of two lists does not.

    These types do not expose their inputs, so the garbage collector is asked what they refer to.
    """
    found: list[object] = [wrapper]
    for one in itertools.islice(found, _OBJECTS_MAX):
        kind = type(one)
        if issubclass(kind, LAZY):
            return True
        if kind in _LINKS or issubclass(kind, WRAPPERS) or kind.__module__ == "itertools":
            found += gc.get_referents(one)[:_OBJECTS_MAX]
    return False
