"""Creates the metrics and spans of `quorlock.prometheus` and `quorlock.opentelemetry`."""
