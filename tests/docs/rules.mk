# Rules for the tests of docs/quick-start.md, included by the root Makefile.

checks: check-quick-start

# Only the long tests use BullMQ's Python client.
PYTHON_BULLMQ := target/python-bullmq/.ready
ready test-quick-start: $(if $(QUORLOCK_LONG),$(PYTHON_BULLMQ))

$(PYTHON_BULLMQ): tests/docs/requirements.txt $(VENV) | $(PYTHON_LIBRARIES)
	rm -rf $(@D)
	.venv/bin/python3 -m pip install --quiet --no-compile --disable-pip-version-check --no-deps --target $(@D) --requirement $<
	@touch $@

.PHONY: check-quick-start
check-quick-start: $(PYTHON_TOOLS)
	$(IN_PYTHON) mypy --cache-dir ../target/mypy-quick-start --exclude /test_ ../tests/docs
