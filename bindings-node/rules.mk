# Rules of the Node binding, included by the Makefile at the top.

NPM ?= npm
NODE_MODULES := node_modules/.package-lock.json
IN_NODE := cd bindings-node &&

checks: check-node
suites: test-node

# Everything npm needs, from the lock file.
$(NODE_MODULES): package-lock.json
	$(NPM) ci --no-fund --no-audit --loglevel=error
	@touch $@

# The native module and dist/, for tests, examples and whatever else uses the package here.
.PHONY: build-node
build-node: languages $(NODE_MODULES) ## Build the Node.js package for use in this clone
	$(IN_NODE) node scripts/native.mjs
	$(IN_NODE) $(NPM) run --silent build

.PHONY: check-node
check-node: lint-node build-node ## Check only Node.js
	$(IN_NODE) $(NPM) run --silent check
	node tests/release/node.mjs

.PHONY: test-node
test-node: build-node | $(SERVERS) ## Test the Node.js package
	$(IN_NODE) $(NPM) run --silent test

# Hundreds of terminated workers and ended processes.
.PHONY: stress-node
stress-node: export QUORLOCK_TERMINATIONS ?= 480
stress-node: export QUORLOCK_EXITS ?= 50
stress-node: build-node | $(SERVERS) ## Terminate hundreds of Node.js worker threads and processes
	$(IN_NODE) $(NPM) run --silent test

# The long form of the schedule tests. The other bindings add their prerequisites.
.PHONY: test-schedules test-schedules-node
test-schedules: test-schedules-node ## Run real schedulers on four replicas for 100 firings, with random kills
test-schedules-node: build-node | $(SERVERS)
	$(IN_NODE) $(NPM) run --silent build-tests
	$(IN_NODE) QUORLOCK_FIRINGS=100 node --enable-source-maps --test --test-timeout=600000 build/test/schedule-fleet.test.js

# The engine as WebAssembly, where the loader finds it. Not part of `test`: it needs the Rust
# target wasm32-wasip1.
.PHONY: wasm
wasm: ## Build the engine as WebAssembly, for the npm package
	bash scripts/wasm/cargo.sh build --profile wasm -p quorlock-node --lib
	node bindings-node/scripts/wasm.mjs target/wasm/wasm32-wasip1/wasm/quorlock_node.wasm

# workerd, Deno and Bun, which only `test-wasm` needs.
RUNTIMES := tests/support/runtimes/node_modules/.package-lock.json
$(RUNTIMES): tests/support/runtimes/package-lock.json
	cd $(<D) && $(NPM) ci --loglevel=error
	@touch $@

# The package's tests on it, and the scenarios beside clients in Rust.
.PHONY: test-wasm
test-wasm: export QUORLOCK_ENGINE := webassembly
test-wasm: build-node build-python build-c wasm $(RUNTIMES) | $(SERVERS) ## Test the WebAssembly engine in Node.js, workerd, Deno and Bun; downloads about 400 MB
	$(IN_NODE) $(NPM) run --silent test-wasm
	target/debug/scenarios --languages rust,node

package: package-node

# The native module as released, where `build-node` puts the one for tests.
.PHONY: release-node
release-node: export NAPI_TYPE_DEF_TMP_FOLDER := $(CURDIR)/$(NODE_TYPES)
release-node: build-node
	$(CARGO) build --release --locked -p quorlock-node
	$(IN_NODE) node scripts/native.mjs release

# The npm packages in target/npm, tried in a clean folder.
.PHONY: package-node
package-node: release-node wasm ## Build and test the npm packages
	$(IN_NODE) node scripts/package.mjs
	$(IN_NODE) node scripts/native.mjs

# Not part of `test`: the tools come from the registry, some hundred MB of them.
.PHONY: test-bundlers
test-bundlers: package-node | $(SERVERS) ## Take a lock with each tool of the table in docs/install.md (ARGS="Next.js Deno")
	node tests/release/bundlers.mjs target/npm $(ARGS)
