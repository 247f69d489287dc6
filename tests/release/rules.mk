# Tests of installed packages, included by the Makefile at the top.

# A directory with a wheel and npm tarballs to test. By default, the packages are built with the release profile.
PACKAGES ?=
TESTED_PACKAGES := $(or $(PACKAGES),target/tested-packages)
PACKAGE_SUITES := .venv/bin/python3 tests/release/suites.py $(TESTED_PACKAGES)
OLDEST_RUST := $(shell sed -n 's/^rust-version = "\(.*\)"$$/\1/p' Cargo.toml).0

.PHONY: build-packages
build-packages: $(if $(PACKAGES),,$(PYTHON_TOOLS) $(NODE_MODULES)) | $(SERVERS)
	$(if $(PACKAGES),,bash scripts/build-packages.sh $(TESTED_PACKAGES))

.PHONY: test-oldest-frameworks
test-oldest-frameworks: build-packages
	$(PACKAGE_SUITES) oldest-python oldest-node nestjs-12

# The crates that users compile, with all features.
.PHONY: test-oldest-rust
test-oldest-rust:
	rustup run $(OLDEST_RUST) rustc --version || rustup toolchain install $(OLDEST_RUST) --profile minimal --no-self-update
	rustup run $(OLDEST_RUST) cargo build --profile quick --locked --all-features --target-dir target/oldest-rust \
		-p quorlock -p quorlock-cli -p quorlock-python -p quorlock-node -p quorlock-c

.PHONY: test-upgrade-packages
test-upgrade-packages: build-packages
	$(PACKAGE_SUITES) previous-python previous-node
