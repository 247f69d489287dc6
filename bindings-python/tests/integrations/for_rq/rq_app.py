"""The RQ jobs of the tests."""

from __future__ import annotations

import asyncio

import deeds
from quorlock import Guard
from quorlock.integrations.rq import locked_job
from rq import Retry, get_current_job

client = deeds.blocking_client()


@locked_job(client, busy_delay=1, expired="fail")
def job(kind: str) -> None:
    deeds.work(kind, Guard.current())


@locked_job(client)
def asking(kind: str) -> Retry | None:
    deeds.tell(f"begun {kind} adopted={Guard.current().is_adopted}")
    if deeds.broker.incr(f"tries:{kind}") < 3:
        return Retry(max=3)
    deeds.tell(f"done {kind}")
    return None


@locked_job(client)
def begging(kind: str) -> Retry:
    deeds.tell(f"begun {kind}")
    return Retry(max=2)


@locked_job(client, busy_delay=1)
def patient(kind: str) -> Retry | None:
    deeds.tell(f"begun {kind} adopted={Guard.current().is_adopted}")
    return Retry(max=1) if deeds.broker.incr(f"tries:{kind}") == 1 else None


@locked_job(client)
def nested(depth: str) -> None:
    deeds.tell(f"begun nested {depth} under {Guard.current().resource}")
    if depth == "outer":
        nested("inner")


@locked_job(client)
def called() -> None:
    deeds.tell("called directly")


def caller() -> None:
    called()


@locked_job(client, key="report:{day}", when_held="skip")
def report(day: str) -> str:
    return Guard.current().resource


@locked_job(client, key="report:{day}", busy_delay=1)
def patient_report(day: str) -> str:
    return Guard.current().resource


@locked_job(client, key="{name}")
async def awaiting(name: str) -> str:
    await asyncio.sleep(0.01)
    guard = Guard.current()
    guard.check()
    return guard.resource


@locked_job(client)
def forgetful(name: str) -> bool:
    job = get_current_job()
    assert job is not None
    job.meta = {"tries": job.meta.get("tries", 0) + 1}
    if job.meta["tries"] == 1:
        raise OSError
    return Guard.current().is_adopted


@locked_job(client)
def counting() -> int | None:
    return Guard.current().fencing_token


@locked_job(client)
def rerun(how: str, intervals: list[int]) -> Retry | None:
    if how == "retry":
        raise OSError
    return Retry(3, intervals) if how == "return" else None
