# Rules of the scenarios, included by the Makefile after the rules of the languages.

# Passed on to the supervisor, e.g. make test-scenarios SCENARIOS="--languages rust,python wait".
SCENARIOS ?=
# If not empty, `engine_only` scenarios also run in every language. This is the default when the release workflow tests a tag.
ALL_LANGUAGES ?= $(filter tag,$(GITHUB_REF_TYPE))

suites: test-scenarios

# Every language plays, so every binding is built first.
.PHONY: test-scenarios
test-scenarios: build-python build-node build-c $(PYTHON_TOOLS) ## Run the scenarios that all languages share (ALL_LANGUAGES=1, SCENARIOS="--languages rust,python wait")
	target/debug/scenarios $(if $(ALL_LANGUAGES),,--short) $(SCENARIOS)

# As many hands as can be on the slots of a semaphore, over a network that jitters; a short form is among the scenarios.
.PHONY: test-limits
test-limits: build-python build-node build-c | $(SERVERS) ## Test semaphores from four languages over a network with jitter
	target/debug/scenarios --cases tests/scenarios/long
