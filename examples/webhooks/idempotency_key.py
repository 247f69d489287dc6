"""Returns the first response to each retry of a request with the same Idempotency-Key header."""

import json
import sqlite3

from quorlock import Client, LockContendedError, LockTimeoutError

client = Client("redis://localhost")
db = sqlite3.connect(":memory:")
db.executescript("""
    CREATE TABLE quorlock_fences (
        name CHAR(32) PRIMARY KEY, token BIGINT NOT NULL, updated_at TEXT NOT NULL
    );
    CREATE TABLE responses (key TEXT PRIMARY KEY, request TEXT, response TEXT);
""")


def charge(key: str, request: dict[str, int]) -> tuple[int, dict[str, int | str]]:
    """Returns the HTTP status and the response body."""
    body = json.dumps(request, sort_keys=True)
    try:
        with client.mutex(f"idempotency:{key}").using(wait=5) as guard:
            with db:
                guard.fence(db.execute, dialect="sqlite")
                row = db.execute(
                    "SELECT request, response FROM responses WHERE key = ?", [key]
                ).fetchone()
            if row and row[0] != body:
                return 422, {"error": "this key was already used for a different request"}
            if row:
                return 200, json.loads(row[1])
            # Call the payment provider here, and forward the key.
            response: dict[str, int | str] = {"charged": request["amount"]}
            with db:
                guard.fence(db.execute, dialect="sqlite")
                db.execute("INSERT INTO responses VALUES (?, ?, ?)", [key, body, json.dumps(response)])
            return 200, response
    except LockContendedError, LockTimeoutError:
        return 409, {"error": "the original request is still in progress"}


assert charge("k1", {"amount": 10}) == (200, {"charged": 10})
assert charge("k1", {"amount": 10}) == (200, {"charged": 10})
assert charge("k1", {"amount": 99})[0] == 422
