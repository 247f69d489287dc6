"""Explains the demo to a first-time reader: the setup, the failures and the comparison."""

from __future__ import annotations

import textwrap
from typing import TYPE_CHECKING

from cluster import TTL_MS
from limits import LIMIT
from settlements import PERIOD_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from journal import Incident
    from orders import Order
    from run import Run

WIDTH = 96

WITHOUT_LOCKS = textwrap.fill(
    "The second run has the same orders and failures, but no locks. Workers still check the ledger "
    "before they charge, but nothing else prevents duplicates: no unique job IDs, no idempotency keys "
    "and no unique constraint on charges. Both publishers queue an order again until it is paid. "
    "Nothing limits a customer's payments or coordinates the settlers. The orders also arrive twice "
    "as fast. This run shows an unprotected system. Its number of double charges varies with the "
    "load on your machine, and is not a typical rate.",
    WIDTH,
)


def introduction(orders: list[Order], starts_nodes: bool) -> str:
    """Describes the processes, the failures and the expected result."""
    payments = len({order.id for order in orders})
    repeats = " (some requests are duplicates)" if len(orders) > payments else ""
    nodes = "five local lock nodes (Valkey or Redis servers)" if starts_nodes else "your lock nodes"
    node_faults = "It also kills one lock node and pauses another. " if starts_nodes else ""
    setup = (
        f"A simulated shop receives {len(orders):,} requests for {payments:,} payments{repeats}. "
        "Two publishers send the unpaid orders to two job queues, four times per second. Five workers "
        "in NestJS, Python and C charge the orders, and record each charge in a ledger. Three more "
        "processes, the settlers, share a scheduled settlement job "
        f"that is due every {PERIOD_SECONDS} s."
    )
    locks = (
        f"Quorlock stores its locks on {nodes}, and needs only a majority of them. "
        "A publisher locks each payment, and adds a ticket to "
        "the job. A ticket is a string that lets one worker adopt (take over) the lock. If the holder "
        f"stops running, its lock expires within {TTL_MS / 1000:.0f} s (the TTL)."
    )
    failures = (
        "The demo kills a worker, a publisher and a settler, stalls two workers, and delivers a job "
        f"twice. {node_faults}With Quorlock, expect one charge per payment, at most {LIMIT} concurrent "
        "payments per customer, and no repeated settlement. A second run, without locks, shows the "
        "difference."
    )
    return "\n\n".join(textwrap.fill(paragraph, WIDTH) for paragraph in (setup, locks, failures))


def failures(run: Run) -> str:
    """Lists each injected failure, followed by its main effects."""
    lines = ["Injected failures, and what happened next"]
    for fault in run.journal.incidents:
        if fault.is_fault:
            lines.append(f"{fault.at:7.1f} s  {fault}")
            lines += [f"{at:7.1f} s      {what}" for at, what in _effects(run, fault)]
    return "\n".join(lines)


def _effects(run: Run, fault: Incident) -> Iterator[tuple[float, str]]:
    """Yields the first effect of each kind, because a slow machine can redeliver a job many times."""
    effects: dict[str, tuple[float, str]] = {}
    for incident in run.journal.incidents:
        if incident.subject == fault.subject and incident.kind:
            what = incident.what.removeprefix(f"payment {fault.subject}: ")
            # The events of different processes can arrive out of order.
            effects.setdefault(incident.kind, (max(incident.at, fault.at), what))
    if "published" in effects:
        # A worker can report a job before its publisher does.
        yield min(at for at, _ in effects.values()), effects.pop("published")[1]
    yield from effects.values()
    for first, second in run.settlements.takeovers:
        if (first.replica, first.interrupted) == (fault.subject, "killed"):
            yield (
                second.from_ms / 1000 - run.journal.begun,
                f"{second.replica} took over the settlement",
            )
