"""The HTTP client for the ledger service."""

from __future__ import annotations

import http.client
import os
from urllib.parse import urlencode


class Ledger:
    """A client for the ledger service. It reuses one connection."""

    def __init__(self) -> None:
        self._connection = http.client.HTTPConnection(os.environ["PAYMENTS_LEDGER"], timeout=10)

    def begin(self, order: str, token: int) -> tuple[str, int]:
        """Begins a payment. Returns its state (`open`, `charged` or `stale`) and the attempt count."""
        state, begun = self._post("/begin", order=order, token=token).split()
        return state, int(begun)

    def charge(self, order: str, token: int, amount_cents: int, worker: str) -> bool:
        """Records the charge. Returns false if the fencing token is stale."""
        values = {"order": order, "token": token, "amount_cents": amount_cents, "worker": worker}
        return self._post("/charge", **values) == "accepted"

    def _post(self, path: str, **values: object) -> str:
        try:
            self._connection.request("POST", f"{path}?{urlencode(values)}")
            return self._connection.getresponse().read().decode().strip()
        except BaseException:
            # A connection with a pending response rejects new requests. Close it so the next call reconnects.
            self._connection.close()
            raise
