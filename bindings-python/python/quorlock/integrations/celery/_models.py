"""Lets the key or rate of a Celery task with `pydantic=True` read the models that the task receives."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
import copy
from collections.abc import Callable, Mapping, Sequence
from types import CellType, FunctionType, MethodType
from typing import Any, TypeVar

from celery.exceptions import SoftTimeLimitExceeded

from quorlock._arguments._keys import wrapped_by
from quorlock._arguments._signature import signature_of

T = TypeVar("T")


def with_models(
    lock_for: Callable[[Sequence[Any], Mapping[str, Any]], T], run: Callable[..., Any]
) -> Callable[[Sequence[Any], Mapping[str, Any]], T]:
    """Returns a `lock_for` that tries the validated arguments of `run` if the given arguments fail.

    The given arguments come first, because validation can change a value. A key that reads the
    message's dict must produce the same lock name in every version of Quorlock.
    """
    validate = validator_of(run)
    if validate is None:
        return lock_for

    def lock_for_models(args: Sequence[Any], kwargs: Mapping[str, Any]) -> T:
        try:
            return lock_for(args, kwargs)
        except SoftTimeLimitExceeded:
            raise
        except Exception as error:
            given = (*args, *kwargs.values())
            # If both attempts fail, report the error for the form of the arguments that the key reads.
            reads_model = isinstance(error, AttributeError) and any(error.obj is each for each in given)
            with contextlib.nullcontext() if reads_model else contextlib.suppress(Exception):
                models, named = validate(*args, **kwargs)
                if list(map(type, given)) != list(map(type, (*models, *named.values()))):
                    return lock_for(models, named)
            raise

    return lock_for_models


def validator_of(run: Callable[..., Any]) -> Callable[..., tuple[Any, dict[str, Any]]] | None:
    """Returns a function that converts arguments as Celery does for `run`, or `None` if it does not."""
    owner: tuple[object, ...] = ()
    for link in wrapped_by(run):
        function = link
        if isinstance(link, MethodType):
            owner, function = (link.__self__,), link.__func__
        if _is_pydantic_wrapper(function):
            break
    else:
        return None

    def validate(*args: Any, **kwargs: Any) -> tuple[Any, dict[str, Any]]:
        copies = {name: _copied(value) for name, value in kwargs.items()}
        models, named = _without_task(function)(*owner, *map(_copied, args), **copies)
        # Celery passes keyword arguments by position, but a key function may need their names.
        named = {**signature_of(function).bind(*models, **named).arguments, **named}
        return models[len(owner) :][: len(args)], {name: named[name] for name in kwargs}

    return validate


def _is_pydantic_wrapper(function: Any) -> bool:
    if type(function) is not FunctionType or function.__globals__.get("__name__") != "celery.app.base":
        return False
    return "task_fun" in function.__code__.co_freevars


def _without_task(wrapper: Any) -> Callable[..., Any]:
    """Returns a copy of Celery's wrapper that returns the validated arguments, and calls no task.

    Only the wrapper's closure has `pydantic_strict` and `pydantic_context`. The annotations that it
    converts also differ between versions of Celery.
    """
    cells = dict(zip(wrapper.__code__.co_freevars, wrapper.__closure__, strict=True))
    cells["task_fun"] = CellType(lambda *args, **kwargs: (args, kwargs))
    return FunctionType(wrapper.__code__, wrapper.__globals__, closure=tuple(cells.values()))


def _copied(value: Any) -> Any:
    """Returns a copy of a validator's input. The validator may change it, and runs again later."""
    if isinstance(value, (dict, frozendict, list)) or hasattr(type(value), "model_validate"):
        with contextlib.suppress(TypeError, copy.Error):
            return copy.deepcopy(value)
    return value
