# Rules for examples/charge-once, included by the root Makefile.

CHARGE_ONCE := examples/charge-once
CHARGE_ONCE_PYTHON := .venv/.charge-once-ready
CHARGE_ONCE_NODE := $(addprefix target/charge-once/,bullmq/.built nestjs/.built)

$(CHARGE_ONCE_PYTHON): examples/charge-once/celery/requirements.txt $(PYTHON_CONSTRAINTS) $(VENV) | $(PYTHON_LIBRARIES)
	@bash scripts/venv.sh install $< $@

.PRECIOUS: target/charge-once/%/.installed
target/charge-once/%/.installed: $(CHARGE_ONCE)/%/package-lock.json
	mkdir -p $(@D) && cp $(<D)/package*.json $(@D)
	cd $(@D) && $(NPM) ci --include=dev --no-fund --no-audit --loglevel=error
	@touch $@

# Quorlock is copied, because a link would load this clone's BullMQ and NestJS instead of the project's versions.
# The compiler checks the types of both projects.
target/charge-once/%/.built: target/charge-once/%/.installed $(NODE_COMPILED) \
		$(wildcard $(addprefix $(CHARGE_ONCE)/,*/*.mjs */src/*.ts */tsconfig.json))
	cd $(@D) && rm -rf *.mjs src dist node_modules/quorlock && mkdir node_modules/quorlock
	cp -R bindings-node/dist bindings-node/package.json $(@D)/node_modules/quorlock
	ln -s ../../../../../bindings-node/native $(@D)/node_modules/quorlock/native
	cp -R $(wildcard $(addprefix $(CHARGE_ONCE)/$*/,*.mjs src tsconfig.json)) $(@D)
	cd $(@D) && node_modules/.bin/tsc
	@touch $@

.PHONY: build-charge-once
build-charge-once: build-python build-node $(DATABASE_DRIVERS) $(CHARGE_ONCE_PYTHON) $(CHARGE_ONCE_NODE) | $(SERVERS)

# conda-forge has no PgBouncer, so Debian's package is unpacked like MariaDB's.
PGBOUNCER := target/pgbouncer
DOWNLOAD_PGBOUNCER := apt-get download --quiet pgbouncer \
	$$(apt-get install --simulate --no-install-recommends pgbouncer | awk '/^Inst lib/ { print $$2 }')
install-services: $(if $(shell PATH=$$PATH:/usr/sbin command -v pgbouncer),,$(PGBOUNCER)/.ready)
$(PGBOUNCER)/.ready:
	@command -v apt-get >/dev/null || \
		{ echo 'pgbouncer is not on PATH. Install PgBouncer with your package manager.' >&2; exit 1; }
	rm -rf $(PGBOUNCER) && mkdir -p $(PGBOUNCER)
	cd $(PGBOUNCER) && { $(DOWNLOAD_PGBOUNCER) || { apt-get update --quiet && $(DOWNLOAD_PGBOUNCER); }; }
	cd $(PGBOUNCER) && for package in *.deb; do dpkg -x "$$package" . && rm "$$package"; done
	@touch $@

run-services: build-charge-once

.PHONY: test-charge-once
test-charge-once: build-charge-once build-packages ## Install each project of examples/charge-once from packages, and bill 2,000 payments under faults (PACKAGES=DIRECTORY skips the build)
	QUORLOCK_LONG=1 CHARGE_ONCE_PACKAGES="$(abspath $(TESTED_PACKAGES))" \
		.venv/bin/python3 -m pytest tests/services/test_charge_once_faults.py $(ARGS)

# Building the Node.js projects checks their types. check-python checks the Python files.
checks: build-charge-once
check-python check-services check-billing: $(CHARGE_ONCE_PYTHON)
check-services: export MYPYPATH := ../$(CHARGE_ONCE)/tools
