"""Live progress: redrawn in place on a terminal, or printed as plain lines otherwise."""

from __future__ import annotations

import shutil
import sys
import time

from journal import Journal

REDRAW_SECONDS = 0.2
# In a log, each line marks an equal share of the payments, so a slow run prints no more lines.
LOG_LINES = 5


class Progress:
    """Shows the progress of a run."""

    def __init__(self, title: str, unique: int, workers: list[str]) -> None:
        self._title, self._unique, self._workers = title, unique, workers
        self._live = sys.stdout.isatty()
        self._drawn = self._share = 0
        self._next = 0.0
        if not self._live:
            print(title, flush=True)

    def show(self, journal: Journal, final_count: int | None = None) -> None:
        """Updates the display if an update is due.

        `final_count` comes from the ledger, because a killed worker may not report its last charges.
        """
        last = final_count is not None
        count = len(journal.charged) if final_count is None else final_count
        charged = f"{count:,} of {self._unique:,} payments charged"
        if not self._live:
            share = count * LOG_LINES // self._unique
            if last or self._share < share < LOG_LINES:
                self._share = share
                print(f"{journal.now():7.1f} s  {charged}", flush=True)
        elif last or time.monotonic() >= self._next:
            self._next = time.monotonic() + REDRAW_SECONDS
            self._draw(journal, count, charged, last)

    def _draw(self, journal: Journal, count: int, charged: str, last: bool) -> None:
        width = min(shutil.get_terminal_size().columns, 110)
        bar = "█" * (count * 30 // self._unique)
        counts = (f"{worker}: {journal.counts[worker]['charged']:,}" for worker in self._workers)
        lines = [
            f"{self._title}   {journal.now():5.1f} s",
            f"  [{bar:<30}] {charged}",
            f"  charges reported by {', '.join(counts)}",
        ]
        if not last:
            # The last display stays on the screen, and the list of failures follows.
            lines += [f"{fault.at:7.1f} s  {fault}" for fault in journal.incidents if fault.is_fault]
        if self._drawn:
            sys.stdout.write(f"\x1b[{self._drawn}A\x1b[J")
        sys.stdout.write("\n".join(line[:width] for line in lines) + "\n")
        sys.stdout.flush()
        self._drawn = len(lines)
