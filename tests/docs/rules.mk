# Rules for the tests of docs/quick-start, included by the top-level Makefile.

suites: test-quick-start
checks: check-quick-start

.PHONY: test-quick-start
test-quick-start: build-python build-node build-c $(PYTHON_TOOLS) ## Run the quick starts
	.venv/bin/python3 -m pytest -q -p no:valkey -p no:anyio -p no:cacheprovider tests/docs

.PHONY: check-quick-start
check-quick-start: $(PYTHON_TOOLS)
	$(IN_PYTHON) mypy --cache-dir ../target/mypy-quick-start ../tests/docs
