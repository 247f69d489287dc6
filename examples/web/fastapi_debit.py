"""Adds a fenced route to the FastAPI `main.py` of docs/guides/web-frameworks.md."""

import os

from fastapi import Header, HTTPException
from main import app, client
from models import Account  # Your SQLAlchemy model.
from quorlock import AlreadyDoneError, AsyncGuard, LockContendedError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

engine = create_async_engine(os.environ["DATABASE_URL"])
Session = async_sessionmaker(engine)


@app.post("/accounts/{account_id}/debit")
@client.locked("account:{account_id}", wait=1)
async def debit(account_id: int, amount: int, idempotency_key: str = Header()) -> dict[str, int]:
    """Debits an account once for each idempotency key."""
    guard = AsyncGuard.current()
    done = f"debit:{account_id}:{idempotency_key}"
    try:
        async with Session.begin() as session:
            connection = await session.connection()
            await guard.fence(connection.exec_driver_sql, dialect=engine.name, done=done)
            account = await session.get_one(Account, account_id)
            account.balance -= amount
            await session.flush()
            guard.check()  # Rolls back if the lock was lost.
    except AlreadyDoneError:
        pass  # An earlier request with this key has committed.
    except LockContendedError as error:  # The fence found an outdated MySQL snapshot.
        raise HTTPException(503, "try again", {"Retry-After": "1"}) from error
    return {"debited": amount}
