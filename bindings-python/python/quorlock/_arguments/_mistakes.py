"""Warns once about values and calls that are valid, but are probably mistakes.

The warnings are logged, because `warnings.warn` would stop a working program under `-W error`.
"""

import logging
import re
from collections.abc import Iterable
from typing import Any

from quorlock._option_types import TTL_MAX_SECONDS
from quorlock.errors import excerpt

__all__: list[str] = []

# Matches %s, %05d and %(name)s, but not percent-encoding such as %d0.
_PRINTF = r"%\(\w+\)[\d.]*[a-z]|%(?:0\d)?[sdir](?![0-9A-Za-z])"

_logged: set[str] = set()


def warn_of_milliseconds(ttl: object) -> None:
    """Warns if `ttl` is a typical number of milliseconds, such as 30000, but not 3600 or 18000."""
    if not isinstance(ttl, (int, float)) or not 1000 <= ttl <= TTL_MAX_SECONDS:
        return
    if ttl % 500 == 0 and ttl % 3600 != 0:
        _warn_once(
            f"ttl={ttl:g} is in seconds, so a crashed holder would block the lock for {ttl / 60:.0f} "
            f"minutes. For {ttl:g} milliseconds, pass ttl={ttl / 1000:g}. If the long TTL is intended, "
            "pass a timedelta"
        )


def warn_of_placeholder(template: str, unused_parameters: Iterable[str]) -> None:
    """Warns if a key has a placeholder that `str.format` does not replace."""
    named = (rf"\${name}\b|<(?:\w+:)?{name}>|\{{\{{ ?{name} ?\}}\}}" for name in unused_parameters)
    # A format spec, as in {day:%Y-%m-%d}, is not literal text.
    found = re.search("|".join([_PRINTF, *named]), re.sub(r"\{[^{}]*:[^{}]*\}", " ", template))
    if found is not None:
        _warn_once(
            f"the key {excerpt(template)!r} contains {excerpt(found[0])!r}, which is not replaced with "
            "an argument, so calls with different values share one lock. Put the parameter's name in "
            'braces, as in "customer:{customer_id}"'
        )


def warn_of_shifted_arguments(template: str, function: object) -> None:
    """Warns once per function that its key reads an argument whose position is uncertain."""
    name = getattr(function, "__qualname__", type(function).__name__)
    _warn_once(
        f"the key {excerpt(template)!r} of {name} may read the wrong argument and lock the wrong name, "
        "because a decorator may change the positions of the arguments. Use a key function that takes "
        "the caller's arguments, without self, or pass the arguments by keyword"
    )


def warn_of_bare_guard(guard: Any) -> None:
    """Warns once per process that a direct call shares a guard that no block has entered."""
    statement = "async with" if hasattr(guard, "__aenter__") else "with"
    _warn_once(
        f"a direct call of a job shares the lock on {guard.resource!r}, because this thread or task "
        f"acquired the lock earlier without `{statement}`. If that guard was passed to another thread "
        f"or task, both now run concurrently. Enter `{statement} guard:` in the thread or task that "
        "uses the lock",
        topic="bare guard",
    )


def warn_of_nested_skip(function: Any, guard: Any) -> None:
    """Warns once per function that a call was skipped because its own caller holds the lock."""
    # A partial or a callable object has no name, and its `repr` could contain secrets.
    named: Any = function if hasattr(function, "__qualname__") else function.__class__
    name = f"{named.__module__}.{named.__qualname__}"
    _warn_once(
        f"{name} was skipped, because an enclosing call or `with` block holds its lock on "
        f'{guard.resource!r}. With when_held="skip", such a nested call never runs. Move the work to a '
        "function without @client.locked and call that function, or use a different key",
        topic=f"nested skip of {name}",
    )


def warn_of_old_version(distribution: str, oldest: str) -> None:
    """Warns if the library of an optional integration is older than version `oldest`."""
    # This import is slow, and only the integrations need it.
    from importlib import metadata

    try:
        installed = metadata.version(distribution)
    except metadata.PackageNotFoundError:
        # A bundled application may have no package metadata.
        return
    if installed and _numbers(installed) < _numbers(oldest):
        _warn_once(
            f"{distribution} {installed} is not supported, and its Quorlock integration may not work "
            f"correctly. Upgrade it with: pip install '{distribution}>={oldest}'"
        )


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def _warn_once(message: str, topic: str | None = None) -> None:
    topic = topic or message
    if topic not in _logged:
        _logged.add(topic)
        logging.getLogger("quorlock").warning("%s", message)
