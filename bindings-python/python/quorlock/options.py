"""The options of a client, the same for threads and for event loops."""

from __future__ import annotations

import difflib
import inspect
import re
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypedDict

from quorlock._quorlock import OLDER_NAMES
from quorlock.errors import invalid
from quorlock.ticket import Ticket

if TYPE_CHECKING:
    from collections.abc import Mapping
    from os import PathLike

    from quorlock.errors import InvalidArgumentError

__all__ = ["ClientOptions", "Span"]

Span: TypeAlias = float | timedelta
"""A duration: seconds as ``int`` or ``float``, or a ``timedelta``."""

WhenHeld: TypeAlias = Literal["wait", "skip", "fail"]
"""What a call under `Client.locked` does where somebody else has its lock."""


class LockOptions(TypedDict, total=False):
    """What one call may set apart, as the engine takes it. ``None`` is the client's own option."""

    wait: Span | None
    timeout: Span | None
    ttl: Span | None
    renew: bool | None
    hold_max: Span | None
    permits: int | None
    relock: bool
    redelivery: Span | None


class ClientOptions(TypedDict, total=False):
    """What `Client` and `AsyncClient` take by keyword. ``None`` is the default."""

    ttl: Span | None
    """How long a lease lives without renewal: 10 ms to 24 h, 10 s by default."""
    wait: Span | None
    """How long ``acquire`` waits: 30 s by default."""
    renew: bool | None
    """Whether leases are renewed in the background: yes by default."""
    hold_max: Span | None
    """How long a lease may be held in all, renewals included: 1 h by default."""
    renewals_max: int | None
    """How often a lease may be renewed: 100,000 times by default."""
    node_timeout: Span | None
    """Strict limit for the response of one node. By default a call waits for a node that the majority
    needs for half of the ttl, and for 5 s at most."""
    connect_timeout: Span | None
    """How long making a connection may take, each phase: 1 s by default."""
    key_prefix: str | None
    """What every key begins with: nothing by default. At most 256 bytes, no braces."""
    fencing: Literal["auto", "required", "off"] | None
    """Whether leases carry a fencing token: ``auto`` by default, where the nodes can count."""
    ticket_retention: Span | None
    """How long the nodes remember that a ticket's work is done: 1 h by default. At least as long as
    a queue may deliver a job again."""
    waiters_max: int | None
    """The most callers of this client that may wait at once: 10,000 by default and at most."""
    local_handover: bool | None
    """Whether a released mutex goes straight to the next caller of this client, without a word to the
    servers: yes by default, for 10 ms at a time, and sixteen times at most while other clients wait."""
    label: str | None
    """Free text that ``inspect`` shows beside host, process and language of a holder."""
    tls_ca_pem: str | None
    """Certificates to trust for ``rediss://``, in PEM, beside the built-in roots."""
    tls_cert_pem: str | None
    """The certificate this client shows to servers that ask for one, as Redis and Valkey do by default,
    in PEM, with those between it and its authority behind it. Needs ``tls_key_pem``."""
    tls_key_pem: str | None
    """The private key of ``tls_cert_pem``, in PEM, not encrypted. Never shown or logged."""
    tls_ca_file: str | PathLike[str] | None
    """``tls_ca_pem`` in a file. This and the files that follow are read again for each connection, so
    that what is renewed is taken while the program runs."""
    tls_cert_file: str | PathLike[str] | None
    """``tls_cert_pem`` in a file."""
    tls_key_file: str | PathLike[str] | None
    """``tls_key_pem`` in a file."""
    user_file: str | PathLike[str] | None
    """A file with the user to log in as, in place of one in the URLs."""
    password_file: str | PathLike[str] | None
    """A file with the password, in place of one in the URLs. A line break at its end is no part of
    it."""
    tls_verify: bool | None
    """False switches the checks of certificates off; whoever can reach the network can then read
    and change everything."""
    restart_guard: Literal["auto", "on", "off"] | None
    """Whether a node that came back without its data is kept from voting until it is safe:
    ``auto`` by default, with three nodes or more."""
    assume_fresh: bool | None
    """Whether a cluster of which every node answers and none has ever been used may be used at
    once: yes by default; false waits for the longest ttl."""
    timeout: Span | None
    """The older name of ``wait``."""
    cohort: bool | None
    """The older name of ``local_handover``."""
    owner: str | None
    """The older name of ``label``."""


# What a client takes beside its options.
_BESIDE = ("on_event", "credentials")

# What other languages call an option, without its unit.
_ALSO = {"silencemax": "hostsilencemax", "prefix": "keyprefix"}

# The units in which other languages take a duration.
_UNIT = re.compile(r"(?:_ms|Ms|_seconds|Seconds)(?=[_A-Z]|$)")


def check_names(options: Mapping[str, object], *, has_loop: bool) -> None:
    """Refuses options that there are not, and names those that were meant.

    Raises:
        InvalidArgumentError: ``field`` is the option as it was typed.
    """
    known = [*ClientOptions.__annotations__, *_BESIDE, *(["host_silence_max"] if has_loop else [])]
    known = [name for name in known if name not in OLDER_NAMES]
    names = {_bare(name): name for name in known} | {
        _bare(old): new for old, new in OLDER_NAMES.items()
    }
    for typed in options:
        if typed in ClientOptions.__annotations__:
            continue
        bare = _bare(typed)
        near = difflib.get_close_matches(_ALSO.get(bare, bare), names, n=1, cutoff=0.85)
        if near:
            raise invalid(typed, f"is not an option here; write {names[near[0]]}")
        raise invalid(typed, f"is not an option of a client, which are {', '.join(known)}")


def _bare(name: str) -> str:
    """A name without its unit, and however its words are parted."""
    return _UNIT.sub("", name).replace("_", "").lower()


def limit_of(permits: Any, limit: Any) -> Any:
    """How many permits a semaphore has, by the older or the present name."""
    if permits is not None and limit is not None:
        raise named_twice("permits", "limit")
    return permits if limit is None else limit


def named_twice(older: str, name: str) -> InvalidArgumentError:
    """The error for an argument that is given by both of its names."""
    return invalid(older, f"is the older name of {name}: give only one of them")


def ticket_of(ticket: Any) -> Any:
    """The engine's ticket, of a ticket and nothing else."""
    if not isinstance(ticket, Ticket):
        raise invalid("ticket", f"must be a Ticket, is a {type(ticket).__name__}")
    return ticket._native


def callback_of(name: str, callback: Any) -> Any:
    """The callback given as ``name``, if it can be called."""
    if callback is not None and not callable(callback):
        raise invalid(name, f"must be callable, is a {type(callback).__name__}")
    if inspect.iscoroutinefunction(callback):
        raise invalid(name, "must be a plain function: nobody would await it")
    return callback


def flag_of(name: str, flag: Any) -> bool:
    """Returns the argument ``name`` after checking that it is a ``bool``."""
    if not isinstance(flag, bool):
        raise invalid(name, f"must be True or False, is a {type(flag).__name__}")
    return flag
