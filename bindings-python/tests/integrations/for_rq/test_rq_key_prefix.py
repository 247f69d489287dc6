"""The RQ adapter stores its keys under `RQ_KEY_PREFIX`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import rq.defaults
from redis import Redis
from servers import Servers

pytestmark = pytest.mark.skipif(
    not hasattr(rq.defaults, "RQ_KEY_PREFIX"), reason="this version of RQ has no key prefix"
)


def run(scenario: str, url: str) -> None:
    program = [sys.executable, str(Path(__file__).with_name("rq_prefix_app.py")), scenario, url]
    environment = {**os.environ, "RQ_KEY_PREFIX": "shop"}
    result = subprocess.run(program, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def test_a_user_needs_only_the_keys_of_the_prefix() -> None:
    with Servers(1) as servers, Redis.from_url(servers.urls[0]) as admin:
        admin.acl_setuser("shop", enabled=True, nopass=True, commands=["+@all"], keys=["shop:*"])
        run("under_an_acl", servers.urls[0].replace("://", "://shop:unused@"))
        assert admin.exists("shop:quorlock_ticket_holder:piped")
