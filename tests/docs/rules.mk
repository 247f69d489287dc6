# Rules for the tests of docs/quick-start.md, included by the root Makefile.

checks: check-quick-start

.PHONY: check-quick-start
check-quick-start: $(PYTHON_TOOLS)
	$(IN_PYTHON) mypy --cache-dir ../target/mypy-quick-start ../tests/docs
