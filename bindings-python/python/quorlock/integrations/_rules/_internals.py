"""Checks the private parts of a queue library that an adapter reads because no public hook exists."""

import inspect

from quorlock.errors import ConfigError


def require_locals(library: str, owner: type, method: str, *names: str) -> None:
    """Checks that `method` exists and has the local variables `names`.

    Raises:
        ConfigError: The installed version of `library` has changed the method.
    """
    function = getattr(owner, method, None)
    if function is not None:
        function = inspect.unwrap(function)
        # A tracing library's replacement hides the original.
        if getattr(function, "__globals__", {}).get("__name__") != owner.__module__:
            return
        if {*function.__code__.co_varnames, *function.__code__.co_cellvars} >= set(names):
            return
    raise ConfigError(
        f"this version of {library} is not supported: {owner.__name__}.{method} has changed, so jobs "
        f"could run without their lock or keep it too long. Upgrade Quorlock, or downgrade {library}"
    )
