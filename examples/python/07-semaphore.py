"""Semaphore: ten jobs share three printers, so at most three jobs print concurrently."""

from __future__ import annotations

import threading
import time

from nodes import nodes
from quorlock import Client

PRINTERS = 3

client = Client(nodes())
printers = client.semaphore("example:printers", PRINTERS)
printing: set[int] = set()
most = 0


def print_out(job: int) -> None:
    """Waits for a free printer and prints the job."""
    global most
    with printers.using(wait=30) as guard:
        # The slot number identifies the printer. No other holder has the same slot.
        (printer,) = guard.slots
        print(f"job {job} on printer {printer}\n", end="")
        printing.add(printer)
        most = max(most, len(printing))
        time.sleep(0.02)
        printing.remove(printer)


threads = [threading.Thread(target=print_out, args=(job,)) for job in range(10)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(f"at most {most} jobs printed concurrently")

# Maintenance acquires all three permits atomically.
with printers.using(permits=PRINTERS) as guard:
    print(f"maintenance holds {len(guard.slots)} printers")
