"""Decides how long `close` may wait for the work that runs under a client's locks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorlock._holding import _holders, _scopes
from quorlock._quorlock import seconds_of

if TYPE_CHECKING:
    from quorlock.options import Span

__all__: list[str] = []


def close_limit(client: object, timeout: Span) -> Span:
    """Returns `timeout`, or 0 if the caller is such work itself, which cannot end while it waits."""
    blocks = (guard for guard in _holders.own() if not _holders.is_bare(guard))
    for guard in (*_scopes.own(), *blocks):
        if guard is not None and guard._client is client and (guard.is_held or guard.loss is not None):
            # The engine does not see `timeout`, so check it here.
            seconds_of("limit_ms", timeout)
            return 0
    return timeout
