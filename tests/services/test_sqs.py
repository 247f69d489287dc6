"""Runs the SQS recipe of other-queues.md through a provider outage, against moto on a loopback port."""

from __future__ import annotations

import os
import sys
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import boto3  # type: ignore[import-untyped]
import pytest
from node_guides import block
from processes import running
from servers import Server, free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

INVOICES = [1, 2, 3]
PASSES = 4


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    """Starts the mock, and replaces all of the machine's AWS settings."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    settings = {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": "testing",
        "AWS_SECRET_ACCESS_KEY": "testing",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("AWS_", "MOTO_"))]:
            patch.delenv(name)
        for name, value in settings.items():
            patch.setenv(name, value)
        with running([sys.executable, "-m", "moto.server", "-H127.0.0.1", f"-p{port}"], {}, port):
            yield url


@pytest.fixture
def queue(endpoint: str) -> Iterator[Any]:
    """Creates a queue that redelivers immediately."""
    sqs = boto3.resource("sqs")
    assert sqs.meta.client.meta.endpoint_url == endpoint
    created = sqs.create_queue(QueueName="payments", Attributes={"VisibilityTimeout": "0"})
    yield created
    created.delete()
    sqs.meta.client.close()


def count_messages(queue: Any) -> int:
    queue.reload()
    return sum(int(queue.attributes[f"ApproximateNumberOfMessages{end}"]) for end in ("", "NotVisible"))


@pytest.mark.parametrize("is_control", [False, True], ids=["recipe", "without-keep-queued"])
def test_an_outage_adds_no_messages(
    queue: Any, server: Server, monkeypatch: pytest.MonkeyPatch, is_control: bool
) -> None:
    code = block("other-queues.md", "python", "boto3").replace("redis://127.0.0.1:6379", server.url)
    assert server.url in code
    charge = Mock(side_effect=ConnectionError("the provider is down"))
    monkeypatch.setitem(sys.modules, "billing", SimpleNamespace(charge=charge))
    recipe: dict[str, Any] = {}
    exec(code.replace(", keep_queued=600", "") if is_control else code, recipe)
    with recipe["client"]:
        for _ in range(PASSES):
            for invoice in INVOICES:
                recipe["publish"](invoice)
            recipe["consume"]()
        assert charge.call_count == PASSES
        queued = count_messages(queue)
        assert queued == len(INVOICES) + (PASSES - 1 if is_control else 0)
        charge.reset_mock(side_effect=True)
        for _ in range(queued):
            recipe["consume"]()
    recipe["queue"].meta.client.close()
    assert sorted(call.args[0] for call in charge.call_args_list) == INVOICES
    assert count_messages(queue) == 0


def test_a_worker_continues_after_a_failed_receive(
    queue: Any, server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    code = block("other-queues.md", "python", "boto3").replace("redis://127.0.0.1:6379", server.url)
    assert server.url in code
    charge, sleep = Mock(), Mock()
    monkeypatch.setitem(sys.modules, "billing", SimpleNamespace(charge=charge))
    recipe: dict[str, Any] = {}
    exec(code, recipe)
    recipe["time"] = SimpleNamespace(sleep=sleep)
    sqs = recipe["queue"].meta.client
    fail_once = Mock(side_effect=[ConnectionError("SQS is unreachable"), None])
    sqs.meta.events.register("before-call.sqs.ReceiveMessage", fail_once)
    with recipe["client"]:
        recipe["publish"](1)
        recipe["consume"]()
        recipe["consume"]()
    sqs.close()
    assert "SQS is unreachable" in caplog.text
    sleep.assert_called_once()
    charge.assert_called_once_with(1, "settle-invoice:1")
    assert count_messages(queue) == 0
