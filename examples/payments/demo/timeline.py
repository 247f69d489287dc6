"""Draws an SVG timeline of the locks and failures in a run."""

from __future__ import annotations

from collections.abc import Callable
from html import escape
from pathlib import Path

from cluster import PUBLISHERS, SETTLERS, WORKERS
from journal import Hold
from limits import LIMIT, Call
from run import Run
from settlements import PERIOD_SECONDS

WIDTH, LEFT, RIGHT = 1200, 130, 20
LANE, GAP = 34, 10
# The height of a row that has one bar at a time.
ROW = 16
COLOURS = {"publisher": "#8a8f98", "nestjs": "#d6336c", "python": "#2f6fb3", "c": "#2b8a5a"}
STYLE = """
text { font: 12px system-ui, sans-serif; fill: #24292f }
.title { font-size: 16px; font-weight: 600 } .small { font-size: 10px; fill: #57606a }
.heading { font-weight: 600 } .inside { font-size: 9px; fill: #fff }
.halo { paint-order: stroke; stroke: #fff; stroke-width: 3px }
.lane { fill: #f6f8fa } .grid { stroke: #d0d7de } .fault { stroke: #b35900; stroke-dasharray: 3 3 }
.faulttext { font-size: 10px; fill: #b35900 }
"""


class Timeline:
    """Draws the run with locks, and one customer's payments from the run without locks."""

    def __init__(self, locked: Run, unlocked: Run) -> None:
        self._locked, self._unlocked = locked, unlocked
        self._journal, self._stories = locked.journal, locked.stories
        journal = locked.journal
        self._faults = [incident for incident in journal.incidents if incident.is_fault]
        ends = [hold.end or hold.begin for hold in journal.holds]
        ends += [self._since_start(run.to_ms) for run in journal.settlements if run.to_ms]
        self._span = max([1.0, *ends, *(incident.at for incident in journal.incidents)]) * 1.02
        self._parts: list[str] = []

    def write(self, path: Path) -> None:
        """Writes the SVG file."""
        lanes = [*PUBLISHERS, *WORKERS]
        top = 60 + 14 * len(self._faults)
        settlers_top = top + (len(lanes) + 1) * (LANE + GAP)
        bottom = settlers_top + 22 + len(SETTLERS) * (ROW + 4)
        self._text(LEFT, 24, "Lock timeline: each bar is one lock held by one process", "title")
        self._grid(top, bottom)
        self._marks(40, bottom)
        self._nodes(top + len(lanes) * (LANE + GAP))
        for index, worker in enumerate(lanes):
            self._lane(worker, top + index * (LANE + GAP))
        self._settlements(settlers_top)
        stories_top = self._customer(bottom + 46) + 26
        self._text(LEFT, stories_top, "Payments that were affected by a failure", "heading")
        self._draw_stories(stories_top + 20)
        height = stories_top + 20 + len(self._stories) * 56
        svg = (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" '
            f'width="{WIDTH}" height="{height}"><style>{STYLE}</style>'
            f'<rect width="100%" height="100%" fill="#fff"/>{"".join(self._parts)}</svg>\n'
        )
        path.write_text(svg, encoding="utf-8")

    def _x(self, at: float) -> float:
        return LEFT + at / self._span * (WIDTH - LEFT - RIGHT)

    def _since_start(self, unix_ms: int) -> float:
        return unix_ms / 1000 - self._journal.begun

    def _box(self, x: float, y: float, width: float, colour: str, label: str, title: str) -> None:
        """Draws a bar in a row. The label is omitted if it does not fit."""
        self._parts.append(
            f'<rect x="{x:.1f}" y="{y + 1}" width="{max(1, width):.1f}" height="{ROW - 2}" fill="{colour}">'
            f"<title>{escape(title)}</title></rect>"
        )
        if width > 5.5 * len(label):
            self._text(x + width / 2, y + ROW - 5, label, "inside", "middle")

    def _text(self, x: float, y: float, text: str, kind: str = "", anchor: str = "start") -> None:
        self._parts.append(
            f'<text class="{kind}" x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}">{escape(text)}</text>'
        )

    def _grid(self, top: float, bottom: float) -> None:
        step = next(step for step in (1, 2, 5, 10, 20, 60) if self._span / step <= 14)
        for at in range(0, int(self._span) + 1, step):
            x = self._x(at)
            self._parts.append(f'<line class="grid" x1="{x:.1f}" x2="{x:.1f}" y1="{top}" y2="{bottom}"/>')
            self._text(x, bottom + 14, f"{at} s", "small", "middle")

    def _marks(self, top: float, bottom: float) -> None:
        for index, incident in enumerate(self._faults):
            x, y = self._x(incident.at), top + 14 * (index + 1)
            self._parts.append(f'<line class="fault" x1="{x:.1f}" x2="{x:.1f}" y1="{y}" y2="{bottom}"/>')
            left = x > WIDTH * 0.6
            anchor = "end" if left else "start"
            self._text(x - 4 if left else x + 4, y, f"{incident.at:.1f} s {incident}", "faulttext", anchor)

    def _lane(self, worker: str, y: float) -> None:
        self._text(LEFT - 10, y + LANE / 2 + 4, worker, anchor="end")
        self._parts.append(
            f'<rect class="lane" x="{LEFT}" y="{y}" width="{WIDTH - LEFT - RIGHT}" height="{LANE}"/>'
        )
        holds = sorted((h for h in self._journal.holds if h.worker == worker), key=lambda h: h.begin)
        rows = first_free_rows([(hold.begin, hold.end or self._span) for hold in holds])
        height = LANE / (max(rows, default=0) + 1)
        for row, hold in zip(rows, holds, strict=True):
            self._bar(hold, y + row * height, height)

    def _bar(self, hold: Hold, y: float, height: float) -> None:
        end = hold.end or self._span
        colour = "#b35900" if hold.lost else COLOURS[hold.worker.split("-")[0]]
        what = f"{hold.order}: {hold.worker}, {hold.how}, {(end - hold.begin) * 1000:.0f} ms"
        if hold.lost:
            what += f", lost: {hold.lost}"
        self._parts.append(
            f'<rect x="{self._x(hold.begin):.2f}" y="{y:.1f}" height="{height * 0.85:.1f}" '
            f'width="{max(0.6, self._x(end) - self._x(hold.begin)):.2f}" fill="{colour}">'
            f"<title>{escape(what)}</title></rect>"
        )

    def _nodes(self, y: float) -> None:
        """Draws the outages of the lock nodes, with one row per node."""
        self._text(LEFT - 10, y + LANE / 2 + 4, "lock nodes", anchor="end")
        width = WIDTH - LEFT - RIGHT
        self._parts.append(f'<rect class="lane" x="{LEFT}" y="{y}" width="{width}" height="{LANE}"/>')
        for outage in self._journal.outages:
            row = int(outage.node.rsplit(" ", 1)[-1]) - 1
            x, end = self._x(outage.begin), self._x(outage.end or self._span)
            self._parts.append(
                f'<rect x="{x:.1f}" y="{y + row * LANE / 5:.1f}" width="{max(2, end - x):.1f}" '
                f'height="{LANE / 5:.1f}" fill="#b35900">'
                f"<title>{escape(outage.node)} unavailable</title></rect>"
            )

    def _settlements(self, top: float) -> None:
        """Draws the runs of the settlement job, with one row per replica."""
        audit = self._locked.settlements
        heading = (
            f"Settlement job: fires every {PERIOD_SECONDS} s on each replica. Bars show the firing's number."
        )
        self._text(LEFT, top + 12, heading, "heading halo")
        rows = {replica: top + 22 + index * (ROW + 4) for index, replica in enumerate(SETTLERS)}
        for replica, y in rows.items():
            self._text(LEFT - 10, y + ROW - 4, replica, anchor="end")
            width = WIDTH - LEFT - RIGHT
            self._parts.append(f'<rect class="lane" x="{LEFT}" y="{y}" width="{width}" height="{ROW}"/>')
        for run in (run for run in audit.runs if run.to_ms):
            number = (run.due - audit.firings.start) // PERIOD_SECONDS + 1
            x, end = self._x(self._since_start(run.from_ms)), self._x(self._since_start(run.to_ms))
            colour = COLOURS["python" if "-py-" in run.replica else "nestjs"]
            title = f"settlement {number}: {run.replica}, {run.interrupted or 'completed'}"
            self._box(
                x, rows[run.replica], end - x, "#b35900" if run.interrupted else colour, str(number), title
            )
        for first, second in audit.takeovers:
            x, y = self._x(self._since_start(first.to_ms)), rows[first.replica] + ROW - 4
            delay = (second.from_ms - first.to_ms) / 1000
            text = f"{first.interrupted}; {second.replica} takes over after {delay:.1f} s"
            self._text(x + 4, y, text, "faulttext halo")

    def _customer(self, top: float) -> float:
        """Draws the busiest customer's provider calls with and without locks. Returns the lower edge."""
        locked, unlocked = self._locked.limits, self._unlocked.limits
        if not locked.calls:
            return top

        def pressure(customer: str) -> tuple[int, ...]:
            languages = {call.worker.split("-")[0] for call in locked.calls[customer]}
            peak = unlocked.peaks.get(customer, 0)
            return peak > LIMIT, locked.peaks[customer], len(languages), peak

        customer = max(locked.calls, key=pressure)
        bursts = {
            "with Quorlock": busiest_burst(locked.calls[customer]),
            "without locks": busiest_burst(unlocked.calls.get(customer, [])),
        }
        bursts = {name: calls for name, calls in bursts.items() if calls}
        span_ms = max(1, *(call.to_ms - calls[0].from_ms for calls in bursts.values() for call in calls))
        shown = f"provider calls for {customer} over {span_ms / 1000:.1f} s"
        self._text(LEFT, top, f"Limit of {LIMIT} concurrent payments per customer: {shown}", "heading")
        for name, calls in bursts.items():
            top = self._calls(name, calls, top + 10, (WIDTH - LEFT - RIGHT) / span_ms)
        return top

    def _calls(self, name: str, calls: list[Call], top: float, scale: float) -> float:
        """Draws each call in the first free row. Returns the lower edge."""
        rows = first_free_rows([(call.from_ms, call.to_ms) for call in calls])
        count = max(rows) + 1
        height, width = max(LIMIT, count) * ROW, WIDTH - LEFT - RIGHT
        self._parts.append(f'<rect class="lane" x="{LEFT}" y="{top}" width="{width}" height="{height}"/>')
        self._text(LEFT - 10, top + 13, name, anchor="end")
        self._text(LEFT - 10, top + 27, f"at most {count} concurrent", "small", "end")
        for row, call in zip(rows, calls, strict=True):
            x, length_ms = LEFT + (call.from_ms - calls[0].from_ms) * scale, call.to_ms - call.from_ms
            title = f"provider call for {call.order}: {call.worker}, {length_ms} ms"
            colour = COLOURS[call.worker.split("-")[0]]
            self._box(x, top + row * ROW, length_ms * scale, colour, call.worker, title)
        y = top + LIMIT * ROW
        self._parts.append(f'<line class="fault" x1="{LEFT}" x2="{LEFT + width}" y1="{y}" y2="{y}"/>')
        if count > LIMIT:
            self._text(LEFT + width - 4, y + 12, "bars below this line exceed the limit", "faulttext", "end")
        return top + height

    def _draw_stories(self, top: float) -> None:
        """Draws each order that had an injected failure, from its first lock to its charge."""
        for index, (order, what) in enumerate(self._stories.items()):
            holds = [hold for hold in self._journal.holds if hold.order == order]
            if holds:
                self._story(order, what, holds, top + index * 56)

    def _story(self, order: str, what: str, holds: list[Hold], y: float) -> None:
        charges = [at for at, _, charged in self._journal.charges if charged == order]
        begin = min(hold.begin for hold in holds)
        end = max(charges + [hold.end or self._span for hold in holds])
        scale = (WIDTH - LEFT - RIGHT) / max(0.05, end - begin) / 1.25

        def at_x(at: float) -> float:
            return LEFT + (at - begin) * scale

        self._text(LEFT - 10, y + 14, order, anchor="end")
        self._text(LEFT, y, f"{what} ({begin:.1f} s to {end:.1f} s)", "small")
        for hold in holds:
            self._story_hold(hold, holds, y, at_x)
        for at in charges:
            self._parts.append(f'<circle cx="{at_x(at):.1f}" cy="{y + 12}" r="5" fill="#24292f"/>')
            self._text(at_x(at) + 8, y + 16, "charged", "small halo")

    def _story_hold(self, hold: Hold, holds: list[Hold], y: float, at_x: Callable[[float], float]) -> None:
        end = hold.end or self._span
        # A worker may detect that it lost a lock only after the next worker has acquired the lock.
        nexts = [other.begin for other in holds if hold.begin < other.begin < end] if hold.lost else []
        held_until = min([end, *nexts])
        colour = "#b35900" if hold.lost else COLOURS[hold.worker.split("-")[0]]
        x, width = at_x(hold.begin), max(2, at_x(held_until) - at_x(hold.begin))
        bar = f'<rect x="{x:.1f}" y="{y + 5}" height="14" width="{width:.1f}" fill="{colour}"/>'
        self._parts.append(bar)
        if held_until < end:
            x1, x2 = at_x(held_until), at_x(end)
            line = f'x1="{x1:.1f}" x2="{x2:.1f}" y1="{y + 21}" y2="{y + 21}"'
            self._parts.append(f'<line class="fault" {line}/>')
            self._text(x2 + 4, y + 24, f"{hold.worker} detects the loss", "small")
        if hold.how != "locked":
            label = f"{hold.worker} {hold.how}" + (f", lost: {hold.lost}" if hold.lost else "")
            self._text(x, y + 32, label, "small")


def first_free_rows(periods: list[tuple[float, float]]) -> list[int]:
    """Returns a row for each (begin, end), so that no bars overlap. `periods` must be sorted by begin."""
    ends: dict[int, float] = {}
    rows = []
    for begin, end in periods:
        row = next((row for row, free in ends.items() if free <= begin), len(ends))
        ends[row] = end
        rows.append(row)
    return rows


def busiest_burst(calls: list[Call]) -> list[Call]:
    """Returns the longest series of calls that start at most one second apart."""
    bursts: list[list[Call]] = [[]]
    for call in calls:
        if bursts[-1] and call.from_ms - bursts[-1][-1].from_ms > 1000:
            bursts.append([])
        bursts[-1].append(call)
    return max(bursts, key=len)
