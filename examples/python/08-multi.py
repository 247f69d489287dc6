"""Multi-lock: lock two accounts together, so that opposite transfers cannot deadlock."""

from __future__ import annotations

import asyncio

from nodes import nodes
from quorlock import AsyncClient

# Simulates a database with no concurrency control.
balances = {"example:account:0": 100, "example:account:1": 100}


async def transfer(client: AsyncClient, source: str, target: str) -> None:
    """Makes 20 transfers of one unit, each with a non-atomic read and write."""
    for _ in range(20):
        async with client.multi([source, target]) as guard:
            read = dict(balances)
            await asyncio.sleep(0)
            guard.check()
            balances[source] = read[source] - 1
            balances[target] = read[target] + 1


async def main() -> None:
    """Runs transfers in both directions concurrently. The order of the names does not matter."""
    one, other = balances
    async with AsyncClient(nodes()) as client:
        await asyncio.gather(transfer(client, one, other), transfer(client, other, one))


asyncio.run(main())
print(f"balances {list(balances.values())}, total {sum(balances.values())}")
