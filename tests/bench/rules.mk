# Rules for the benchmarks, included by the Makefile after the rules of the languages.

# The server for all benchmarks, as a path or a name on PATH. Default: the pinned servers.
BENCH_SERVER ?=
# A directory with packages of the current version, such as target/release-packages. Default: build the packages.
BENCH_PACKAGES ?=
# A release build of the program quorlock-bench. Default: build the program.
BENCH_ENGINE ?=
# Earlier releases in addition to the previous release. Each is a commit, or NAME=DIRECTORY for built packages.
BENCH_EARLIER ?=
# The previous release. An empty value leaves it out.
BENCH_PREVIOUS ?= $(shell grep -v '^\#' tests/servers/release-before)

ifneq ($(and $(BENCH_SERVER),$(filter bench bench-%,$(MAKECMDGOALS))),)
export QUORLOCK_SERVER_UNDER_TEST := $(or $(shell command -v '$(BENCH_SERVER)'),$(error BENCH_SERVER: $(BENCH_SERVER) not found))
export QUORLOCK_VALKEY_SERVER := $(QUORLOCK_SERVER_UNDER_TEST)
$(info server: $(shell '$(QUORLOCK_SERVER_UNDER_TEST)' --version))
endif

BENCHMARKS := bench-engine bench-node bench-python bench-c bench-jobs bench-limits bench-fleet bench-repair bench-billing \
	bench-server-load
$(BENCHMARKS): export QUORLOCK_LONG := 1

# Benchmarks ignore installed servers, so that their results stay comparable. Only bench-engine also measures Redis.
ifeq ($(BENCH_SERVER),)
$(BENCHMARKS): export QUORLOCK_VALKEY_SERVER := $(or $(QUORLOCK_VALKEY_SERVER),$(CURDIR)/$(VALKEY)-pinned)
$(BENCHMARKS): pinned-server
bench-engine: bench-servers
endif

.PHONY: pinned-server bench-servers
pinned-server: | $(SERVERS)
	@bash scripts/fetch-servers.sh pinned

bench-servers: pinned-server
	@bash scripts/servers.sh show

.PHONY: bench-engine
bench-engine: | $(SERVERS) ## Benchmark the Rust engine (ARGS=--help)
	$(if $(BENCH_ENGINE),,$(CARGO) build --release --locked -p quorlock-bench)
	.venv/bin/python3 tests/bench/compare/engine.py '$(or $(BENCH_ENGINE),target/release/quorlock-bench)' $(ARGS)

# Compares the packages of a language with earlier releases and peers: $(call COMPARE,LANGUAGE,PACKAGES).
COMPARE = .venv/bin/python3 tests/bench/compare/main.py $(1) --packages '$(or $(BENCH_PACKAGES),$(2))' \
	$(addprefix --earlier ,$(BENCH_EARLIER) $(BENCH_PREVIOUS)) $(ARGS)
UNLESS_PACKAGES = $(if $(BENCH_PACKAGES),,$(1))

.PHONY: bench-node
bench-node: $(NODE_MODULES) $(call UNLESS_PACKAGES,package-node) | $(SERVERS) ## Compare the Node.js package with other libraries and the previous release
	$(call COMPARE,node,target/npm)

# The peers need an older redis-py than the tests, so they are not installed in .venv.
PYTHON_PEERS := target/python-peers/.ready

$(PYTHON_PEERS): tests/bench/python/peers.txt $(VENV) | $(PYTHON_TOOLS)
	.venv/bin/python3 -m pip install --quiet --upgrade --target $(@D) --requirement $<
	@touch $@

.PHONY: bench-wheel
bench-wheel: $(PYTHON_TOOLS)
	rm -rf target/bench/wheel
	$(IN_PYTHON) maturin build --release --locked --quiet --out ../target/bench/wheel
	.venv/bin/python3 -m pip install --quiet --no-deps --target target/bench/wheel/site target/bench/wheel/*.whl

.PHONY: bench-python
bench-python: $(PYTHON_TOOLS) $(PYTHON_PEERS) $(call UNLESS_PACKAGES,bench-wheel) ## Compare the Python package with other libraries and the previous release
	$(call COMPARE,python,target/bench/wheel)

.PHONY: bench-c
bench-c: $(call UNLESS_PACKAGES,package-c) | $(SERVERS) ## Compare the C library with the previous release
	$(call COMPARE,c,$(C_BUILT)/prefix)

# Publishing and running jobs, e.g. make bench-jobs ARGS="--row 'pass, 3 servers'".
.PHONY: bench-jobs
bench-jobs: $(NODE_MODULES) $(PYTHON_TOOLS) $(call UNLESS_PACKAGES,package-node bench-wheel) | $(SERVERS) ## Benchmark publishing and running jobs in BullMQ and Celery (ARGS=--help)
	.venv/bin/python3 tests/bench/compare/jobs.py --node '$(or $(BENCH_PACKAGES),target/npm)' \
		--python '$(or $(BENCH_PACKAGES),target/bench/wheel)' $(ARGS)

# Each part measures its rows of docs/internals/benchmarks.md, and stores them. ARGS="--row …" repeats one row.
PUBLISHED_PARTS := $(addprefix bench-published-,python node c engine jobs)
.PHONY: $(PUBLISHED_PARTS)
$(PUBLISHED_PARTS): bench-published-%:
	$(MAKE) --no-print-directory bench-$* BENCH_PREVIOUS= BENCH_EARLIER= \
		ARGS="--published --json tests/bench/results/$*.json $(ARGS)"

# With one server selected, the Rust benchmark does not measure Redis.
bench-published-engine: export BENCH_SERVER := $(or $(BENCH_SERVER),$(CURDIR)/$(VALKEY)-pinned)
bench-published-engine: $(if $(BENCH_SERVER),,pinned-server)

# The parts run one after another, even with `make -j`.
.PHONY: bench-published bench-tables check-bench-tables
bench-published: ## Measure and store the published lock benchmarks, and update the pages
	for part in $(PUBLISHED_PARTS) bench-tables; do $(MAKE) --no-print-directory $$part; done

bench-tables: ## Write the stored benchmark results into the pages
	python3 tests/bench/tables.py

checks: check-bench-tables
check-bench-tables: $(PYTHON_TOOLS)
	.venv/bin/python3 tests/bench/tables.py --check
	$(IN_PYTHON) mypy --cache-dir ../target/mypy-bench-tables ../tests/bench/tables.py

LIMITS_BENCH := .venv/bin/python3 tests/bench/python/limits.py

# Only this benchmark installs the controls for rates.
RATE_PEERS := $(addprefix target/rate-peers/,node/.ready python/.ready)

target/rate-peers/node/.ready: tests/bench/rules.mk
	$(NPM) install --loglevel=error --no-save --ignore-scripts --prefix $(@D) rate-limiter-flexible@11.10.0
	@touch $@

target/rate-peers/python/.ready: tests/bench/python/rate-peers.txt $(VENV) | $(PYTHON_TOOLS)
	rm -rf $(@D)
	.venv/bin/python3 -m pip install --quiet --no-deps --target $(@D) --requirement $<
	@touch $@

# Limits and rates per key in BullMQ and Celery, e.g. make bench-limits ARGS="Celery uneven", or ARGS=rate.
# Requeues are limited by CPU time, so the workers use release builds.
.PHONY: bench-limits
bench-limits: release-node bench-wheel $(RATE_PEERS) ## Benchmark limits and rates per key in BullMQ and Celery
	$(IN_NODE) node scripts/native.mjs release
	trap '$(IN_NODE) node scripts/native.mjs' EXIT; PYTHONPATH="$(CURDIR)/target/bench/wheel/site" $(LIMITS_BENCH) $(ARGS)

# It mostly counts, so it does not need an optimized build.
.PHONY: bench-merging
bench-merging: build-python $(PYTHON_LIBRARIES) ## Count the runs, deliveries and commands of merged requests in Celery and Dramatiq
	PYTHONPATH=tests/support/python:tests/services .venv/bin/python3 tests/bench/merging.py

checks: check-bench-merging
.PHONY: check-bench-merging
check-bench-merging: build-python $(PYTHON_TOOLS)
	$(IN_PYTHON) MYPYPATH=../tests/services mypy --cache-dir ../target/mypy-bench-merging ../tests/bench/merging.py

# It counts the server's instructions, so it needs neither an optimized build nor idle cores.
.PHONY: bench-server-load
bench-server-load: build-python $(PYTHON_LIBRARIES) $(NODE_MODULES) ## Count the server's instructions for a free lock and a merged job; needs Valgrind
	PYTHONPATH=tests/support/python .venv/bin/python3 tests/bench/compare/server_load.py

# The wheel includes the command, e.g. make bench-repair ARGS="--servers 5 --rounds 1".
.PHONY: bench-repair
bench-repair: bench-wheel ## Benchmark forgetting and freeing 100,000 jobs among a million records
	PYTHONPATH="$(CURDIR)/target/bench/wheel/site" .venv/bin/python3 tests/bench/python/repair.py $(ARGS)

FLEET_BENCH := .venv/bin/python3 tests/bench/compare/fleet.py

# Up to 1,000 waiters for each lock type, e.g. make bench-fleet ARGS="--row 'idle, 100'".
.PHONY: bench-fleet
bench-fleet: $(NODE_MODULES) $(call UNLESS_PACKAGES,package-node) | $(SERVERS) ## Benchmark up to 1,000 waiters
	$(FLEET_BENCH) --packages '$(or $(BENCH_PACKAGES),target/npm)' $(ARGS)
