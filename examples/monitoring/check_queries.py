"""Checks the dashboard and the alert rules against a real Prometheus that scrapes the payments demo.

Every dashboard query must return a number. Every alert rule must evaluate without an error, and must use
only series that the demo exports. The failures that the demo injects must fire their alerts.
"""

from __future__ import annotations

import json
import math
import re
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/support/python"))

from polling import wait_until
from servers import free_port

HERE = Path(__file__).resolve().parent
DEMO = HERE.parent / "payments/demo"
START_SECONDS = 60
DEMO_SECONDS = 600
GRAFANA_VARIABLES = {"$job": "payments", "$__rate_interval": "10s", "$__range": "5m"}
# The demo suspends a lock holder, and restarts a server without its data.
EXPECTED_ALERTS = {"QuorlockLockLost", "QuorlockNodeLostData"}


class Prometheus:
    """A client of the HTTP API."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._since = time.time()
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def get(self, path: str, **parameters: object) -> Any:
        """Returns the `data` field of the response. Exits if Prometheus rejects a query."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with self._opener.open(url, timeout=30) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            if error.code in (400, 422):
                sys.exit(f"invalid query {parameters}: {error.read().decode()}")
            raise

    def values(self, query: str) -> list[float]:
        """Returns the finite values that the query has had since Prometheus started."""
        data = self.get("query_range", query=query, start=self._since, end=time.time(), step=1)
        values = (float(value) for series in data["result"] for _, value in series["values"])
        return [value for value in values if math.isfinite(value)]


@contextmanager
def running_prometheus(directory: Path, targets: Path) -> Iterator[Prometheus]:
    """Runs Prometheus on a loopback port. It scrapes the addresses in the file `targets`."""
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(HERE / "alerts.yml")],
        "scrape_configs": [{"job_name": "payments", "file_sd_configs": [{"files": [str(targets)]}]}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    address = f"127.0.0.1:{free_port()}"
    command = [
        "prometheus",
        f"--config.file={directory / 'prometheus.yml'}",
        f"--storage.tsdb.path={directory / 'data'}",
        f"--web.listen-address={address}",
        "--log.level=warn",
    ]
    with subprocess.Popen(command) as process:
        try:
            prometheus = Prometheus(address)
            wait_until(
                "Prometheus starts", lambda: process.poll() is not None or is_ready(prometheus), START_SECONDS
            )
            if process.poll() is not None:
                sys.exit("Prometheus failed to start")
            yield prometheus
        finally:
            process.terminate()


def is_ready(prometheus: Prometheus) -> bool:
    """Returns whether Prometheus responds to queries."""
    try:
        prometheus.get("query", query="1")
    except OSError:
        return False
    return True


def check_targets(prometheus: Prometheus) -> Iterator[tuple[bool, str]]:
    """Yields whether each process of the demo exported Quorlock's metrics."""
    for instance in prometheus.get("label/instance/values"):
        yield bool(prometheus.values(f'quorlock_locks_held{{instance="{instance}"}}')), f"process {instance}"


def check_dashboard(prometheus: Prometheus) -> Iterator[tuple[bool, str]]:
    """Yields whether each query of the dashboard returns data."""
    dashboard = json.loads((HERE / "dashboard.json").read_text())
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            metric, label = variable["query"].removeprefix("label_values(").removesuffix(")").split(", ")
            values = prometheus.get(f"label/{label}/values", **{"match[]": metric})
            yield bool(values), f"variable {variable['name']}: {values}"
    for panel in dashboard["panels"]:
        for target in panel.get("targets", []):
            query = target["expr"]
            for name, value in GRAFANA_VARIABLES.items():
                query = query.replace(name, value)
            values = prometheus.values(query)
            result = f"at most {max(values):.3g}" if values else "no data"
            yield bool(values), f"panel {panel['title']} ({target['legendFormat']}): {result}"


def check_alerts(prometheus: Prometheus) -> Iterator[tuple[bool, str]]:
    """Yields whether each rule is valid and has series, and whether the expected alerts fired."""
    for group in prometheus.get("rules")["groups"]:
        for rule in group["rules"]:
            selectors = sorted(set(re.findall(r"quorlock_\w+(?:{[^}]*})?", rule["query"])))
            missing = [selector for selector in selectors if not prometheus.values(selector)]
            problem = rule.get("lastError") or (f"no series for {missing}" if missing else "valid")
            yield rule["health"] == "ok" and not missing, f"rule {rule['name']}: {problem}"
    for name in sorted(EXPECTED_ALERTS):
        yield bool(prometheus.values(f'ALERTS{{alertname="{name}", alertstate="firing"}}')), f"{name} fires"


def main() -> int:
    """Runs the demo and the checks, and returns the exit code."""
    with tempfile.TemporaryDirectory(prefix="quorlock-monitoring-") as name:
        directory = Path(name)
        targets = directory / "targets.json"
        with running_prometheus(directory, targets) as prometheus:
            demo = [sys.executable, str(DEMO), "--targets", str(targets), "--out", name]
            subprocess.run(demo, check=True, timeout=DEMO_SECONDS)
            results = [*check_targets(prometheus), *check_dashboard(prometheus), *check_alerts(prometheus)]
    for is_ok, text in results:
        print("ok    " if is_ok else "FAILED", text)
    return 0 if all(is_ok for is_ok, _ in results) else 1


if __name__ == "__main__":
    sys.exit(main())
