"""The result of `instrument` in `quorlock.prometheus` and `quorlock.opentelemetry`."""

from collections.abc import Callable


class Instrumentation:
    """A client's connection to a monitoring library. It stays active if you discard this object."""

    def __init__(self, undo: Callable[[], None]) -> None:
        self._undo: Callable[[], None] | None = undo

    def uninstrument(self) -> None:
        """Stops recording for the client. Repeated calls do nothing.

        Counters and histograms keep their values, and the gauges no longer include the client. The span
        of a lock that is still held ends normally.
        """
        undo, self._undo = self._undo, None
        if undo is not None:
            undo()
