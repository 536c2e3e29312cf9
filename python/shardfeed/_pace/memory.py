"""Measure a worker's private memory, and the memory that is still available. Outside Linux, these are estimates."""

import math
import mmap
import os
import re
import sys
from collections.abc import Callable
from time import perf_counter
from typing import NamedTuple

from . import procfs

_INTERVAL_FACTOR = 200  # the interval between measurements, as a multiple of the time that one measurement takes
_MIN_BYTES = 8 << 20  # the memory that any worker copies at startup
SMALL_WORKER_BYTES = 24 << 20  # up to this size, a worker's memory is only estimated, and causes no advice
# Page faults also count memory that has been freed, so an estimate from them may be too high. With a fixed num_workers,
# these multiples of the last measurement keep the error within a fifth, whether or not the worker has really grown.
_MAX_ESTIMATE_FACTOR = 1.15  # no higher estimate is reported
_RECHECK_FACTOR = 1.4  # a higher estimate is checked against the kernel's totals
_NEGLIGIBLE_SHARE = 1 / 16  # mapped files may add this fraction to a worker's size without causing an exact measurement
_EXACT_SHARE = 1 / 32  # a worker that uses more than this fraction of its limit is measured exactly, which is slower
# Shared memory that counts as the worker's own, because it is freed when the worker exits. The names are those in
# /proc/self/smaps for the worker's batches, for mmap(-1), and for torch's shared tensors.
_OWN_SHARED_MEMORY = re.compile("/memfd:shardfeed-worker|/dev/zero|/dev/shm/torch_")
# The files with a cgroup's memory limits, and the fields of memory.stat that count against each. The page cache can be
# reclaimed, so it does not count.
_CGROUP_LIMITS = {
    "memory.max": ("anon", "shmem"),
    "memory.high": ("anon", "shmem"),
    "memory.limit_in_bytes": ("total_rss", "total_shmem"),  # cgroup v1
}


class _Totals(NamedTuple):
    """A process's memory totals in bytes, from /proc/self/smaps_rollup, which is much faster to read than smaps."""

    upper_bound: int  # private memory, plus the dirty file pages that no other process has mapped
    lower_bound: int  # at most the private memory; negative if the process shares many dirty file pages
    anonymous: int  # the memory that belongs to no file, whether private or inherited


class MemoryMonitor:
    """Measures a worker's private memory. If the system does not report it, the growth of the peak RSS is used.

    Measuring is slow, because Linux walks all pages. In between, growth is estimated from the page fault count.
    """

    def __init__(self, is_fork: bool) -> None:
        self._inherited = _peak_and_faults()[0] if is_fork else 0  # the part of the peak RSS that the parent caused
        self._bytes = self._faults = 0  # the values at the last measurement
        self._bytes_per_fault = 0.0  # the growth between the last two measurements
        self._next_measurement = 0.0  # the time at which a new measurement is due
        # With a fixed num_workers, exact measurements have their own time budget.
        self._next_exact = 0.0
        self._exact_bytes = 0
        self._totals_at_exact = _Totals(0, 0, 0)

    def approximate_bytes(self, bytes_for_batches: int) -> int:
        """Return a cheap estimate of this worker's private memory, for stats() when num_workers is fixed.

        `bytes_for_batches` is the memory that its batches are expected to occupy. The slow, exact measurement is used
        only if the worker exceeds that by enough for stats() to suggest reducing memory use.
        """
        if not self._bytes:  # nothing has been measured yet
            peak, faults = _peak_and_faults()
            upper_bound = max(faults * mmap.PAGESIZE, peak - self._inherited)  # copying a page takes a fault
            if upper_bound <= SMALL_WORKER_BYTES:
                return upper_bound
        advice_above = SMALL_WORKER_BYTES + bytes_for_batches
        remeasure_above = max(SMALL_WORKER_BYTES, _RECHECK_FACTOR * self._bytes)
        if self._bytes <= advice_above:  # page faults alone must not cause advice
            remeasure_above = min(remeasure_above, advice_above)
        estimate = self._estimate_or_measure(remeasure_above, lambda: self._measure_throttled(exact_above=advice_above))
        return int(min(estimate, _MAX_ESTIMATE_FACTOR * self._bytes))

    def measured_bytes(self, limit: int) -> int:
        """Return this worker's last measured private memory in bytes, for enforcing the limit of num_workers="auto".

        Measure again first if a measurement is due, or if the worker may have exceeded `limit` bytes (0 for no limit).
        """
        ceiling = limit or math.inf
        self._estimate_or_measure(ceiling, lambda: _private_bytes(exact_above=_EXACT_SHARE * ceiling))
        return self._bytes

    def _estimate_or_measure(self, remeasure_above: float, measure: Callable[[], int]) -> float:
        """Return this process's private memory in bytes, extrapolated from page faults since the last measurement.

        If a new measurement is due, or the estimate exceeds `remeasure_above`, call `measure` instead.
        """
        peak, faults = _peak_and_faults()
        began = perf_counter()
        estimate = self._bytes + self._bytes_per_fault * (faults - self._faults)
        if began < self._next_measurement and estimate <= remeasure_above:
            return estimate
        size = measure() or max(_MIN_BYTES, peak - self._inherited)
        self._bytes_per_fault = max(0, size - self._bytes) / max(1, faults - self._faults)
        self._bytes = size
        self._faults = faults
        self._next_measurement = began + _INTERVAL_FACTOR * (perf_counter() - began)
        return size

    def _measure_throttled(self, exact_above: int) -> int:
        """Return this process's private memory in bytes, or 0 if unknown.

        Up to `exact_above` bytes, a cheap upper bound is returned. Above that, a slow, exact measurement may be needed.
        Those are rate-limited, and the result is extrapolated in between.
        """
        totals = _read_totals()
        bounds_agree = totals.upper_bound - totals.lower_bound <= _NEGLIGIBLE_SHARE * totals.upper_bound
        if totals.upper_bound <= exact_above or bounds_agree:
            return totals.upper_bound
        began = perf_counter()
        if began >= self._next_exact:
            self._exact_bytes, self._totals_at_exact = _private_bytes_without_files(), totals
            self._next_exact = began + _INTERVAL_FACTOR * (perf_counter() - began)
        # Reading a mapped file raises neither of these totals, so it is not mistaken for growth.
        earlier = self._totals_at_exact
        growth = max(totals.lower_bound - earlier.lower_bound, totals.anonymous - earlier.anonymous)
        return min(totals.upper_bound, max(_MIN_BYTES, self._exact_bytes + growth))


def held_batch_bytes(prefetch_factor: int, bytes_per_batch: int) -> int:
    """Estimate the memory for one worker's batches: those prefetched, the one in use, and the one being built."""
    return (prefetch_factor + 2) * bytes_per_batch


def _read_totals() -> _Totals:
    """Read this process's memory totals from /proc/self/smaps_rollup. They are 0 if the file is unavailable."""
    fields = re.findall(r"(\w+): +(\d+) kB", procfs.read_text("/proc/self/smaps_rollup"))
    sizes = {name: 1024 * int(kb) for name, kb in fields}
    anonymous = sizes.get("Anonymous", 0)
    return _Totals(sizes.get("Private_Dirty", 0), anonymous - sizes.get("Shared_Dirty", 0), anonymous)


def _private_bytes(exact_above: float) -> int:
    """Return this process's private memory in bytes, or 0 if unknown.

    The result is a cheap upper bound, unless that exceeds `exact_above`, in which case it is measured exactly.
    """
    upper_bound = _read_totals().upper_bound
    if upper_bound > exact_above:
        return _private_bytes_without_files()
    return upper_bound


def _private_bytes_without_files() -> int:
    """Return the memory that would be freed if this process exited, or 0 if the system does not report it.

    Private_Dirty alone is too high: it can include pages of a mapped file that is in /dev/shm or was just written.
    Those pages outlive the process. For a mapped file, only the copied pages count, which Linux lists as Anonymous.
    """
    total_kb = dirty_kb = 0
    is_own_memory = False
    for line in procfs.read_lines("/proc/self/smaps"):
        if line.startswith("Private_Dirty:"):
            dirty_kb = int(line.split()[1])
        elif line.startswith("Anonymous:"):  # within each mapping, this line comes after Private_Dirty
            anonymous_kb = int(line.split()[1])
            total_kb += dirty_kb if is_own_memory else min(dirty_kb, anonymous_kb)
            is_own_memory = False  # for the next mapping
        elif _OWN_SHARED_MEMORY.search(line):  # a mapping's first line has its name
            is_own_memory = True
    return 1024 * total_kb


def _peak_and_faults() -> tuple[int, int]:
    """Return this process's peak RSS in bytes, and its number of minor page faults."""
    import resource

    usage = resource.getrusage(resource.RUSAGE_SELF)
    bytes_per_unit = 1 if sys.platform == "darwin" else 1024  # macOS reports bytes, and other systems KiB
    return usage.ru_maxrss * bytes_per_unit, usage.ru_minflt


def free_bytes() -> int:
    """Return the memory still available to this process, within the limits of its container or job."""
    free = 1024 * procfs.read_field("/proc/meminfo", "MemAvailable")
    if not free:  # the system does not report it, so assume half of the machine's memory
        free = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
    for directory in procfs.cgroups("memory"):
        for limit_name, usage_names in _CGROUP_LIMITS.items():
            limit = procfs.read_text(f"{directory}/{limit_name}")
            if limit.strip().isdigit():
                used = sum(procfs.read_field(f"{directory}/memory.stat", name) for name in usage_names)
                free = min(free, int(limit) - used)
    return max(0, free)
