# Rules of what those who install packages rely on, included by the Makefile at the top.

TRUST_TOOLS := .venv/.trust-tools-ready

$(TRUST_TOOLS): scripts/release/requirements.txt | $(SERVERS)
	.venv/bin/python3 -m pip install --quiet --requirement $<
	@touch $@

checks: check-dependencies check-packing check-targets

# Licences, registries and duplicates; with CHECKS=advisories known vulnerabilities, whose list is fetched for it.
CHECKS ?= bans licenses sources
.PHONY: check-dependencies
check-dependencies: $(TRUST_TOOLS) ## Check licences and duplicate crates (CHECKS=advisories lists known vulnerabilities)
	.venv/bin/cargo-deny check --hide-inclusion-graph $(CHECKS)

.PHONY: check-packing
check-packing: $(TRUST_TOOLS)
	.venv/bin/python3 tests/release/packing.py

# For every platform that has packages.
.PHONY: check-targets
check-targets: ## Compile for every packaged platform
	bash scripts/release/check-targets.sh

# After a change of a workflow. Needs Go, which fetches one of the two.
.PHONY: check-workflows
check-workflows: | $(SERVERS) ## Lint the GitHub workflows; needs Go
	.venv/bin/python3 -m pip install --quiet zizmor==1.30.1
	.venv/bin/zizmor --offline --persona=pedantic .github
	go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

# Without root, and without Rust on PATH.
.PHONY: test-release
test-release: $(TRUST_TOOLS) ## Take locks with what `make release` made, for each kind of Linux and under Wine
	rm -rf target/release-trial/c && mkdir -p target/release-trial/c
	tar -xzf target/release-packages/libquorlock-*-linux-x64-gnu.tar.gz --strip-components=1 -C target/release-trial/c
	bash bindings-c/install/use.sh target/release-trial/c
	server=$$(echo $(VALKEY)); \
	.venv/bin/python3 tests/release/installed.py target/release-packages "$$server" && \
	.venv/bin/python3 tests/release/elsewhere.py target/release-packages "$$server" && \
	.venv/bin/python3 tests/release/windows.py target/release-packages "$$server" && \
	.venv/bin/python3 tests/release/linked.py target/release-packages
