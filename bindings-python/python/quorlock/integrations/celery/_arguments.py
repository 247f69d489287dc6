"""Compares the arguments of two messages of a Celery task, and explains misplaced arguments."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
from collections.abc import Generator, Mapping
from typing import Any

from quorlock._arguments._signature import signature_of
from quorlock.errors import invalid
from quorlock.integrations.celery._calls import without_wrappers
from quorlock.integrations.celery._models import validator_of


def repeats_request(task: Any, request: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Returns whether `args` and `kwargs` give the task's parameters the same values as `request`."""
    # An argument's `__eq__` or validator can raise, and a decorator can change the task's parameters.
    with contextlib.suppress(Exception):
        if (args, kwargs) == (tuple(request.args), request.kwargs):
            return True
        run = without_wrappers(task.run)
        return _received(run, args, kwargs) == _received(run, request.args, request.kwargs)
    return False


def _received(run: Any, args: Any, kwargs: Any) -> object:
    """Returns the value of each parameter of `run`, including defaults and Pydantic models."""
    if (validate := validator_of(run)) is not None:
        args, kwargs = validate(*args, **kwargs)
    bound = signature_of(run).bind(*args, **kwargs)
    bound.apply_defaults()
    return _with_lists(bound.arguments)


def _with_lists(value: object) -> object:
    """Replaces the tuples in `value` with lists, as JSON does."""
    if isinstance(value, (dict, frozendict)):
        return {name: _with_lists(item) for name, item in value.items()}
    return [_with_lists(item) for item in value] if isinstance(value, (tuple, list)) else value


@contextlib.contextmanager
def explain_misplaced(key: object, args: object, kwargs: object) -> Generator[None]:
    """Replaces a `TypeError` of `lock_and_apply` with an error that names the invalid argument."""
    try:
        yield
    except TypeError:
        # Check only after a failure, because eager mode and custom tasks accept other types.
        _reject_misplaced(key, args, kwargs)
        raise


def _reject_misplaced(key: object, args: object, kwargs: object) -> None:
    """Raises an error that names the first argument of `lock_and_apply` that has an invalid type."""
    if isinstance(key, (tuple, list)):
        field, expected = "key", "a run-once lock or the name of a mutex"
    elif args and not isinstance(args, (tuple, list)):
        field, expected = "args", "a tuple or a list"
    elif kwargs and not isinstance(kwargs, Mapping):
        field, expected = "kwargs", "a dict"
    else:
        return
    raise invalid(field, f"must be {expected}. Call lock_and_apply(lock, (first, second))")
