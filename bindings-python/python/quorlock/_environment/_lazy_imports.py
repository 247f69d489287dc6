"""Keeps the package's own imports eager if a program makes all imports lazy.

A lazy import runs when its name is first used. That can be in a finalizer during interpreter shutdown,
in a signal handler or in a forked child, where an import fails or deadlocks. Some modules also
register exit handlers, fork hooks or Celery signals when they are imported.
"""

import sys


def opt_out() -> None:
    """Exempts this package from `-X lazy_imports=all`. Other imports keep the program's own filter."""
    if sys.get_lazy_imports() != "all":
        return
    previous = sys.get_lazy_imports_filter()

    def is_lazy(importer: str | None, name: str, fromlist: tuple[str, ...] | None) -> bool:
        if isinstance(importer, str) and importer.partition(".")[0] == "quorlock":
            return False
        return previous is None or previous(importer, name, fromlist)

    sys.set_lazy_imports_filter(is_lazy)
