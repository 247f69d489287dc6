# Rules for the tests with real services, included by the root Makefile. See README.md in this directory.

SERVICES := target/services
# Celery 5.5 handles RabbitMQ's delayed delivery differently from the version in .venv.
OLD_CELERY := target/celery-5.5.3

checks: check-services

.PHONY: check-services
check-services: build-python $(PYTHON_TOOLS)
	$(IN_PYTHON) mypy ../tests/services

.PHONY: install-services
install-services: $(SERVICES)/.ready

$(SERVICES)/.ready: tests/services/packages.txt
	@command -v micromamba >/dev/null || \
		{ echo 'micromamba is not on PATH. See tests/services/README.md for how to install the services.' >&2; exit 1; }
	rm -rf $(SERVICES)
	micromamba create --yes --quiet --prefix $(CURDIR)/$(SERVICES) --override-channels --channel conda-forge --file $<
	@touch $@

$(OLD_CELERY): | $(PYTHON_TOOLS)
	.venv/bin/python3 -m pip install --quiet --no-deps --target $@ celery==5.5.3 kombu==5.5.4

.PHONY: run-services
run-services: build-python $(PYTHON_TOOLS) $(OLD_CELERY)
	PYTHONPATH=bindings-python/tests .venv/bin/python3 -m pytest tests/services $(ARGS)
