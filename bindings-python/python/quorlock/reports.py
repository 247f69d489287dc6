"""What calls tell: results of a release, who holds what, how the nodes are, counts and events.

All durations are seconds.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal, TypeAlias

from quorlock.errors import Fault, NodeOutcome, QuorumUnavailableError, fault_of, outcomes_of

__all__ = [
    "Event",
    "Health",
    "HealthWarning",
    "HeldSlot",
    "Inspection",
    "LossReason",
    "Mode",
    "NodeHealth",
    "NodeView",
    "Released",
    "SharerView",
    "Stats",
]

LossReason: TypeAlias = Literal[
    "majority", "expired", "hold_limit", "renewal_limit", "host_silent", "resigned", "closed"
]
"""Why a lock was lost: a majority of the nodes no longer has the key; the validity ran out before a
majority confirmed a renewal; the longest hold time or the largest number of renewals was reached;
the event loop did not answer for ``host_silence_max``; the leader resigned; or the client was
closed."""

Mode: TypeAlias = Literal["read", "write", "upgradeable"]
"""How a read/write lock is held: beside other readers; alone; or beside readers, by one at a time
who may become the writer."""


@dataclass(frozen=True)
class Released:
    """What became of a release."""

    result: Literal["released", "already_expired", "still_held", "unknown"]
    """``released``: it was given back, or the next caller of the same client has it.
    ``already_expired``: there was nothing to give back, or the client was closed before: a job that is
    done once, or came by a ticket, does not count as done then.
    ``still_held``: other guards of the lock are left, see `Guard.reenter`.
    ``unknown``: too few nodes answered; the engine goes on until they do or the ttl has passed."""
    outcomes: tuple[NodeOutcome, ...]
    """The nodes that leave it unknown."""

    @classmethod
    def _of(cls, parts: Any) -> Released:
        result, outcomes = parts
        return cls(result, outcomes_of(outcomes))


@dataclass(frozen=True)
class SharerView:
    """One holder of a read/write lock, as one node shows it."""

    mode: Mode
    """How it is held."""
    owner: str
    """The owner's label."""
    remaining: float
    """How long its place still lives."""


@dataclass(frozen=True)
class NodeView:
    """What one node shows of a resource."""

    node: str
    """The node's address."""
    owner: str | None
    """The owner's label; ``foreign`` where another library wrote the key, ``newer`` where a newer
    version of Quorlock did that this one cannot read, ``None`` without a key."""
    remaining: float | None
    """How long the key still lives."""
    fencing_counter: int | None
    """The resource's fencing counter there."""
    waiters: int | None
    """Waiters in the queue there; ``None`` where the user may not ask."""
    sharers: tuple[SharerView, ...]
    """Who holds the read/write lock of the name there: the strongest first, readers in the order in
    which their time ends."""
    sharers_waiting: int | None
    """Waiters for the read/write lock; ``None`` where the user may not ask."""
    guarded: float | None
    """How long its answers do not count, where it came back without its data: what it shows is no
    vote."""
    fault: Fault | None
    """Why the node did not answer, if it did not."""

    @property
    def not_voting(self) -> float | None:
        """The better name of ``guarded``."""
        return self.guarded

    @classmethod
    def _of(cls, parts: Any) -> NodeView:
        node, owner, remaining, counter, waiters, sharers, waiting, guarded, fault = parts
        held = tuple(SharerView(*sharer) for sharer in sharers)
        return cls(node, owner, remaining, counter, waiters, held, waiting, guarded, fault_of(fault))


@dataclass(frozen=True)
class HeldSlot:
    """A slot of a semaphore and who holds it."""

    slot: int
    """The slot's number."""
    holder: str
    """The owner, as it labelled itself."""


@dataclass(frozen=True)
class Inspection:
    """Who holds a resource, node by node."""

    resource: str
    """The resource."""
    holder: str | None
    """The owner whose key a majority shows: ``host/pid/language/text``, or ``foreign`` or ``newer``."""
    quorum: int
    """Votes that make a majority."""
    nodes: tuple[NodeView, ...]
    """Each node, in the order of the configuration."""
    slots: tuple[HeldSlot, ...]
    """The slots of a semaphore that a majority shows as taken; empty for any other lock."""
    state: Literal["free", "held", "unknown"] = "unknown"
    """``free`` or ``held`` if a quorum of nodes confirms it, otherwise ``unknown``. ``holder`` alone is
    ``None`` both for a free lock and during an outage. `Client.inspect` covers the mutex and the
    read/write lock of the name. For `Semaphore.inspect`, ``held`` means that a permit is held."""

    @classmethod
    def _of(cls, parts: Any) -> Inspection:
        resource, holder, quorum, nodes, slots, state = parts
        views = tuple(NodeView._of(node) for node in nodes)
        return cls(resource, holder, quorum, views, tuple(HeldSlot(*slot) for slot in slots), state)

    def _is_held(self) -> bool:
        """Returns True if the mutex is held.

        Raises:
            QuorumUnavailableError: Too few nodes responded to decide.
        """
        if self.state == "unknown":
            failed = sum(node.fault is not None for node in self.nodes)
            guarded = sum(node.fault is None and node.guarded is not None for node in self.nodes)
            message = (
                f"no quorum to determine whether the lock is held: {self.quorum} of {len(self.nodes)} "
                f"nodes must agree (failed: {failed}, held back by the restart guard: {guarded}). "
                "Call health() to see the state of each node"
            )
            raise QuorumUnavailableError(
                f'locked "{self.resource}": {message}',
                message=message,
                resource=self.resource,
                operation="locked",
            )
        return self.holder is not None


@dataclass(frozen=True)
class NodeHealth:
    """What one node says of itself, as far as its user may ask."""

    node: str
    """The node's address."""
    fault: Fault | None
    """Why it did not answer, if it did not."""
    round_trip: float
    """How long the answer took."""
    server: str | None
    """``redis``, ``valkey`` or ``memory``."""
    version: str | None
    """The server's version."""
    mode: str | None
    """``standalone``, ``cluster`` or ``sentinel``."""
    role: str | None
    """``master`` or ``slave``."""
    append_only: bool | None
    """Whether an append-only file is on."""
    eviction: str | None
    """The eviction policy."""
    replicas: int | None
    """Connected replicas."""
    guarded: float | None
    """How long its answers do not count, where it came back without its data, in seconds."""

    @property
    def not_voting(self) -> float | None:
        """The better name of ``guarded``."""
        return self.guarded


@dataclass(frozen=True)
class HealthWarning:
    """One thing worth a look."""

    name: str
    """``same_server``, ``not_primary``, ``mode``, ``evicts``, ``guarded``, ``unguarded``,
    ``run_unknown``, ``active_replicas``, ``few_rights``, ``no_channels``, ``no_persistence``,
    ``weak_vote``, ``few_replicas``, ``unreachable``, ``refuses_writes``, ``too_slow``,
    ``even_nodes``, ``no_spare``, ``unreadable_ca`` or ``sentinel_acl``."""
    message: str
    """What is wrong, and what to do."""

    def __str__(self) -> str:
        return self.message


@dataclass(frozen=True)
class Health:
    """What is known of the nodes, and what is wrong with them. True where locks can be had."""

    has_quorum: bool
    """True where a majority of the nodes can keep locks: locks can be had."""
    quorum: int
    """Votes that make a majority."""
    nodes: tuple[NodeHealth, ...]
    """Each node, in the order of the configuration."""
    warnings: tuple[HealthWarning, ...]
    """Everything worth a look, most serious first."""

    @classmethod
    def _of(cls, parts: Any) -> Health:
        has_quorum, quorum, nodes, warnings = parts
        healths = (NodeHealth(node, fault_of(fault), *rest) for node, fault, *rest in nodes)
        return cls(has_quorum, quorum, tuple(healths), tuple(HealthWarning(*one) for one in warnings))

    def __bool__(self) -> bool:
        return self.has_quorum


@dataclass(frozen=True)
class Stats:
    """What one client did since it was made, in this process. A snapshot; reading it is local."""

    acquired: int
    """Locks won."""
    contended: int
    """Tries that found somebody else holding the lock."""
    failed: int
    """Calls that ended with an error."""
    renewed: int
    """Renewals confirmed by a majority."""
    lost: int
    """Leases lost."""
    released: int
    """Locks given back."""
    detached: int
    """Locks handed over as tickets."""
    adopted: int
    """Locks taken over by tickets."""
    node_faults: int
    """Nodes that could not serve their part of a failed call."""
    rounds: int
    """Rounds it took to win, in all."""
    waited: float
    """Time from the call to the lock, over all locks won."""
    held: float
    """Time locks were held, over all given back."""
    renewal_margin_min: float | None
    """The least validity that was left when a renewal was confirmed; ``None`` before the first."""
    nodes_lost: int = 0
    """How often a node was lost."""
    nodes_slow: int = 0
    """How often a node became so slow that its votes did not count."""
    nodes_back: int = 0
    """How often a node that was lost or slow came back."""

    @classmethod
    def _of(cls, parts: Any) -> Stats:
        counts, times, nodes = parts
        return cls(*counts, *times, *nodes)


@dataclass(frozen=True)
class Event:
    """One thing that happened to a lock of a client."""

    kind: Literal[
        "acquired",
        "contended",
        "failed",
        "renewed",
        "lost",
        "released",
        "detached",
        "adopted",
        "guarded",
        "admitted",
        "unverified",
        "unshared",
        "left_behind",
        "warned",
        "node_lost",
        "node_slow",
        "node_back",
    ]
    """What."""
    resource: str
    """The resource, as it was named; empty where it is about a node."""
    detail: str
    """``failed``: the error's code. ``lost``: the reason. ``released``: ``released``,
    ``already_expired`` or ``unknown``. ``detached``: the ticket's id. ``guarded``, ``admitted``,
    ``left_behind``, ``unshared``, ``unverified`` (its certificate is not checked), ``node_lost`` (it
    cannot be reached or used), ``node_slow`` (its votes come too late), ``node_back``: the node.
    ``warned``: the name of a ``HealthWarning`` that weakens the locks on a node, told once when the
    client is first connected to it. Else empty."""
    span: float
    """``acquired``, ``adopted``, ``failed``: time since the call. ``renewed``: validity that was
    left. ``released``: how long the lock was held. ``guarded``: until the node votes.
    ``node_slow``: how long its answers take. ``node_back``: how long it was away or slow. Else zero."""
    attempts: int
    """Rounds tried; 0 where there are none."""
    cause: str = ""
    """``lost``: why nodes did not renew it, where that is the reason. ``warned``: what is wrong with
    which node, and what helps. ``node_lost``, ``node_slow``, ``node_back``: what happened to which
    node, how many can vote, and how many more may fail before no lock can be had. Else empty."""
