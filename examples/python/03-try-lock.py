"""Try-lock: skip a job if another process is already running it.

Finding the lock held is a normal result. Failing to reach a quorum of servers is an error.
"""

from __future__ import annotations

from nodes import nodes
from quorlock import Client

JOB = "example:nightly-report"

# Simulate schedulers on two machines. `inspect` shows the label of the lock holder.
first = Client(nodes(), label="scheduler 1")
second = Client(nodes(), label="scheduler 2")

guard = first.mutex(JOB).try_acquire()
if guard is None:
    print("another run of this example holds the lock")
else:
    with guard:
        print("scheduler 1: starting the report")
        if second.mutex(JOB).try_acquire() is None:
            holder = second.inspect(JOB).holder
            print(f"scheduler 2: skipping, lock is held by {holder}")
    free = second.mutex(JOB).try_acquire()
    print("scheduler 2:", "still held" if free is None else "free again")
