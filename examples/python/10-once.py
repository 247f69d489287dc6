"""Run once: three schedulers start the same report, which is rerun only after a failure."""

from __future__ import annotations

import uuid

from nodes import nodes
from quorlock import Client

# Use a unique name so that you can rerun this example. In production, put the date in the name, as
# in "report:2026-11-24".
JOB = f"example:report:{uuid.uuid4()}"

for scheduler in range(1, 4):
    # Use a separate client to simulate a separate machine.
    with Client(nodes()) as client:
        guard = client.once(JOB, retention=24 * 60 * 60).begin(wait=30)
        if guard is None:
            print(f"scheduler {scheduler}: already done")
            continue
        try:
            with guard:
                print(f"scheduler {scheduler}: writing the report")
                if scheduler == 1:
                    raise OSError("no space left")
        except OSError as error:
            # If the block raises, the job is not marked as done, so the next scheduler runs it.
            print(f"scheduler {scheduler}: failed, {error}")
