"""The final report, based on the charges in the ledger and on the audits."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from journal import Journal, percentile
from limits import LIMIT, LimitAudit
from orders import Order
from settlements import PERIOD_SECONDS, SettlementAudit

LANGUAGES = [("nestjs", "NestJS"), ("python", "Python"), ("c", "C")]


@dataclass
class Outcome:
    """The number of charges per order, according to the ledger."""

    orders: list[Order]
    charges: dict[str, int]

    @property
    def unique(self) -> set[str]:
        """The IDs of the requested payments."""
        return {order.id for order in self.orders}

    def charged(self, times: int) -> int:
        """Counts the payments that were charged `times` times. A value of 3 means three or more."""
        counts = Counter(min(3, self.charges.get(order, 0)) for order in self.unique)
        return counts[times]

    @property
    def unknown(self) -> int:
        """The number of charged orders that were never requested."""
        return sum(order not in self.unique for order in self.charges)

    @property
    def is_exactly_once(self) -> bool:
        """Whether every requested payment was charged once, and no other order was charged."""
        return self.charged(1) == len(self.unique) and not self.unknown

    @property
    def too_many(self) -> int:
        """Charges beyond the first of each payment."""
        return sum(times - 1 for times in self.charges.values() if times > 1)

    @property
    def overcharged_cents(self) -> int:
        """The total amount of the duplicate charges, in cents."""
        amounts = {order.id: order.amount_cents for order in self.orders}
        return sum((times - 1) * amounts.get(order, 0) for order, times in self.charges.items())


def with_locks(
    outcome: Outcome, limits: LimitAudit, settlements: SettlementAudit, journal: Journal, retried: int
) -> str:
    """Formats report.txt, which has the details of the run with locks."""
    requests = len(outcome.orders)
    lines = [
        "With Quorlock",
        f"  requests                    {requests:6,}  ({retried:,} retried after an error)",
        f"  unique payments             {len(outcome.unique):6,}",
        f"  charged once                {outcome.charged(1):6,}",
        f"  charged twice or more       {outcome.charged(2) + outcome.charged(3):6,}",
        f"  never charged               {outcome.charged(0):6,}",
        f"  duplicate jobs avoided      {journal.total('duplicate'):6,}  (counted each time a publisher polls)",
        f"  locks adopted               {journal.total('adopted'):6,}  (from the publisher, by a worker)",
        f"  locks reacquired            {journal.total('reacquired'):6,}  (the ticket could not be adopted)",
        f"  skipped, already charged    {journal.total('already'):6,}",
        f"  left for redelivery         {journal.total('retry'):6,}  (another worker held the lock)",
        f"  stale writes rejected       {journal.total('stale'):6,}",
        f"  adoptions rejected          {journal.total('refused'):6,}",
    ]
    lines += [f"      {times:6,}  {why}" for why, times in journal.refusals.most_common()]
    lines.append(f"  locks lost                  {sum(journal.losses.values()):6,}")
    lines += [f"      {times:6,}  {how}" for how, times in journal.losses.most_common()]
    lines += ["", *_limits(limits)]
    lines.append(f"  requeued without a permit   {journal.total('limited'):6,}")
    lines += ["", *_settlements(settlements)]
    for first, second in settlements.takeovers:
        delay = f"{(second.from_ms - first.to_ms) / 1000:.1f} s"
        lines.append(
            f"      {second.replica} took over from {first.replica} ({first.interrupted}) after {delay}"
        )
    lines += ["", *_languages(journal), "", "Injected failures and their effects"]
    lines += [f"  {incident.at:6.1f} s  {incident}" for incident in journal.incidents]
    return "\n".join(lines)


def _limits(audit: LimitAudit) -> list[str]:
    reached = sum(peak >= LIMIT for peak in audit.peaks.values())
    return [
        f"Limit of {LIMIT} concurrent payments per customer",
        f"  most concurrent payments    {audit.peak:6,}  (for one customer, across all workers)",
        f"  payments over the limit     {audit.over_limit:6,}",
        f"  customers at the limit      {reached:6,}  (of {len(audit.peaks):,})",
    ]


def _settlements(audit: SettlementAudit) -> list[str]:
    firings = set(audit.firings) | {run.due for run in audit.completed}
    return [
        f"Settlement job, every {PERIOD_SECONDS} s on three replicas",
        f"  firings                     {len(firings):6,}  (a firing is one scheduled time of the job)",
        f"  completed runs              {len(audit.completed):6,}",
        f"  firings repeated            {audit.repeated:6,}",
        f"  firings missed              {audit.missed:6,}",
        f"  overlapping runs            {audit.overlapping:6,}",
        f"  runs interrupted            {sum(bool(run.interrupted) for run in audit.runs):6,}",
    ]


def _languages(journal: Journal) -> list[str]:
    head = f"  {'':<10}{'charged':>9}{'wait p50':>11}{'p90':>9}{'p99':>9}{'hold p50':>11}{'p90':>9}{'p99':>9}"
    lines = ["Lock wait and hold times by language (ms)", head]
    for prefix, name in [("publisher", "publisher"), *LANGUAGES]:
        waits = [
            ms
            for worker, all_ms in journal.waits_ms.items()
            if worker.split("-")[0] == prefix
            for ms in all_ms
        ]
        holds = [
            (hold.end - hold.begin) * 1000
            for hold in journal.holds
            if hold.worker.split("-")[0] == prefix and hold.end is not None
        ]
        figures = [percentile(values, share) for values in (waits, holds) for share in (0.5, 0.9, 0.99)]
        charged = journal.total("charged", prefix)
        columns = zip(figures, (11, 9, 9, 11, 9, 9), strict=True)
        lines.append(f"  {name:<10}{charged:>9,}" + "".join(f"{ms:>{width}.1f}" for ms, width in columns))
    return lines


def verdict(outcome: Outcome, limits: LimitAudit, settlements: SettlementAudit) -> tuple[str, int]:
    """Returns the final pass or fail lines, and the demo's exit code."""
    failures = [*limits.failures, *settlements.failures]
    if not outcome.is_exactly_once:
        wrong = len(outcome.unique) - outcome.charged(1) + outcome.unknown
        failures.insert(0, f"{wrong:,} payments were not charged exactly once.")
    if failures:
        return "".join(f"\nFAILED: {failure}" for failure in failures), 1
    lines = [
        "",
        f"No customer had more than {LIMIT} concurrent payments.",
        "The settlement job was completed once for each scheduled time.",
        f"All {len(outcome.unique):,} payments were charged exactly once.",
    ]
    return "\n".join(lines), 0
