"""The cores and the memory of this process."""

from __future__ import annotations

import contextlib
import math
import mmap
import os
import re
import sys
from pathlib import Path, PurePosixPath

_UNITS = {"": 1, "b": 1, "kb": 10**3, "mb": 10**6, "gb": 10**9, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30}


def usable_cores(root: Path = Path("/")) -> int:
    """Respects the CPU affinity, and the quotas of the process's control groups and their ancestors, rounded up."""
    limits = [len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1]
    with contextlib.suppress(OSError):
        for line in (root / "proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            files = ["cpu.cfs_quota_us", "cpu.cfs_period_us"] if controllers else ["cpu.max"]  # version 1, or 2
            group = PurePosixPath(path.lstrip("/"))
            for ancestor in (group, *group.parents):
                directory = root / "sys/fs/cgroup" / controllers / ancestor
                with contextlib.suppress(OSError, ValueError):  # Without a limit, the quota is missing, "max" or -1.
                    quota, period = (int(word) for file in files for word in (directory / file).read_text().split())
                    if quota > 0:
                        limits.append(math.ceil(quota / period))
    return min(limits)


def resident_bytes() -> int:
    """Returns the resident memory, or its peak on a system without /proc."""
    try:
        with open("/proc/self/statm", "rb", buffering=0) as statm:
            return int(statm.read().split()[1]) * mmap.PAGESIZE
    except OSError:
        import resource  # Windows lacks it, and can still import this package to enqueue jobs.

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def memory_limit(name: str, value: int | str) -> int:
    """Returns a size in bytes. The minimum catches a number that was meant in another unit. The name is for error messages."""
    match = re.fullmatch(r"(\d{1,18}(?:\.\d+)?) ?([a-z]*)", str(value).lower())
    size = int(float(match[1]) * _UNITS.get(match[2], 0)) if match else 0
    if size < 1 << 20:
        raise ValueError(f"{name} must be at least 1 MiB, in bytes or with a unit as in 500MiB or 2GB, but is {value!r}")
    return size
