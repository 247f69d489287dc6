# Rules for the Python binding, included by the root Makefile.
# The python3 on PATH creates .venv, and pip installs the tools there.

PYTHON_TOOLS := .venv/.python-tools-ready
ready: $(PYTHON_TOOLS)
$(PYTHON_TOOLS): | $(SERVERS)
IN_PYTHON := cd bindings-python && VIRTUAL_ENV="$(CURDIR)/.venv" PATH="$(CURDIR)/.venv/bin:$$PATH"

checks: check-python
package: package-python

$(PYTHON_TOOLS): bindings-python/requirements-dev.txt $(VENV)
	@bash scripts/venv.sh install $< $@

# .venv imports the package from its source directory, which also contains the compiled module.
.PHONY: build-python
build-python: languages | $(SERVERS) ## Build the Python package for use in .venv
	@echo "$(CURDIR)/bindings-python/python" >"$$(.venv/bin/python3 -c 'import site; print(site.getsitepackages()[0])')/quorlock.pth"
	@# With PYTHONDONTWRITEBYTECODE, every test process would otherwise compile the package again.
	@.venv/bin/python3 -m compileall -q --invalidation-mode checked-hash bindings-python/python/quorlock

.PHONY: check-python
check-python: released-commit lint-python build-python $(PYTHON_TOOLS) ## Check only Python
	$(IN_PYTHON) python3 ../tests/release/compare.py python
	$(IN_PYTHON) lint-imports --no-cache --no-logo
	bash scripts/check-python-types.sh
	$(IN_PYTHON) mypy tests/*.py
	$(IN_PYTHON) mypy tests/integrations
	$(IN_PYTHON) mypy ../tests/scenarios/drivers/python
	$(IN_PYTHON) mypy ../tests/bench/python
	$(IN_PYTHON) MYPYPATH=../tests/bench/compare mypy ../tests/bench/compare
	$(IN_PYTHON) basedpyright --level error
	cd bindings-python/python && "$(CURDIR)/.venv/bin/python3" -m mypy.stubtest quorlock --allowlist ../stubtest-allowlist.txt --mypy-config-file ../pyproject.toml

# Writes the wheel and the source distribution to target/python-dist, and tests each in an empty directory.
.PHONY: package-python
package-python: $(PYTHON_TOOLS) ## Build and test the wheel
	$(IN_PYTHON) bash package.sh

# Four replicas each of APScheduler and Celery beat, with 100 firings and random kills.
test-schedules: test-schedules-python
.PHONY: test-schedules test-schedules-python
test-schedules-python: build-python $(PYTHON_TOOLS)
	$(IN_PYTHON) QUORLOCK_FIRINGS=100 python3 -m pytest --capture=no tests/integrations/test_schedule_fleet.py

# The directory that contains the previous release's package.
PREVIOUS_PYTHON ?= target/previous-python

target/previous-python: tests/servers/release-before | $(PYTHON_TOOLS)
	rm -rf $@
	packages=$$(bash scripts/package-commit.sh "$$(sed -n '$$p' $<)" python) && \
		.venv/bin/python3 -m pip install --quiet --no-index --target $@ "$$packages"/*.whl

test-upgrade-queue: test-upgrade-queue-python
.PHONY: test-upgrade-queue test-upgrade-queue-python
test-upgrade-queue-python: build-python $(PYTHON_TOOLS) $(PREVIOUS_PYTHON) | $(SERVERS)
	QUORLOCK_PREVIOUS="$(PREVIOUS_PYTHON)" .venv/bin/python3 -m pytest tests/release/mixed-queue
