"""Inspects the tasks that follow or replace a Celery task."""

# pyright: basic
# Celery's type information is incomplete.

import itertools
import sys
import traceback
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

# Celery adds this task after a group that replaces a task. It only passes the group's results on.
_ACCUMULATE = "celery.accumulate"


def passes_result(request: Any) -> bool:
    """Returns whether a link, the chain's next task or a chord's body receives the task's result."""
    if request.is_eager and _chain_takes_result(_next_eager_steps()):
        return True
    return _is_received(_options_of(request))


def later_task_ids(request: Any) -> set[str]:
    """Returns the IDs of all tasks that wait for `request` in chains and chords."""
    found: set[str] = set()
    pending: list[Any] = [{"options": _options_of(request)}]
    while pending:
        signature = pending.pop()
        options = signature.get("options") or {}
        if signature.get("subtask_type") == "chord":
            pending += _as_list(signature["kwargs"].get("body"))
        elif signature.get("subtask_type") is None and options.get("task_id"):
            found.add(options["task_id"])
        pending += [
            *_members(signature),
            *_as_list(options.get("chain")),
            *_as_list(options.get("chord")),
        ]
    return found


def tasks_in(signature: Any) -> Iterator[Any]:
    """Yields the signature of each single task in `signature`, including its links."""
    inner = [*_members(signature), *_as_list((signature.get("options") or {}).get("link"))]
    if signature.get("subtask_type") == "chord":
        inner += _as_list(signature["kwargs"].get("body"))
    elif signature.get("subtask_type") is None:
        yield signature
    for each in inner:
        yield from tasks_in(each)


def _options_of(request: Any) -> dict[str, Any]:
    """Returns the steps after `request`, in the form of a signature's options."""
    return {"link": request.callbacks, "chain": request.chain, "chord": request.chord}


def _is_received(options: Any) -> bool:
    """Returns whether a step receives the result of a task with these options."""
    steps = [*_as_list(options.get("link")), *_as_list(options.get("chord"))]
    # Celery stores the rest of a chain in reverse order.
    return any(map(_takes_result, steps)) or _chain_takes_result(_as_list(options.get("chain"))[::-1])


def _chain_takes_result(steps: Iterable[Any], options: Any = None) -> bool:
    for step in steps:
        if _takes_result(step):
            return True
        if step.get("task") != _ACCUMULATE:
            return False
    return bool(options) and _is_received(options)


def _takes_result(signature: Any) -> bool:
    kind, options = signature.get("subtask_type"), signature.get("options") or {}
    # Celery ignores `immutable` on a group.
    if signature.get("immutable") and kind != "group":
        return False
    if kind == "chain":
        return _chain_takes_result(_members(signature), options)
    if kind in ("group", "chord"):
        return any(map(_takes_result, _members(signature)))
    return signature.get("task") != _ACCUMULATE or _is_received(options)


def _members(signature: Any) -> list[Any]:
    """Returns the tasks of a chain, of a group or of a chord's header."""
    name = {"chain": "tasks", "group": "tasks", "chord": "header"}.get(signature.get("subtask_type"))
    return [] if name is None else _as_list(signature["kwargs"].get(name))


def _as_list(signatures: Any) -> list[Any]:
    return [signatures] if isinstance(signatures, Mapping) else list(signatures or ())


def _next_eager_steps() -> Iterator[Any]:
    """Yields the steps after the current eager task. Only the stack shows an eager chain or chord."""
    # The frames between this task's tracer and that of an enclosing task have started this task.
    has_started, inner = False, None
    for frame, _ in traceback.walk_stack(sys._getframe()):
        function = frame.f_globals.get("__name__"), frame.f_code.co_name
        if function[1] == "trace_task":
            if has_started:
                return
            has_started = True
        elif function == ("celery.app.task", "on_replace"):
            # The result is also that of the enclosing task.
            has_started = False
        elif has_started and function == ("celery.canvas", "apply"):
            names = frame.f_locals
            canvas = names["self"]
            if canvas.subtask_type == "chord" and inner is names.get("tasks"):
                yield names["body"]
            elif canvas.subtask_type == "chain":
                pairs = itertools.pairwise(canvas.tasks)
                yield from (step for task, step in pairs if task is names.get("task"))
            inner = canvas
