"""Leader election: one replica works, and a standby takes over when the leader's term ends."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from nodes import nodes
from quorlock import Client

STEPS = 3  # A real service loops until it shuts down.


def replica(number: int) -> int:
    """Works while this replica is the leader, and returns the number of steps."""
    steps = 0
    # Use a separate client to simulate a separate machine.
    with Client(nodes()) as client, client.elect("example:scheduler") as election:
        # An outage can end a term, so wait for the next term in a loop.
        while steps < STEPS:
            term = election.wait_until_leader()
            print(f"replica {number} leads with fencing token {term.fencing_token}")
            while steps < STEPS and term.is_held:
                time.sleep(0.02)  # One step of the leader's work.
                steps += 1
    # The leader resigned when the block exited. After a crash, the standby would wait for the TTL.
    return steps


with ThreadPoolExecutor() as pool:
    print(f"2 replicas, {sum(pool.map(replica, (1, 2)))} steps")
