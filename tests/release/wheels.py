"""Installs a wheel with pip for the system that it is for, and takes locks with it there."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from installed import SMOKE, run

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

#: Goes on with a ticket in blocking code, and makes one on a loop.
HAND_ON = """
import asyncio
import sys

from quorlock import AsyncClient, Client, Ticket


async def detached(url):
    async with AsyncClient([url]) as client:
        guard = await client.mutex("handed on").acquire()
        return (await guard.detach(ttl=600)).encode()


url, ticket = sys.argv[1:]
with Client([url]) as client:
    client.adopt(Ticket.decode(ticket)).complete()
print(asyncio.run(detached(url)))
"""


def try_wheel(
    install: list[str | Path],
    python: list[str | Path],
    packages: Path,
    url: str,
    ticket: Callable[[], str],
    work: Path,
) -> tuple[str, str]:
    """What its first program says, and a ticket of its own, once it has gone on with another's.

    ``install`` is the start of pip's command; ``ticket`` makes the other one, once all is ready for it.
    """
    modules = work / "site-packages"
    only: list[str | Path] = ["-qq", "--no-index", "--only-binary", ":all:", "--find-links", packages]
    run(*install, *only, "--target", modules, "quorlock", cwd=work)
    shutil.copy(SMOKE, work)
    (work / "hand_on.py").write_text(HAND_ON, "utf-8")
    within: list[str | Path] = ["env", f"PYTHONPATH={modules}", *python]
    said = run(*within, "smoke.py", cwd=work)
    return said, run(*within, "hand_on.py", url, ticket(), cwd=work).splitlines()[-1]
