"""Tickets, which pass a held lock to another process inside a job."""

from typing import Any, final

from quorlock._quorlock import NativeTicket

__all__ = ["Ticket"]

# The engine's limit for an encoded ticket. The engine needs only one more character to reject a string.
TICKET_LENGTH_MAX = 256 * 1024


@final
class Ticket:
    """The right to take over a held lock. `publish` creates it, and `Client.handle` or `adopt` uses it.

    Store the result of `encode` in the job. Any process that has this string or a pickled ticket can
    take over the lock, so treat both like a password. `str` and `repr` show only the resource and
    the ID.

    Examples:
        >>> from quorlock import Client
        >>> with Client(["memory://ticket-doc"]) as client:
        ...     text = client.mutex("invoice:42").acquire().detach().encode()
        ...     with client.adopt(text) as guard:
        ...         guard.is_adopted
        True
    """

    __slots__ = ("_native",)

    def __init__(self, _native: NativeTicket) -> None:
        self._native = _native

    @staticmethod
    def decode(text: str) -> Ticket:
        """Parses a string from `encode`. Does no I/O.

        Raises:
            InvalidArgumentError: `text` is not a complete ticket, or is longer than 256 KiB. `field`
                is `ticket`.
        """
        if is_oversized(text):
            text = text[: TICKET_LENGTH_MAX + 1]
        return Ticket(NativeTicket.decode(text))

    def encode(self) -> str:
        """Returns the ticket as printable ASCII without spaces or quotes."""
        return self._native.encode()

    @property
    def id(self) -> str:
        """The ticket's ID. It is safe to log, and is the same for every delivery of the ticket."""
        return self._native.id

    @property
    def resource(self) -> str:
        """The name of the lock that this ticket transfers."""
        return self._native.resource

    @property
    def ttl(self) -> float:
        """How long the ticket can wait to be adopted, in seconds, counted from its creation."""
        return self._native.ttl

    @property
    def is_once(self) -> bool:
        """Whether the ticket is for a run-once job, whose name is recorded when the job completes."""
        return self._native.is_once

    @property
    def fencing_token(self) -> int | None:
        """The fencing token that the lock had when this ticket was created.

        The process that takes over the lock with this ticket gets a new, larger token.
        """
        return self._native.fencing_token

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Ticket):
            return NotImplemented
        return self.encode() == other.encode()

    def __hash__(self) -> int:
        return hash(self.id)

    def __repr__(self) -> str:
        return f"<Ticket for {self.resource!r}, id {self.id}>"

    def __reduce__(self) -> tuple[Any, ...]:
        return (Ticket.decode, (self.encode(),))


def is_oversized(text: object) -> bool:
    """Returns whether `text` is a string that is too long to be a ticket."""
    return isinstance(text, str) and len(text) > TICKET_LENGTH_MAX
