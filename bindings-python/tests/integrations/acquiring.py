"""Acquires a job's locks as a blocking adapter does, without a queue."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock import Guard
from quorlock.integrations._rules._acquiring import acquire, run_blocking
from quorlock.integrations._rules._jobs import Delivery

if TYPE_CHECKING:
    from quorlock import Client
    from quorlock.integrations._rules._jobs import Policy
    from quorlock.integrations._rules._keys import Key


def adopt_ticket(
    client: Client,
    ticket: str | None,
    policy: Policy,
    delivery: Delivery | None = None,
    key: Key | None = None,
) -> Guard:
    guard = run_blocking(acquire(client, ticket, key, policy, delivery or Delivery()))
    assert isinstance(guard, Guard)
    return guard


def acquire_for_job(key: Key, policy: Policy, delivery: Delivery | None = None) -> Guard:
    return adopt_ticket(key._client, None, policy, delivery, key)  # type: ignore[arg-type]
