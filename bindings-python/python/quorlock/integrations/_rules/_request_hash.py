"""Decides which messages are equal, for the options `coalesce` and `debounce`."""

import hashlib
import json
import pickle
import re
from collections.abc import Mapping, Sequence
from typing import Any, cast

# The starts of the names of tracing headers, whose values differ in every message.
_TRACING = (
    "traceparent",
    "tracestate",
    "trace_ctx",
    "uber-trace-id",
    "x-b3-",
    "x-amzn-trace-id",
    "x-cloud-trace-context",
    "x-datadog-",
    "ot-tracer-",
    "sentry-",
    "_sentry_",
    "newrelic",
    "elastic-apm-traceparent",
    "quorlock_",
)

# The whole names of headers that identify the web request or task that sent a message, for its logs.
_LOGGING = re.compile(r"b3|(x[-_])?(correlation|request)[-_]?id|celery_parent_id", re.IGNORECASE)

# The entries that django-structlog itself adds to its header. The application can add a tenant.
_STRUCTLOG = {
    "request_id",
    "correlation_id",
    "user_id",
    "ip",
    "parent_task_id",
    "command_id",
    "parent_command_id",
}

_SCALARS = (str, int, float, bool, type(None))


def request_hash(
    name: str, queue: str, args: Sequence[Any], kwargs: Mapping[str, Any], headers: Mapping[str, Any]
) -> str | None:
    """Returns the hash of a message, or `None` if it has a value that cannot be compared.

    `headers` are those that the application may have set, for example to name a tenant.
    """
    try:
        message = [name, queue, list(args), dict(kwargs), _without_tracing(headers)]
        text = json.dumps(_comparable(message), sort_keys=True)
    except Exception:
        return None
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _comparable(value: Any) -> object:
    """Returns a JSON value. Instances of different classes differ, such as two named tuples."""
    kind = type(cast("object", value))
    if kind in (list, tuple):
        return [_comparable(item) for item in value]
    if kind is dict:
        return {repr(key): _comparable(item) for key, item in value.items()}
    if kind in (set, frozenset):
        return {"<set>": sorted(json.dumps(_comparable(item)) for item in value)}
    return value if kind in _SCALARS else {"<object>": pickle.dumps(value).hex()}


def _without_tracing(headers: Mapping[str, Any]) -> dict[str, Any]:
    kept: dict[str, Any] = {}
    for name, value in headers.items():
        own = value
        if name == "headers" and isinstance(value, Mapping):
            own = _without_tracing(cast("Mapping[str, Any]", value))
        elif name == "__django_structlog__" and isinstance(value, Mapping):
            context = cast("Mapping[str, Any]", value)
            own = {entry: context[entry] for entry in context.keys() - _STRUCTLOG}
        elif name == "baggage" and isinstance(value, str):
            # Baggage has both the application's entries and Sentry's.
            entries = (entry.strip() for entry in value.split(","))
            own = (
                ",".join(sorted(entry for entry in entries if not entry.startswith("sentry-"))) or None
            )
        is_tracing = _LOGGING.fullmatch(name) or name.lower().startswith(_TRACING)
        if own not in (None, {}) and not is_tracing:
            kept[name] = own
    return kept
