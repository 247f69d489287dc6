"""The options `coalesce` and `debounce`, which merge the messages of a job that reads the latest state.

A message carries a *stamp*: a fencing token of its key, which was issued after the change. The engine
reports a message as *covered* if an equal run with a larger token has succeeded, and an equal message
is newer. Only then is the message skipped, so a crash or an error can only cause another run.

A message with a newer equal message is a *spare*. It is needed only if the newer message is lost.
"""

import contextlib
import random
import re
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from quorlock._quorlock import seconds_of
from quorlock.client import Client
from quorlock.errors import QuorlockError, invalid
from quorlock.integrations._rules._acquiring import AnyGuard, abandon_guard, acquire, mark_own
from quorlock.integrations._rules._jobs import (
    STAMP,
    WAITED,
    Delivery,
    Fields,
    JobMerged,
    JobRejected,
    LockHeld,
    Policy,
)
from quorlock.integrations._rules._keys import Key
from quorlock.integrations._rules._requeue import (
    NO_TURN,
    UNACKNOWLEDGED_MAX_SECONDS,
    Turn,
    plain_delay,
    takes_turns,
)
from quorlock.lock import Mutex
from quorlock.options import Span, flag_of

# Only the newest message of a key polls, so it can poll often. It slows down during a long run.
_POLL_SECONDS, _POLLS_PER_SECOND_OF_DELAY = 1.0, 30
# After this many requeues, the newest message takes a turn, so that other callers cannot starve it.
_POLLS_WITHOUT_TURN = 3
# How long a spare leaves a free key to the newest message.
_GIVE_WAY_SECONDS = 3.0
_SPARE_SECONDS = (10.0, 60.0)
# A message that is due for this long is in a busy queue, so the newest message is far behind.
_OVERDUE_SECONDS = 10.0

# A stamp has the token, the hash of the sent message, and the key's name.
_STAMP = re.compile(r"([1-9][0-9]{0,15}):([0-9a-f]{32}):(.+)", re.DOTALL)

# Replaces the stamp of a message whose run has lost its key. That message is never skipped.
_REPEAT = "repeat"

_random = random.SystemRandom()


def with_merging(
    policy: Policy, client: Client, key: object, coalesce: bool, debounce: Span | None
) -> Policy:
    """Validates the two options, and returns the policy that includes them."""
    if not flag_of("coalesce", coalesce) and debounce is None:
        return policy
    option = "coalesce" if debounce is None else "debounce"
    seconds = 0.0 if debounce is None else seconds_of("debounce", debounce)
    if seconds > UNACKNOWLEDGED_MAX_SECONDS:
        raise invalid(
            option, "must be at most 900 seconds, or the broker may redeliver the waiting job"
        )
    if key is None:
        raise invalid(option, 'needs a key, such as "customer:{customer}"')
    is_function = callable(key)
    if not (is_function or isinstance(key, (str, Mutex))):
        raise invalid(option, f"needs a key that is a name or a mutex, not a {type(key).__name__}")
    if policy.limit is not None:
        raise invalid(option, "cannot be combined with limit, because merged runs must not overlap")
    if policy.unlocked == "fail":
        raise invalid(option, 'cannot be combined with unlocked="fail": merged messages have no ticket')
    if policy.when_held != "retry":
        raise invalid(option, 'needs when_held="retry", so that a change waits for the current run')
    if not client._native.has_fencing():
        raise invalid(option, "needs fencing tokens, which this client has turned off")
    return replace(policy, debounce=seconds, keeps_key=False)


def check_expiry(policy: Policy, option: str, seconds: float | None) -> None:
    """Raises an error if the queue would discard a message during its `debounce`."""
    if policy.debounce and seconds is not None and seconds <= policy.debounce:
        raise invalid("debounce", f"must be shorter than {option}, or the job would never run")


def new_stamp(key_of_message: Callable[[], Key], request: str | None, policy: Policy) -> str | None:
    """Returns the stamp for a message with the hash `request`. Without one, a message always runs."""
    if request is None or _is_in_transaction():
        return None
    # The worker reports a key that fails.
    with contextlib.suppress(Exception):
        if isinstance(key := key_of_message(), Mutex):
            token = key._client._run(key._client._native.stamp, key.name, request, policy.debounce)
            return token and f"{token}:{request}:{key.name}"
    return None


def _is_in_transaction() -> bool:
    """Returns whether Django may not have committed the change, so that a later run could miss it."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return False
    return any(each.in_atomic_block for each in connections.all(initialized_only=True))


def _has_lost_key(guard: AnyGuard) -> bool:
    # A closing client keeps the key until the run has ended.
    return guard._native.loss() not in (None, "closed")


class _Standing(NamedTuple):
    """How a message relates to the other messages of its key. The default means that it must run."""

    is_covered: bool = False
    newer: int = 0
    """The number of newer equal messages, counted up to 2."""
    is_adjacent: bool = False
    """Whether no different message lies between this message and the newest equal message."""
    is_held: bool = False


@dataclass
class Request:
    """One delivery of a message that can be merged. Both adapters have a blocking client."""

    policy: Policy
    work: str
    """The hash of the message as this worker has received it."""
    stamp: object
    has_waited: bool
    """Whether the message has already given the newest message time to run."""
    requeues: int
    time_to_expiry: Callable[[], float]
    """Returns the seconds after which the queue discards the message."""

    def __post_init__(self) -> None:
        self._key: Mutex | None = None
        self._standing = _Standing()

    def check(self, key: Key | None) -> None:
        """Returns if the message should acquire `key`.

        Raises:
            JobRejected: The message is covered, or must be requeued.
        """
        if not isinstance(key, Mutex):
            raise invalid("key", "must return a name or a mutex, because the job's messages are merged")
        self._key = key
        standing = self._standing = self._read(holds_key=False) if self._parts()[0] else _Standing()
        if standing.is_covered:
            raise JobMerged(requeue=False)
        # One node can have a stale key, so the newest message eventually tries the lock.
        if standing.is_held and (standing.newer or self.requeues < _POLLS_WITHOUT_TURN):
            raise self._rejection(is_held=True)
        can_wait = not self.has_waited and self.time_to_expiry() > 2 * _POLL_SECONDS
        # A token is a time in microseconds. A wrong clock only causes another run, or a longer wait.
        due_for = time.time() - self._parts()[0] / 1e6 - (self.policy.debounce or 0)
        is_overdue = standing.newer > 1 and due_for > _OVERDUE_SECONDS
        if standing.newer and standing.is_adjacent and can_wait and not is_overdue:
            raise self._rejection(is_held=False)

    async def acquire(self, policy: Policy, delivery: Delivery) -> AnyGuard:
        """Acquires the key from `check`, unless its previous holder has covered the message.

        Raises:
            JobRejected: The message is covered, or must be requeued.
        """
        # A line expects that each of its jobs runs.
        is_due = not self._standing.newer and self.requeues >= _POLLS_WITHOUT_TURN
        key, policy = self._key, replace(policy, takes_turns=policy.takes_turns and is_due)
        assert key is not None
        try:
            guard = await acquire(key._client, None, key, policy, delivery)
        except LockHeld as held:
            if not self._parts()[0] and self.stamp != _REPEAT:
                # The message is due, so its change has happened.
                self.stamp = new_stamp(lambda: key, self.work, self.policy)
            raise self._rejection(is_held=True, turn=held.turn) from held.__cause__
        try:
            if self._read(holds_key=True).is_covered:
                raise JobMerged(requeue=False)
        except BaseException:
            await abandon_guard(guard)
            raise
        return guard

    def record_success(self, guard: AnyGuard) -> None:
        """Lets the run cover older messages. Other work may have followed a run that lost its key."""
        if guard._native.is_held() and (token := guard._native.fencing_token) is not None:
            try:
                self._call("record_merged_run", token, self.work)
            except QuorlockError as error:
                mark_own(error)

    def prepare_repeat(self, guard: AnyGuard) -> bool:
        """Returns whether the message must run again, because its run may have overwritten a later run.

        A message is repeated only once, because every run may lose its key, as with `hold_max`.
        """
        if not _has_lost_key(guard) or self.stamp == _REPEAT:
            return False
        self.stamp = _REPEAT
        return True

    def stamp_for_retry(self, guard: AnyGuard) -> object:
        """Returns the stamp of the message's retry, which must run if this run has lost its key."""
        return None if _has_lost_key(guard) and self.stamp != _REPEAT else self.stamp

    def fields(self) -> Fields:
        """Returns the fields that a requeued message must keep."""
        return {STAMP: self.stamp, WAITED: self.has_waited or None}

    def _rejection(self, *, is_held: bool, turn: Turn | None = None) -> JobRejected:
        """Returns the requeue for a message whose key is held, or that gives way to a newer message."""
        newer, debounce, busy_delay = self._standing.newer, self.policy.debounce, self.policy.busy_delay
        poll = _POLL_SECONDS * max(self.requeues / _POLLS_PER_SECOND_OF_DELAY, 1)
        poll = _random.uniform(poll / 2, poll) if takes_turns(busy_delay) else busy_delay
        if not newer:
            number = NO_TURN if turn is None else turn.number
            return JobRejected(requeue=True, turn=Turn(number, poll))
        delay = _GIVE_WAY_SECONDS + (debounce or 0) + (0 if takes_turns(busy_delay) else busy_delay)
        # The second newest message returns soon, so that it can replace a failed run without delay.
        if newer > 1 and (is_held or debounce):
            delay = max(delay, _random.uniform(*_SPARE_SECONDS))
        self.has_waited = newer > 1 or not is_held
        # If every spare expired, a steady stream would never run.
        delay = min(delay, max(self.time_to_expiry() / 2, poll))
        return JobRejected(requeue=True, turn=plain_delay(delay))

    def _parts(self) -> tuple[int, str]:
        """Returns the token and the hash in the stamp. Without a valid stamp, the token is 0."""
        found = _STAMP.fullmatch(self.stamp) if isinstance(self.stamp, str) else None
        # The publisher may compute another key, and the tokens of two keys are not ordered.
        if found is None or self._key is None or found[3] != self._key.name:
            return 0, self.work
        return int(found[1]), found[2]

    def _read(self, *, holds_key: bool) -> _Standing:
        try:
            return _Standing(*self._call("check_request", self._parts()[0], self.work, holds_key))
        except QuorlockError:
            return _Standing()

    def _call(self, method: str, *arguments: object) -> Any:
        assert self._key is not None
        client, terms = self._key._client, (self._key.name, self._parts()[1], self.policy.debounce)
        return client._run(getattr(client._native, method), *terms, *arguments)
