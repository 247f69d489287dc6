"""The addresses at which the demo's processes serve their metrics."""

from __future__ import annotations

import json
from pathlib import Path


class Targets:
    """Writes the addresses to a file for the `file_sd_configs` setting of Prometheus."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._ports: dict[str, int] = {}
        self._write()

    def add(self, name: str, port: int) -> None:
        """Records the port of a process. A restarted process replaces its old port."""
        self._ports[name] = port
        self._write()

    def _write(self) -> None:
        groups = [
            {"targets": [f"127.0.0.1:{port}"], "labels": {"instance": name}}
            for name, port in self._ports.items()
        ]
        # Replace the file in one step, so that Prometheus never reads a partial file.
        partial = self._path.with_name(f"{self._path.name}.part")
        partial.write_text(json.dumps(groups, indent=2) + "\n")
        partial.replace(self._path)
