# Rules for the alert rules and the dashboard, included by the root Makefile.

MONITORING := examples/monitoring

# Fails with an installation hint unless the program $(1) is on PATH.
needs-prometheus = @command -v $(1) >/dev/null || \
	{ echo '$(1) is not on PATH. Install Prometheus, for example with `apt-get install prometheus`. On Debian 13, promtool is a separate package.' >&2; exit 1; }

.PHONY: test-alerts
test-alerts: build-python ## Test the alert rules; needs promtool
	$(call needs-prometheus,promtool)
	promtool check rules $(MONITORING)/alerts.yml
	promtool test rules $(MONITORING)/alerts.test.yml
	.venv/bin/python3 -m pytest -q $(MONITORING)/scraped_alerts.py

.PHONY: test-dashboard
test-dashboard: build-payments ## Test the dashboard against the demo; needs prometheus
	$(call needs-prometheus,prometheus)
	.venv/bin/python3 $(MONITORING)/check_queries.py
