"""Merges messages that have the headers of OpenTelemetry's instrumentation for Celery."""

import uuid

import pytest
from opentelemetry import baggage, context
from opentelemetry.instrumentation.celery import CeleryInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from quorlock import Client
from test_merging import CeleryShop

# Celery emits its own deprecation warnings.
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.fixture
def shop():
    instrumentor = CeleryInstrumentor()
    instrumentor.instrument(tracer_provider=TracerProvider(shutdown_on_exit=False))
    try:
        with Client(f"memory://{uuid.uuid4().hex}") as client:
            yield CeleryShop(client)
    finally:
        instrumentor.uninstrument()


def change_in_new_trace(shop, tenant):
    token = context.attach(baggage.set_baggage("tenant", tenant, context.Context()))
    try:
        (message,) = shop.change("a")
    finally:
        context.detach(token)
    return message


def test_messages_of_different_traces_are_merged(shop):
    messages = [change_in_new_trace(shop, "acme") for _ in range(3)]
    assert len({each.headers["traceparent"].split("-")[1] for each in messages}) == 3
    shop.drain(messages)
    assert len(shop.runs) == 1


def test_messages_with_different_baggage_are_not_merged(shop):
    messages = [change_in_new_trace(shop, tenant) for tenant in ("acme", "globex", "initech")]
    assert [shop.outcome(each) for each in reversed(messages)] == ["ran"] * 3
