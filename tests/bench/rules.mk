# Rules of the benchmarks that need more than one language, included by the Makefile after the rules of the languages.

LIMITS_BENCH := .venv/bin/python3 tests/bench/python/limits.py

# Limits per key in BullMQ and Celery, e.g. make bench-limits ARGS="Celery bursts". The jobs sleep, so debug builds suffice.
.PHONY: bench-limits
bench-limits: build-python build-node $(PYTHON_TOOLS)
	$(LIMITS_BENCH) $(ARGS)

suites: test-bench-limits

# The short form checks only counts, so it also passes on a busy machine.
.PHONY: test-bench-limits
test-bench-limits: build-python build-node $(PYTHON_TOOLS)
	$(LIMITS_BENCH) --short
