"""Decides how many test processes fit the cores and the memory that this process may use."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

#: Most tests wait, for example for a TTL, so each core runs several. More would make them late.
_SLOTS_PER_CORE = 3
_CORES_MAX = 8
#: The memory of one test process with its servers and workers.
_BYTES_PER_SLOT = 512 * 2**20


def slots(root: Path = Path("/")) -> int:
    """Returns the number of concurrent test processes. `root` contains `proc` and `sys`."""
    cores = min(len(os.sched_getaffinity(0)), _CORES_MAX, *_cpu_quotas(root))
    memory = min([os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), *_memory_limits(root)])
    return max(1, min(int(cores * _SLOTS_PER_CORE), memory // _BYTES_PER_SLOT))


def _cpu_quotas(root: Path) -> Iterator[float]:
    for group in _control_groups(root, "cpu"):
        limit = _numbers(group / "cpu.max")
        limit = limit or _numbers(group / "cpu.cfs_quota_us") + _numbers(group / "cpu.cfs_period_us")
        # Without a quota, the period is the only number.
        if len(limit) > 1:
            yield limit[0] / limit[1]


def _memory_limits(root: Path) -> Iterator[int]:
    for group in _control_groups(root, "memory"):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            yield from _numbers(group / name)


def _control_groups(root: Path, controller: str) -> Iterator[Path]:
    """Yields this process's cgroup and its ancestors, in versions 1 and 2. Each can have a limit."""
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            # A container can have its own cgroup mounted at the top, so the other paths may not exist.
            group = Path(path.lstrip("/"))
            yield from (root / "sys/fs/cgroup" / controllers / one for one in (group, *group.parents))


def _numbers(file: Path) -> list[int]:
    """Returns the numbers in `file`. It omits `max` and -1, which mean that there is no limit."""
    return [int(word) for word in _read(file).split() if word.isdigit()]


def _read(file: Path) -> str:
    try:
        return file.read_text()
    except OSError:
        return ""
