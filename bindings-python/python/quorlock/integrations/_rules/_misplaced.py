"""Warns of a job whose publisher put the ticket in a field that the adapter does not read."""

from collections.abc import Iterable, Mapping
from typing import Any, cast

from quorlock._runtime._events import logger
from quorlock.errors import InvalidArgumentError, excerpt
from quorlock.ticket import Ticket

# Bounds the cost for a job with large arguments.
_VALUES_MAX = 64
_DICTS = (dict, frozendict)

_warned: set[str] = set()


def warn_of_misplaced_ticket(
    job: object,
    place: str,
    metadata: Mapping[str, Any] | None,
    args: Iterable[Any],
    kwargs: Mapping[str, Any],
) -> None:
    """Logs one warning for each `job`, a name or a function. Call it if `place` has no ticket.

    Any field of `metadata` counts. An argument counts only under a name that contains "quorlock",
    because a job may receive a ticket in order to adopt or forward it.
    """
    found = [name for name, value in _items(metadata) if _is_ticket(value)]
    for mapping in (kwargs, *list(kwargs.values())[:_VALUES_MAX], *list(args)[:_VALUES_MAX]):
        found += [name for name, value in _items(mapping) if _is_ours(name) and _is_ticket(value)]
    name = str(getattr(job, "__qualname__", job))
    if found and name not in _warned:
        _warned.add(name)
        text = (
            "job %s has a ticket in the field %s, which the worker does not read. Unless your code "
            "adopts that ticket, its lock is not released and the job is not recorded as done. "
            "Put the ticket in %s"
        )
        logger.warning(text, name, excerpt(repr(found[0])), place)


def _items(value: object) -> list[tuple[object, object]]:
    # Another mapping could run the user's code, or load data.
    is_small = type(value) in _DICTS and len(cast("dict[object, object]", value)) <= _VALUES_MAX
    return list(cast("dict[object, object]", value).items()) if is_small else []


def _is_ours(name: object) -> bool:
    return type(name) is str and "quorlock" in name.lower()


def _is_ticket(value: object) -> bool:
    """Returns `True` for a ticket, also in BullMQ's form `{"ticket": ...}`."""
    if type(value) in _DICTS:
        value = cast("dict[object, object]", value).get("ticket")
    if type(value) is str and value.startswith("qlt"):
        try:
            Ticket.decode(value)
        except InvalidArgumentError as error:
            return error.ticket_state == "newer"
        return True
    return type(value) is Ticket
