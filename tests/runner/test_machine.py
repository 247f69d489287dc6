"""The number of test processes follows a container's CPU quota and memory limit."""

import os

import machine
import pytest

GIB = 2**30
VERSION_1 = "4:memory:/docker/a\n2:cpu,cpuacct:/docker/a\n"
PERIOD = {"cpu,cpuacct/cpu.cfs_period_us": 100000}


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        (None, {}, 24),
        ("0::/\n", {"cpu.max": "max 100000", "memory.max": "max"}, 24),
        ("0::/\n", {"cpu.max": "200000 100000"}, 6),
        ("0::/\n", {"cpu.max": "150000 100000"}, 4),
        ("0::/\n", {"cpu.max": "10000 100000"}, 1),
        ("0::/\n", {"memory.max": 2 * GIB}, 4),
        ("0::/pod/a\n", {"pod/a/cpu.max": "max 100000", "pod/cpu.max": "100000 100000"}, 3),
        (VERSION_1, {"cpu,cpuacct/cpu.cfs_quota_us": -1, **PERIOD}, 24),
        (VERSION_1, {"cpu,cpuacct/cpu.cfs_quota_us": 200000, **PERIOD}, 6),
        (VERSION_1, {"memory/docker/a/memory.limit_in_bytes": GIB}, 2),
    ],
)
def test_slots_on_a_large_host(tmp_path, monkeypatch, groups, files, expected):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64))
    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": 64, "SC_PAGE_SIZE": GIB}.get)
    contents = {f"sys/fs/cgroup/{name}": value for name, value in files.items()}
    for name, value in (contents | ({"proc/self/cgroup": groups.strip()} if groups else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")
    assert machine.slots(tmp_path) == expected
