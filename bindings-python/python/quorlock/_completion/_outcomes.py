"""Determines the outcome of a scheduled job that ended with an exception."""

import inspect
import itertools
import signal
import traceback
from types import FrameType
from typing import Literal

__all__: list[str] = []

# The handler of this signal enforces a time limit. Every replica would reach that limit in turn.
_TIME_LIMIT = getattr(signal, "SIGALRM", None)


def outcome_of(error: BaseException) -> Literal["succeeded", "failed", "interrupted"]:
    """Returns the outcome to record for a job that raised `error`."""
    if isinstance(error, SystemExit):
        status = error.code
    elif _is_command_exit(error):
        status = getattr(error, "exit_code", 1)
    else:
        return "failed" if isinstance(error, Exception) else "interrupted"
    if not _is_own_exit(error):
        return "interrupted"
    return "succeeded" if status is None or (isinstance(status, int) and status == 0) else "failed"


def _is_command_exit(error: BaseException) -> bool:
    """Returns whether `error` is the `Exit` of Click or Typer, which later becomes a `SystemExit`."""
    return any(
        kind.__name__ == "Exit" and kind.__module__.partition(".")[0] in ("click", "typer")
        for kind in type(error).__mro__
    )


def _is_own_exit(error: BaseException) -> bool:
    """Returns whether the job itself requested the exit `error`, and was not stopped from outside."""
    # An exit from a process pool has lost its frames, and the child may have received a signal.
    if error.__traceback__ is None or type(error.__cause__).__name__.endswith("RemoteTraceback"):
        return False
    for frame, _ in traceback.walk_tb(error.__traceback__):
        # These libraries throw the exit of any greenlet or signal handler into the main greenlet.
        if str(frame.f_globals.get("__name__")).partition(".")[0] in ("gevent", "eventlet"):
            return False
    # The job may have caught the interruption, and exited after its cleanup.
    seen: set[int] = set()
    link: BaseException | None = error
    while link is not None and id(link) not in seen:
        frames = (frame for frame, _ in traceback.walk_tb(link.__traceback__))
        if isinstance(link, KeyboardInterrupt) or any(map(_is_signal_handler, frames)):
            return False
        seen.add(id(link))
        link = link.__cause__ or link.__context__
    return True


def _is_signal_handler(frame: FrameType) -> bool:
    """Returns whether `frame` is a call of a signal handler, other than a time limit."""
    # Python passes a signal number and a frame. This also identifies a handler that replaced itself.
    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest is not None and type(values.get(rest)) is tuple:
        arguments += values[rest]
    for number, interrupted in itertools.pairwise(arguments):
        if type(interrupted) is FrameType and isinstance(number, int):
            return number != _TIME_LIMIT
    # A handler may have deleted its unused arguments.
    handlers = (signal.getsignal(each) for each in signal.valid_signals() if each != _TIME_LIMIT)
    return any(getattr(handler, "__code__", None) is frame.f_code for handler in handlers)
