"""A fenced request handler for any synchronous framework. See docs/guides/web-frameworks.md."""

import os

from models import Account  # Your SQLAlchemy model.
from quorlock import (
    AlreadyDoneError,
    Client,
    LeaseLostError,
    LockContendedError,
    LockTimeoutError,
    QuorumUnavailableError,
)
from sqlalchemy import create_engine
from sqlalchemy.orm import sessionmaker

client = Client("redis://localhost")
engine = create_engine(os.environ["DATABASE_URL"])
Session = sessionmaker(engine)


def debit(account_id: int, amount: int, order_id: str) -> int:
    """Handles one request and returns the HTTP status."""
    guard = None
    try:
        with client.mutex(f"account:{account_id}").using(wait=5) as guard, Session.begin() as session:
            execute = session.connection().exec_driver_sql
            guard.fence(execute, dialect=engine.name, done=f"debit:{order_id}")
            account = session.get_one(Account, account_id)
            account.balance -= amount
            session.flush()
            guard.check()  # Rolls back if the lock was lost.
    except AlreadyDoneError:
        pass  # An earlier request has committed this order.
    except LockContendedError, LockTimeoutError:
        # Without a guard, the lock was busy. With a guard, the fence found an outdated MySQL snapshot.
        return 409 if guard is None else 503
    except LeaseLostError, QuorumUnavailableError:
        return 503  # The caller can safely retry with the same order ID.
    return 200
