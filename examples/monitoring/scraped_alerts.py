"""Tests alerts.yml on metrics that are scraped from real clients. Run it with `make test-alerts`."""
# ruff: noqa: D102, D103

import json
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from quorlock import Client
from quorlock.prometheus import instrument

from servers import Servers, eventually

MINUTES = 130


class Service:
    """An instrumented client and its servers."""

    def __init__(self, servers: Servers, client: Client, directory: Path) -> None:
        self.servers, self.client, self.directory = servers, client, directory
        self.registry = CollectorRegistry()
        instrument(client, registry=self.registry)
        client.mutex("first").acquire().release()
        self.wait_for_voters(3)

    def wait_for_voters(self, count: int) -> None:
        eventually(lambda: self.registry.get_sample_value("quorlock_nodes_voting") == count)

    def assert_alerts(self, *names: str) -> None:
        """Asserts that exactly these alerts fire if the current metrics last for over two hours."""
        series = []
        for family in self.registry.collect():
            for sample in family.samples:
                labels = "".join(f',{key}="{value}"' for key, value in sample.labels.items())
                name = f'{sample.name}{{job="shop"{labels}}}'
                series.append({"series": name, "values": f"{sample.value:f}+0x{MINUTES}"})
        query = {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": f"{MINUTES}m",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names],
        }
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
        rules = Path(__file__).with_name("alerts.yml")
        path = self.directory / "test.yml"
        path.write_text(json.dumps({"rule_files": [str(rules)], "tests": [test]}))
        subprocess.run(["promtool", "test", "rules", path], check=True)


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    with Servers(3) as servers, Client(servers.urls) as client:
        yield Service(servers, client, tmp_path)


def test_an_idle_client_reports_dead_servers_until_it_closes(service: Service) -> None:
    service.servers.servers[0].kill()
    service.wait_for_voters(2)
    service.assert_alerts("QuorlockNodeUnavailable")
    service.servers.servers[1].kill()
    service.wait_for_voters(1)
    service.assert_alerts("QuorlockNodeUnavailable", "QuorlockTooFewVotingNodes")
    service.client.close()
    service.wait_for_voters(0)
    service.assert_alerts()


def test_a_stuck_lock_fires_an_alert(service: Service) -> None:
    lock = service.client.mutex("stuck")
    with ThreadPoolExecutor() as pool, lock.acquire():
        pool.submit(lambda: lock.acquire(wait=60).release())
        eventually(lambda: service.client.stats().waiting)
        service.assert_alerts("QuorlockWaitersStalled")


def test_a_standby_fires_no_alert(service: Service) -> None:
    with ThreadPoolExecutor() as pool, Client(service.servers.urls) as runner:

        def job(*_: object) -> None:
            pool.submit(service.client.schedule("backup", window=86400).run, lambda *_: None)
            eventually(lambda: any(lock.waiters for lock in runner.locks().locks))
            service.assert_alerts()

        runner.schedule("backup", window=86400).run(job)
        assert runner.stats().acquired == 1


def test_a_requeued_job_is_not_a_timeout(service: Service) -> None:
    lock = service.client.mutex("customer")
    with Client(service.servers.urls) as holder, holder.mutex("customer"):
        turn, _ = service.client._run(lock._native.acquire_in_turn, None, subject=lock)
        started = time.monotonic()
        service.client._run(lock._native.acquire_in_turn, turn, wait=0.2, subject=lock)
        assert time.monotonic() - started >= 0.2
    assert service.registry.get_sample_value("quorlock_acquire_total", {"outcome": "Timeout"}) == 0
