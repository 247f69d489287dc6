# Rules that run the test suites, included by the root Makefile. See docs/internals/testing.md.

# The short form also shortens the simulation and some repetitions.
TEST_SIZES = QUORLOCK_SEEDS=$(or $(QUORLOCK_SEEDS),$(if $(QUORLOCK_LONG),500,100)) QUORLOCK_COUNTS=$(or $(QUORLOCK_COUNTS),short)
RUNNER = $(TEST_SIZES) QUORLOCK_CARGO_TEST='$(CARGO) test $(TESTED)' python3 -u tests/runner
RUN_ALL = $(RUNNER) --build "$(MAKE) --jobs=4 'CARGO=$(CARGO)' 'BUILT=$(BUILT_WITH_TESTS)' ready $(RUST_TESTS)" $(ARGS)

# The campaign has only long tests.
TESTED_NOW = $(TESTED) $(if $(QUORLOCK_LONG),,--exclude quorlock-campaign)
# The engine is built as a dependency here, and its own tests follow.
BUILT_WITH_TESTS = $(TESTED_NOW) --exclude quorlock --lib $(PROGRAMS) --tests --examples
# Optimizing the engine's unit tests takes far longer than running them.
ENGINE_UNIT_TESTS := -p quorlock --lib --all-features --locked $(UNOPTIMIZED)

# Cargo's list of the test programs, which the runner reads.
RUST_TESTS := target/rust-tests.json
LIST_TESTS = $(CARGO) test --no-run --message-format=json-render-diagnostics
$(RUST_TESTS): languages
	@$(LIST_TESTS) $(TESTED_NOW) --exclude quorlock >$@
	@$(LIST_TESTS) $(TESTED_NOW) --test '*' >>$@
	@$(LIST_TESTS) $(ENGINE_UNIT_TESTS) >>$@

# Cargo would rebuild the Node.js addon if this variable differed between the build and the tests.
test test-long test-rust: export NAPI_TYPE_DEF_TMP_FOLDER := $(CURDIR)/$(NODE_TYPES)

.PHONY: test
test: prerequisites-test ## Test every feature in every language (ARGS="celery node/mutex" selects files)
	@$(RUN_ALL)

.PHONY: test-long
test-long: export QUORLOCK_LONG := 1
test-long: prerequisites-test all-servers ## Also run campaigns, injected bugs, time limits and other server versions; needs `make install-servers`
	@$(RUN_ALL)

# MAKEFLAGS is cleared because rustc cannot reach make's job server, and would print a warning.
.PHONY: test-rust
test-rust: export RUST_TEST_THREADS ?= 6
test-rust: $(if $(QUORLOCK_LONG),hiredis) | $(SERVERS) ## Test the engine, the command and the C library with Cargo (ARGS="--test faults restart_guard")
	MAKEFLAGS= $(TEST_SIZES) $(CARGO) test --no-fail-fast $(TESTED) $(ARGS) \
		$(if $(QUORLOCK_LONG),$(if $(filter --,$(ARGS)),,--) --include-ignored $$(bash tests/runner/unsupported.sh))

.PHONY: test-python
test-python: build-python $(PYTHON_LIBRARIES) ## Test the Python package (ARGS="celery" selects files)
	@$(RUNNER) --suite python $(ARGS)

# `make check` checks the types.
NODE_TESTS := bindings-node/build/.compiled
ready: $(NODE_TESTS)
$(NODE_TESTS): $(NODE_COMPILED) bindings-node/tsconfig.test.json $(shell find bindings-node/test)
	@echo 'compiling the Node.js tests'
	@$(IN_NODE) $(NPM) run --silent build-tests -- --noCheck --isolatedModules
	@touch $@

.PHONY: test-node
test-node: $(NODE_TESTS) | $(SERVERS) ## Test the Node.js package (ARGS="bullmq" selects files)
	@$(RUNNER) --suite node $(ARGS)

# If not empty, `engine_only` scenarios also run in every language. This is the default in the Release workflow.
export ALL_LANGUAGES ?= $(filter Release,$(GITHUB_WORKFLOW))

.PHONY: test-scenarios
test-scenarios: build-python build-node build-c $(PYTHON_LIBRARIES) ## Run the scenarios that all languages share (ALL_LANGUAGES=1, SCENARIOS="--languages rust,python wait")
	target/debug/scenarios $(if $(ALL_LANGUAGES),,--short) $(SCENARIOS)

.PHONY: test-payments
test-payments: build-payments $(PYTHON_LIBRARIES) ## Test the payments demo
	@$(RUNNER) --suite payments $(ARGS)

.PHONY: test-quick-start
test-quick-start: build-python build-node build-c $(PYTHON_LIBRARIES) ## Run the quick starts
	@$(RUNNER) --suite quick-start $(ARGS)

checks: check-runner
.PHONY: check-runner
check-runner: $(PYTHON_TOOLS)
	$(IN_PYTHON) mypy --cache-dir ../target/mypy-runner --exclude /test_ ../tests/runner
