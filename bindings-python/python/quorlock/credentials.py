"""Rotating credentials: the types for a client's `credentials` function, and its caller."""

import asyncio
import contextlib
import inspect
import logging
import math
import threading
import time
from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, TypeAlias

from quorlock._environment._platform import can_run_threads
from quorlock._quorlock import NativeAsked
from quorlock.errors import InvalidArgumentError, invalid

__all__ = ["Credentials", "CredentialsRequest"]

logger = logging.getLogger("quorlock")


@dataclass(frozen=True)
class CredentialsRequest:
    """The argument of a client's `credentials` function."""

    node: str
    """The node's address, without user and password. In a cluster, the address of the server."""
    was_refused: bool
    """Whether the server rejected the previous credentials. If so, do not return cached ones."""


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """The result of a client's `credentials` function. Its `repr` contains no secrets."""

    password: str | None = field(default=None, repr=False)
    """The password or access token."""
    user: str | None = field(default=None, repr=False)
    """The user name. Default: the user in the node's URL."""
    valid_for: float | timedelta | None = None
    """Seconds until the credentials expire. The client requests new credentials before then, and
    reauthenticates the connection."""
    cert_pem: str | None = field(default=None, repr=False)
    """A TLS client certificate in PEM format. Requires `key_pem`."""
    key_pem: str | None = field(default=None, repr=False)
    """The private key of `cert_pem` in PEM format."""


CredentialsProvider: TypeAlias = Callable[[CredentialsRequest], Credentials]
AsyncCredentialsProvider: TypeAlias = Callable[
    [CredentialsRequest], Credentials | Awaitable[Credentials]
]

# The minimum interval between two logs of the same failure. Every reconnect repeats the request.
_LOG_AGAIN_SECONDS = 60.0

# Strong references to running tasks. The event loop only keeps weak ones.
_tasks: set[asyncio.Task[None]] = set()


class CredentialsFetcher:
    """Calls a client's `credentials` function when the engine needs to authenticate a connection.

    If the function fails, the engine retries the connection. The reason is logged, and appears in the
    errors of calls that need the node.
    """

    def __init__(self, provider: AsyncCredentialsProvider) -> None:
        self._provider: Callable[[CredentialsRequest], Any] = provider
        self._logged: dict[str, float] = {}
        self._lock = threading.Lock()

    def serve(self, asked: NativeAsked) -> None:
        """Starts to call the function, and replies to the request with its result.

        A coroutine function runs on the current event loop. Any other function runs on a new thread, so
        that a slow function does not delay callbacks. In a uWSGI master, it runs on this thread.
        """
        if inspect.iscoroutinefunction(self._provider):
            task = asyncio.get_running_loop().create_task(self._fetch_async(asked))
            _tasks.add(task)
            task.add_done_callback(_tasks.discard)
        elif not can_run_threads():
            self._fetch(asked)
        else:
            thread = threading.Thread(
                target=self._fetch, args=(asked,), name="quorlock-credentials", daemon=True
            )
            thread.start()

    async def _fetch_async(self, asked: NativeAsked) -> None:
        with self._reporting_failure(asked):
            _reply(asked, await self._provider(CredentialsRequest(asked.node, asked.was_refused)))

    def _fetch(self, asked: NativeAsked) -> None:
        with self._reporting_failure(asked):
            _reply(asked, self._provider(CredentialsRequest(asked.node, asked.was_refused)))

    @contextlib.contextmanager
    def _reporting_failure(self, asked: NativeAsked) -> Generator[None]:
        try:
            yield
        except Exception as error:
            why = _describe(error)
            asked.fail(why)
            if self._should_log(why):
                logger.error("cannot get credentials for %s: %s", asked.node, why)
        finally:
            asked.refuse()

    def _should_log(self, why: str) -> bool:
        now = time.monotonic()
        with self._lock:
            if now - self._logged.get(why, -math.inf) < _LOG_AGAIN_SECONDS:
                return False
            self._logged[why] = now
            return True


class _InvalidResult(Exception):
    """The function's result is invalid. The message contains no secrets."""


def _reply(asked: NativeAsked, result: object) -> None:
    if not isinstance(result, Credentials):
        raise _InvalidResult(
            f"the function must return Credentials, but returned {type(result).__name__}"
        )
    certificate = None
    if result.cert_pem is not None or result.key_pem is not None:
        certificate = (result.cert_pem or "", result.key_pem or "")
    try:
        asked.give(result.user, result.password, result.valid_for, certificate)
    except InvalidArgumentError as error:
        raise _InvalidResult(f"the function returned invalid Credentials: {error}") from None


def _describe(error: Exception) -> str:
    """Describes a failure. Omits the message of a user's exception, which may contain a secret."""
    if isinstance(error, _InvalidResult):
        return str(error)
    if isinstance(error, TypeError) and str(error).startswith("Credentials.__init__()"):
        # Python's own message only names the argument.
        return str(error)
    return f"the function failed with {type(error).__name__}"


def provider_of(provider: Any, *, awaits: bool) -> Any:
    """Validates and returns the `credentials` argument.

    A coroutine function is accepted only if `awaits` is true, as it is for `AsyncClient`.
    """
    if provider is not None and not callable(provider):
        raise invalid("credentials", f"must be callable, but is a {type(provider).__name__}")
    if not awaits and inspect.iscoroutinefunction(provider):
        raise invalid("credentials", "is a coroutine function. Use a plain function, or AsyncClient")
    return provider
