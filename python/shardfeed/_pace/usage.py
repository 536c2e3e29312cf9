"""Measure the CPU time and memory of processes. Only Linux tells all of it."""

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

_SPACING = 200  # looking at the CPU time or the memory takes about one part in so many of the time
_LEAST_BYTES = 8 << 20  # that a worker copies as it starts
_EXACT_SHARE = 1 / 32  # mapped files are subtracted once a worker uses this fraction of its limit
# This shared memory is freed when its process ends. The names are Linux's for a worker's batches, for mmap(-1),
# and for torch's shared tensors.
_OWN_SHARED_MEMORY = re.compile("/memfd:shardfeed-worker|/dev/zero|/dev/shm/torch_")


class Cost(NamedTuple):
    """What a batch has taken to make."""

    seconds: float
    computing: float  # the cores that its maker needed meanwhile
    in_feed: float = 0  # the cores that the feed needed, for all workers together
    served: float = 1  # the share of the needed time that they ran, and didn't queue


class Stopwatch:
    """Times tasks in this process. feed is the id of the process that reads their rows, or 0.

    Looking at the CPU time takes longer than a quick task, so such tasks get the figures of the last one that was watched.
    With read_ahead, tasks that wait alternate with tasks whose reads are ready, so their shares of computing differ.
    A task then gets that figure in proportion to the CPU time of this process, which is cheap to read.
    """

    def __init__(self, feed: int = 0) -> None:
        self._feed = feed
        self._began = self._next_look = 0.0
        self._before: Array | None = None
        self._shares = 0.0, 0.0, 1.0  # the rest of a Cost
        self._reading_threads: set[str] = set()  # the ids of read_ahead's threads at the last look
        self._cpu_at_start = 0.0
        self._demand_per_cpu = 1.0  # in the last watched task

    def start(self) -> None:
        """Begin a task."""
        self._began = perf_counter()
        if self._began >= self._next_look:
            self._before = self._look()
            now = perf_counter()
            self._next_look = now + min(1, _SPACING * (now - self._began))
            self._began = now
        if self._reading_threads or self._before is not None:
            self._cpu_at_start = time.process_time()

    def stop(self) -> Cost:
        """End the task."""
        seconds = perf_counter() - self._began + 1e-9
        if self._before is not None:
            cpu = time.process_time() - self._cpu_at_start
            spent = (self._look() - self._before).clip(1e-12)
            own, feed = spent.sum(axis=1).tolist()
            self._shares = own / seconds, feed / seconds, float(spent[:, 0].sum()) / (own + feed)
            self._demand_per_cpu = own / (cpu + 1e-9)
            self._before = None
        elif self._reading_threads:
            own = self._demand_per_cpu * (time.process_time() - self._cpu_at_start)
            return Cost(seconds, own / seconds, *self._shares[1:])
        return Cost(seconds, *self._shares)

    def _look(self) -> Array:
        """Return the demand of this process, and that of the feed."""
        ran = time.process_time()  # this also makes Linux update its figure for this thread
        ended = os.times()
        self._reading_threads = {
            str(each.native_id) for each in threading.enumerate() if each.name == READ_AHEAD_THREAD
        }
        running, queued = _demand(os.getpid(), self._reading_threads)
        return numpy.array(
            [((running or ran) + ended.children_user + ended.children_system, queued), _demand(self._feed)]
        )


def _demand(pid: int, reading_threads: Container[str] = ()) -> tuple[float, float]:
    """Return how long a process and its descendants have run, and queued for a core, or zeros if that is unknown.

    Without the time in the queue, workers that share their cores would seem to sleep. The ids in reading_threads
    are the exception: those threads wake up together, so on a busy machine their queueing would look like computing.
    """
    parts = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task") if pid and is_linux() else ():
            folder = f"/proc/{pid}/task/{thread}"
            running, queued, *_ = _text(f"{folder}/schedstat").split() or ["0", "0"]
            parts.append((int(running) / 1e9, 0 if thread in reading_threads else int(queued) / 1e9))
            parts += [_demand(int(child)) for child in _text(f"{folder}/children").split()]
    return sum(part[0] for part in parts), sum(part[1] for part in parts)


def tells_demand() -> bool:
    """Report whether Linux says how long processes queue for a core. gVisor doesn't."""
    return not is_linux() or bool(_text(f"/proc/{os.getpid()}/task/{os.getpid()}/schedstat"))


class MemoryWatch:
    """Measures the memory that a new worker shares with no other process. If the system doesn't tell, it takes the rise of its peak.

    Linux walks all pages for that figure. Page faults are free to count, so they predict when it is time to look again.
    """

    def __init__(self, is_fork: bool) -> None:
        self._inherited = _peak_and_faults()[0] if is_fork else 0
        self._bytes = self._faults = 0  # at the last look
        self._of_fault = self._next_look = 0.0

    def own_bytes(self, limit: int) -> int:
        """Return the latest figure. It is a new one if it may be above a limit."""
        peak, faults = _peak_and_faults()
        began = perf_counter()
        if began < self._next_look and not 0 < limit < self._bytes + self._of_fault * (faults - self._faults):
            return self._bytes
        size = 1024 * _field("/proc/self/smaps_rollup", "Private_Dirty")
        if 0 < _EXACT_SHARE * limit < size:  # the list of all mappings takes longer to read than their sum
            size = _private_bytes_without_files()
        size = size or max(_LEAST_BYTES, peak - self._inherited)
        self._of_fault = max(0, size - self._bytes) / max(1, faults - self._faults)
        self._bytes = size
        self._faults = faults
        self._next_look = began + _SPACING * (perf_counter() - began)
        return size


def _private_bytes_without_files() -> int:
    """Return the memory that the end of this process would free, or 0 if the system doesn't tell.

    Linux's Private_Dirty also counts the pages of a mapped file, if no other process has touched them, and the file
    is in /dev/shm or was just written. Those pages belong to the file. Only copies of them count as Anonymous.
    """
    total = dirty = 0
    is_own_memory = False
    for line in _text("/proc/self/smaps").split("\n"):
        if line.startswith("Private_Dirty:"):
            dirty = int(line.split()[1])
        elif line.startswith("Anonymous:"):  # the later of the two lines
            total += dirty if is_own_memory else min(dirty, int(line.split()[1]))
            is_own_memory = False
        elif _OWN_SHARED_MEMORY.search(line):
            is_own_memory = True
    return 1024 * total


def _peak_and_faults() -> tuple[int, int]:
    import resource

    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024), usage.ru_minflt


def free_bytes() -> int:
    """Return the memory that this process may still take, within the limits of its container or job."""
    free = (
        1024 * _field("/proc/meminfo", "MemAvailable") or os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
    )
    for folder in _groups("memory"):
        for name in "max", "high", "limit_in_bytes":
            limit = _text(f"{folder}/memory.{name}")
            if limit.strip().isdigit():
                kinds = (
                    ("total_rss", "total_shmem") if name == "limit_in_bytes" else ("anon", "shmem")
                )  # the page cache gives way
                free = min(free, int(limit) - sum(_field(f"{folder}/memory.stat", kind) for kind in kinds))
    return max(0, free)


def cpu_quota() -> float:
    """Return how many cores this process's container or job may use, or infinity."""
    cores = math.inf
    for folder in _groups("cpu"):
        words = (
            _text(f"{folder}/cpu.max") or _text(f"{folder}/cpu.cfs_quota_us") + _text(f"{folder}/cpu.cfs_period_us")
        ).split()
        if len(words) == 2 and words[0].isdigit():
            cores = min(cores, int(words[0]) / int(words[1]))
    return cores


def _groups(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's control group and its parents, in both versions."""
    for controllers, group in re.findall(r"^\d+:(.*?):/(.*)", _text("/proc/self/cgroup"), re.M):
        if not controllers or controller in controllers.split(","):
            yield from (Path("/sys/fs/cgroup", controllers, name) for name in (Path(group), *Path(group).parents))


def _field(path: str, name: str) -> int:
    found = re.search(rf"^{name}:?\s+(\d+)", _text(path), re.M)
    return int(found[1]) if found else 0


def _text(path: str) -> str:
    """Return one of Linux's files, or "" if there is none."""
    if not is_linux():
        return ""
    try:
        with FileIO(path) as file:
            return os.fsdecode(file.readall())
    except OSError:
        return ""
