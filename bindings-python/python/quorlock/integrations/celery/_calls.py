"""Intercepts every call of a Celery task's body, and identifies the caller."""

# pyright: basic
# Celery's type information is incomplete.

import contextlib
import functools
import inspect
import sys
import traceback
from collections.abc import Callable, Generator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from celery import Celery
from celery.backends.base import Backend

from quorlock.errors import invalid
from quorlock.guard import Guard
from quorlock.integrations._rules._internals import require_locals

# Refers to the wrapper itself, because `functools.wraps` copies attributes to other functions.
_WRAPPER = "quorlock_wrapper"


@dataclass(frozen=True)
class Call:
    """A call of a task's body that is in progress."""

    request_id: str | None
    guard: Guard | None
    message: Any
    """The `Message` whose lock `retry()` passes on to the next attempt, or `None`."""
    arguments: tuple[tuple[Any, ...], dict[str, Any]] | None
    """The arguments of `run`, or `None` if `__call__` has not reached `run` yet."""

    def continues_with(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Returns True if `run(*args, **kwargs)` is an inner layer of this call, not a new call."""
        if self.guard is not None and self.guard._is_released():
            return False
        return self.arguments is None or _identities(*self.arguments) == _identities(args, kwargs)


def _identities(args: tuple[Any, ...], kwargs: dict[str, Any]) -> object:
    # Comparing by value would run the user's `__eq__`, which need not return a bool.
    return [id(value) for value in args], {name: id(value) for name, value in kwargs.items()}


_calls: ContextVar[Mapping[Any, Call] | None] = ContextVar("quorlock_celery_calls", default=None)


def current_call(task: Any) -> Call | None:
    """Returns the innermost call of `task` in this thread or greenlet."""
    return (_calls.get() or {}).get(task)


@contextlib.contextmanager
def calling(task: Any, call: Call) -> Generator[None]:
    """Makes `call` the current call of `task`."""
    token = _calls.set({**(_calls.get() or {}), task: call})
    try:
        yield
    finally:
        _calls.reset(token)


def inherit_app_task_class(cls: type) -> None:
    """Adds the application's task class to a class that `@app.task(base=...)` created.

    Celery uses `base` instead of the application's class, which would drop Flask's application
    context and Django's `delay_on_commit`.

    Raises:
        InvalidArgumentError: Python cannot combine the two classes.
    """
    app = vars(cls).get("app")
    if not isinstance(app, Celery):
        return
    app_class: Any = app.Task
    if issubclass(cls, app_class):
        return
    try:
        cls.__bases__ = (*cls.__bases__, app_class)
    except TypeError as error:
        names = ", ".join(base.__name__ for base in app_class.__mro__[:-1])
        raise invalid(
            "base", f"cannot be combined with the application's task class ({names}): {error}"
        ) from error


def class_run(task: Any) -> Callable[..., Any]:
    """Returns a function that calls the `run` of the task's class.

    The lookup happens on each call, because `task_annotations` and mocks replace `run` later.
    """

    def bound() -> Any:
        run = inspect.getattr_static(type(task), "run")
        return run.__get__(task, type(task)) if hasattr(type(run), "__get__") else run

    @functools.wraps(bound())
    def run(*args: Any, **kwargs: Any) -> Any:
        return bound()(*args, **kwargs)

    return run


def intercepted(run: Callable[..., Any], invoke: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a replacement for `run` that calls `invoke(run, args, kwargs)`."""
    is_intercepted = getattr(run, _WRAPPER, None) is run
    if is_intercepted:
        return run

    @functools.wraps(run)
    def locked_run(*args: Any, **kwargs: Any) -> Any:
        return invoke(run, args, kwargs)

    setattr(locked_run, _WRAPPER, locked_run)
    return locked_run


def without_wrappers(run: Any) -> Any:
    """Returns `run` without this module's wrappers, which would hide its parameters."""
    return inspect.unwrap(run, stop=lambda link: getattr(link, "__globals__", None) is not globals())


def batch_request(task: Any) -> Any:
    """Returns the request of the `map`, `starmap` or chunk that calls `task`, or `None`."""
    batch = task.app.current_worker_task
    if batch is None or batch.name not in ("celery.map", "celery.starmap"):
        return None
    signature = (batch.request.kwargs or {}).get("task") or {}
    return batch.request if signature.get("task") == task.name else None


def check_celery() -> None:
    """Raises if `is_error_callback` does not work with the installed Celery."""
    require_locals("celery", Backend, "_call_task_errbacks", "errback")


def is_error_callback(task: Any) -> bool:
    """Returns True if Celery calls `task` for `link_error`.

    Celery calls error callbacks inline and sets no state for them, so only the stack shows this.
    The arguments do not, because an immutable signature gets none from Celery.
    """
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_code.co_name == "_call_task_errbacks":
            return bool(frame.f_locals.get("errback", {}).get("task") == task.name)
    return False
