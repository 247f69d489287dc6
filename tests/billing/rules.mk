# Rules for the billing run, included by the root Makefile. See docs/internals/testing.md.

BILLING := PYTHONPATH=tests/support/python:tests/docs:tests/services .venv/bin/python3 tests/billing

.PHONY: test-billing bench-billing check-billing
test-billing: build-charge-once ## Run a billing job behind long and lost queues in BullMQ and Celery; needs PostgreSQL (ARGS=--help)
	$(BILLING) --short $(ARGS)

bench-billing: build-charge-once ## Compare a billing run with the same run without Quorlock; needs PostgreSQL (ARGS=--help)

# If ARGS names both packages, no release build is needed.
ifeq ($(words $(filter --python --node,$(ARGS))),2)
bench-billing:
	$(BILLING) $(ARGS)
else
bench-billing: bench-wheel release-node
	$(IN_NODE) node scripts/native.mjs release
	trap '$(IN_NODE) node scripts/native.mjs' EXIT; $(BILLING) --python target/bench/wheel/site $(ARGS)
endif

checks: check-billing
check-billing: build-python $(PYTHON_TOOLS) $(DATABASE_DRIVERS)
	$(IN_PYTHON) MYPYPATH=../tests/billing:../tests/billing/plain:../tests/services:../$(CHARGE_ONCE)/celery mypy --cache-dir ../target/mypy-billing ../tests/billing
