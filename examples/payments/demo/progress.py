"""Live progress: redrawn in place on a terminal, or printed as plain lines otherwise."""

from __future__ import annotations

import shutil
import sys
import time

from journal import Journal
from sender import Sender
from servers import Server

REDRAW_SECONDS = 0.2
LINE_SECONDS = 3.0


class Progress:
    """Shows the progress of a run."""

    def __init__(self, title: str, orders: int, unique: int, workers: list[str]) -> None:
        self._title, self._orders, self._unique, self._workers = title, orders, unique, workers
        self._live = sys.stdout.isatty()
        self._drawn = 0
        self._next = 0.0
        if not self._live:
            print(f"{title}: {orders:,} requests for {unique:,} payments", flush=True)

    def show(self, journal: Journal, sender: Sender, servers: list[Server], last: bool = False) -> None:
        """Updates the display if the refresh interval has passed."""
        if time.monotonic() < self._next and not last:
            return
        self._next = time.monotonic() + (REDRAW_SECONDS if self._live else LINE_SECONDS)
        if self._live:
            self._draw(journal, sender, servers, last)
        else:
            self._print_line(journal, sender)

    def _print_line(self, journal: Journal, sender: Sender) -> None:
        print(
            f"{journal.now():7.1f}s  {sender.sent:5} sent, {journal.total('duplicate'):4} already scheduled, "
            f"{len(journal.charged):5} of {self._unique} charged, {journal.in_flight:2} locks held",
            flush=True,
        )

    def _draw(self, journal: Journal, sender: Sender, servers: list[Server], last: bool) -> None:
        width = min(shutil.get_terminal_size().columns, 110)
        done = len(journal.charged) / max(1, self._unique)
        bar = "█" * int(done * 30)
        lines = [
            f"{self._title}   {journal.now():5.1f} s",
            f"  [{bar:<30}] {len(journal.charged):,} of {self._unique:,} payments charged",
            f"  sent {sender.sent:,} of {self._orders:,}   "
            f"already scheduled {journal.total('duplicate'):,}   adopted {journal.total('adopted'):,}   "
            f"rejected {journal.total('refused'):,}   locks held {journal.in_flight}",
        ]
        for worker in self._workers:
            counts = journal.counts[worker]
            lines.append(
                f"  {worker:<10} charged {counts['charged']:5,}   reacquired {counts['reacquired']:3}   "
                f"rejected {counts['refused']:3}   lost {counts['lost']:2}"
            )
        states = [f"{server.name.removeprefix('lock ')} {server.state}" for server in servers]
        lines.append("  " + "   ".join(states))
        if not last:
            # The last display stays on the screen, and the report already lists the failures.
            lines += [f"  {incident.at:6.1f}s {incident}" for incident in journal.incidents[-6:]]
        if self._drawn:
            sys.stdout.write(f"\x1b[{self._drawn}A\x1b[J")
        sys.stdout.write("\n".join(line[:width] for line in lines) + "\n")
        sys.stdout.flush()
        self._drawn = len(lines)
