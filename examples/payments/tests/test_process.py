"""The environment of the demo's child processes."""

import queue
import sys

from process import Process


def test_children_inherit_database_credentials_but_no_proxy_or_monitoring(tmp_path, monkeypatch):
    ignored = {"http_proxy", "OTEL_SDK_DISABLED", "PROMETHEUS_MULTIPROC_DIR"}
    for name in (*ignored, "PGPASSFILE"):
        monkeypatch.setenv(name, "1")
    events = queue.Queue()
    command = [sys.executable, "-c", "import json, os; print(json.dumps(list(os.environ)))"]
    child = Process("child", command, tmp_path / "log", events)
    child.start()
    _, names = events.get(timeout=60)
    child.close()
    assert "PGPASSFILE" in names
    assert ignored.isdisjoint(names)
