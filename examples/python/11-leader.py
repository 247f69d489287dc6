"""Leader election: one process leads, and a standby takes over when the leader resigns."""

from __future__ import annotations

from nodes import nodes
from quorlock import Client

# Simulate two instances of a service on separate machines.
first, second = Client(nodes(), label="first"), Client(nodes(), label="second")

with first.elect("example:scheduler") as election:
    tenure = election.wait_until_leader(wait=30)
    print("first leads:", election.is_leader)
    standby = second.elect("example:scheduler")
    label = standby.leader() or ""
    print("second is on standby, the leader is", label.rpartition("/")[2])
    # Check leadership before each step that only the leader may perform.
    tenure.check()

# The first leader resigned when its block exited. After a crash, the standby would wait for the
# TTL.
successor = standby.wait_until_leader(wait=30)
print("first lost leadership:", tenure.loss)
print(
    "second leads, fencing token increased:",
    (successor.fencing_token or 0) > (tenure.fencing_token or 0),
)
standby.resign()
