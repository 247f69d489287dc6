# Rules for the scenarios, included by the Makefile after the rules of the languages.

# Arguments for the scenario runner, for example: make test-scenarios SCENARIOS="--languages rust,python wait".
SCENARIOS ?=

# Tests semaphores under maximum contention. The regular scenarios include a short version.
.PHONY: test-limits
test-limits: build-python build-node build-c | $(SERVERS) ## Test semaphores from four languages over a network with jitter
	target/debug/scenarios --cases tests/scenarios/long
