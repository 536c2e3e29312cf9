"""Measure the CPU time and memory of processes. Only Linux reports all the values; other systems get estimates.

The CPU demand of a process is the time that it ran plus the time that it waited for a free core.
"""

from __future__ import annotations

import math
import os
import re
import sys
import threading
import time
from collections.abc import Container, Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

import numpy

from .._base.hints import Array
from .._base.system import is_linux
from .._random.threads import READ_AHEAD_THREAD

_SPACING = 200  # the interval between measurements, as a multiple of the time that one measurement takes
_MIN_BYTES = 8 << 20  # the memory that any worker copies at startup
_EXACT_SHARE = 1 / 32  # mapped files are subtracted once a worker uses this fraction of its limit
# This shared memory is freed when its process ends. The names are Linux's for a worker's batches, for mmap(-1),
# and for torch's shared tensors.
_OWN_SHARED_MEMORY = re.compile("/memfd:shardfeed-worker|/dev/zero|/dev/shm/torch_")


class Cost(NamedTuple):
    """The time and CPU that it took to build a batch."""

    seconds: float
    computing: float  # the CPU demand of the process that built the batch, in cores
    in_feed: float = 0  # the CPU demand of the reader process, in cores, on behalf of all workers
    served: float = 1  # the fraction of the demand spent running rather than waiting for a core


class Stopwatch:
    """Measures the Cost of tasks in this process. feed is the process ID of the reader process, or 0.

    Measuring CPU demand takes longer than a fast task, so only some tasks are measured. The others reuse the last
    measurement.

    With read_ahead, that would be inaccurate, because some tasks wait for I/O while others find their reads finished.
    The last measurement is then scaled by each task's CPU time, which is cheap to read.
    """

    def __init__(self, feed: int = 0) -> None:
        self._feed = feed
        self._began = self._next_measurement = 0.0
        self._before: Array | None = None  # the demand at the start of the current task, if that task is measured
        self._shares = 0.0, 0.0, 1.0  # the last measured Cost.computing, Cost.in_feed and Cost.served
        self._reading_threads: set[str] = set()  # the IDs of read_ahead's threads at the last measurement
        self._cpu_at_start = 0.0
        self._demand_per_cpu = 1.0  # the ratio of demand to CPU time in the last measured task

    def start(self) -> None:
        """Begin a task."""
        self._began = perf_counter()
        if self._began >= self._next_measurement:
            self._before = self._measure()
            now = perf_counter()
            self._next_measurement = now + min(1, _SPACING * (now - self._began))
            self._began = now
        if self._reading_threads or self._before is not None:
            self._cpu_at_start = time.process_time()

    def stop(self) -> Cost:
        """End the task, and return its cost."""
        seconds = perf_counter() - self._began + 1e-9
        if self._before is not None:
            cpu = time.process_time() - self._cpu_at_start
            spent = (self._measure() - self._before).clip(1e-12)
            own, feed = spent.sum(axis=1).tolist()
            running = float(spent[:, 0].sum())
            self._shares = own / seconds, feed / seconds, running / (own + feed)
            self._demand_per_cpu = own / (cpu + 1e-9)
            self._before = None
        elif self._reading_threads:
            own = self._demand_per_cpu * (time.process_time() - self._cpu_at_start)
            return Cost(seconds, own / seconds, *self._shares[1:])
        return Cost(seconds, *self._shares)

    def _measure(self) -> Array:
        """Return the demand so far as two rows of (running, queued) seconds: this process, then the reader process."""
        cpu_time = time.process_time()  # this call also makes Linux update its statistics for this thread
        times = os.times()
        self._reading_threads = {
            str(each.native_id) for each in threading.enumerate() if each.name == READ_AHEAD_THREAD
        }
        running, queued = _demand(os.getpid(), self._reading_threads)
        running = (running or cpu_time) + times.children_user + times.children_system  # includes exited children
        return numpy.array([(running, queued), _demand(self._feed)])


def _demand(pid: int, reading_threads: Container[str] = ()) -> tuple[float, float]:
    """Return the seconds that a process and its descendants have run and have waited for a core, or zeros if unknown.

    The waiting time matters because workers that compete for cores would otherwise appear I/O-bound. It is ignored for
    reading_threads: those threads wake up together, so on a busy machine they would wrongly appear CPU-bound.
    """
    parts = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task") if pid and is_linux() else ():
            directory = f"/proc/{pid}/task/{thread}"
            running, queued, *_ = _text(f"{directory}/schedstat").split() or ["0", "0"]
            parts.append((int(running) / 1e9, 0 if thread in reading_threads else int(queued) / 1e9))
            parts += [_demand(int(child)) for child in _text(f"{directory}/children").split()]
    return sum(part[0] for part in parts), sum(part[1] for part in parts)


def tells_demand() -> bool:
    """Return False on Linux systems, such as gVisor, that do not report how long processes wait for a core."""
    return not is_linux() or bool(_text(f"/proc/{os.getpid()}/task/{os.getpid()}/schedstat"))


class MemoryWatch:
    """Measures a worker's private memory. If the system does not report it, the growth of the peak RSS is used.

    Measuring is slow, because Linux walks all pages. In between, growth is estimated from the page fault count.
    """

    def __init__(self, is_fork: bool) -> None:
        self._inherited = _peak_and_faults()[0] if is_fork else 0
        self._bytes = self._faults = 0  # the values at the last measurement
        self._bytes_per_fault = self._next_measurement = 0.0

    def own_bytes(self, limit: int) -> int:
        """Return the private memory in bytes. Reuse a recent measurement, unless the limit may have been exceeded."""
        peak, faults = _peak_and_faults()
        began = perf_counter()
        estimate = self._bytes + self._bytes_per_fault * (faults - self._faults)
        may_exceed_limit = 0 < limit < estimate
        if began < self._next_measurement and not may_exceed_limit:
            return self._bytes
        size = 1024 * _field("/proc/self/smaps_rollup", "Private_Dirty")
        if 0 < _EXACT_SHARE * limit < size:  # the exact value is slower to read, so small workers skip it
            size = _private_bytes_without_files()
        size = size or max(_MIN_BYTES, peak - self._inherited)
        self._bytes_per_fault = max(0, size - self._bytes) / max(1, faults - self._faults)
        self._bytes = size
        self._faults = faults
        self._next_measurement = began + _SPACING * (perf_counter() - began)
        return size


def _private_bytes_without_files() -> int:
    """Return the memory that would be freed if this process exited, or 0 if the system does not report it.

    Private_Dirty alone is too high: it can include pages of a mapped file that is in /dev/shm or was just written.
    Those pages outlive the process. For a mapped file, only the copied pages count, which Linux lists as Anonymous.
    """
    total = dirty = 0
    is_own_memory = False
    for line in _text("/proc/self/smaps").split("\n"):
        if line.startswith("Private_Dirty:"):
            dirty = int(line.split()[1])
        elif line.startswith("Anonymous:"):  # within each mapping, this line comes after Private_Dirty
            total += dirty if is_own_memory else min(dirty, int(line.split()[1]))
            is_own_memory = False
        elif _OWN_SHARED_MEMORY.search(line):
            is_own_memory = True
    return 1024 * total


def _peak_and_faults() -> tuple[int, int]:
    """Return this process's peak RSS in bytes, and its number of minor page faults."""
    import resource

    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024), usage.ru_minflt


def free_bytes() -> int:
    """Return the memory still available to this process, within the limits of its container or job."""
    free = (
        1024 * _field("/proc/meminfo", "MemAvailable") or os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
    )
    for directory in _groups("memory"):
        for name in "max", "high", "limit_in_bytes":
            limit = _text(f"{directory}/memory.{name}")
            if limit.strip().isdigit():
                # The page cache can be reclaimed, so it does not count as used.
                kinds = ("total_rss", "total_shmem") if name == "limit_in_bytes" else ("anon", "shmem")
                free = min(free, int(limit) - sum(_field(f"{directory}/memory.stat", kind) for kind in kinds))
    return max(0, free)


def cpu_quota() -> float:
    """Return how many cores this process's container or job may use, or infinity."""
    cores = math.inf
    for directory in _groups("cpu"):
        quota_and_period = _text(f"{directory}/cpu.max")
        if not quota_and_period:  # cgroup v1
            quota_and_period = _text(f"{directory}/cpu.cfs_quota_us") + _text(f"{directory}/cpu.cfs_period_us")
        words = quota_and_period.split()
        if len(words) == 2 and words[0].isdigit():
            cores = min(cores, int(words[0]) / int(words[1]))
    return cores


def _groups(controller: str) -> Iterator[Path]:
    """Yield the directories of this process's cgroup and its ancestors, for both cgroup v1 and v2."""
    for controllers, group in re.findall(r"^\d+:(.*?):/(.*)", _text("/proc/self/cgroup"), re.M):
        if not controllers or controller in controllers.split(","):
            yield from (Path("/sys/fs/cgroup", controllers, name) for name in (Path(group), *Path(group).parents))


def _field(path: str, name: str) -> int:
    found = re.search(rf"^{name}:?\s+(\d+)", _text(path), re.M)
    return int(found[1]) if found else 0


def _text(path: str) -> str:
    """Return the contents of a file in /proc or /sys, or "" if it cannot be read."""
    if not is_linux():
        return ""
    try:
        with FileIO(path) as file:
            return os.fsdecode(file.readall())
    except OSError:
        return ""
