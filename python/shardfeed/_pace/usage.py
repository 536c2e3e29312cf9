"""Measure the CPU use of processes. Only Linux reports all the values; other systems get estimates.

The CPU demand of a process is the time that it ran plus the time that it waited for a free core. Divided by the
elapsed time, it is a number of cores: a 2 s task that ran for 1 s and waited 0.5 s for a core has a demand of 0.75.

The reader process is the Go process that reads files for all workers.
"""

import math
import os
import threading
import time
from collections.abc import Container
from contextlib import suppress
from time import perf_counter
from typing import NamedTuple

import numpy

from .._base.hints import Array
from .._base.system import is_linux
from .._random.threads import READ_AHEAD_THREAD
from . import procfs

_INTERVAL_FACTOR = 200  # the interval between measurements, as a multiple of the time that one takes (but at most 1 s)


class Cost(NamedTuple):
    """The time and CPU that it took to build a batch."""

    seconds: float
    computing: float  # the CPU demand of the process that built the batch, in cores
    reader_computing: float = 0  # the CPU demand of the reader process, in cores, on behalf of all workers
    running_share: float = 1  # the fraction of the demand spent running rather than waiting for a core


class Stopwatch:
    """Measures the duration and CPU usage of tasks. `reader_pid` is the Go reader process to include, or 0 for none.

    Measuring CPU demand takes longer than a fast task, so only some tasks are measured. The others reuse the last
    measurement.

    A Dataset that uses shardfeed.read_ahead reads in background threads. Its tasks vary too much for plain reuse: some
    wait for I/O, while others find their reads finished. The last measurement is then scaled by each task's CPU time,
    which is cheap to read.
    """

    def __init__(self, reader_pid: int = 0) -> None:
        self._reader_pid = reader_pid
        self._began = self._next_measurement = 0.0
        self._before: Array | None = None  # the demand at the start of the current task, if that task is measured
        self._measured = Cost(0.0, 0.0, 0.0, 1.0)  # the cost of the last measured task
        self._reading_threads: set[str] = set()  # the IDs of read_ahead's threads at the last measurement
        self._cpu_at_start = 0.0
        self._demand_per_cpu = 1.0  # the ratio of demand to CPU time in the last measured task

    def start(self) -> None:
        """Start timing a task."""
        self._began = perf_counter()
        if self._began >= self._next_measurement:
            self._before = self._measure()
            now = perf_counter()
            measuring_seconds = now - self._began
            self._next_measurement = now + min(1, _INTERVAL_FACTOR * measuring_seconds)
            self._began = now  # the measurement is not part of the task
        if self._reading_threads or self._before is not None:
            self._cpu_at_start = time.process_time()

    def stop(self) -> Cost:
        """Stop timing the current task, and return its duration and CPU usage."""
        seconds = perf_counter() - self._began + 1e-9
        if self._before is not None:
            self._finish_measurement(self._before, seconds)
            self._before = None
            return self._measured
        _, computing, reader_computing, running_share = self._measured
        if self._reading_threads:
            cpu_seconds = time.process_time() - self._cpu_at_start
            computing = self._demand_per_cpu * cpu_seconds / seconds
        return Cost(seconds, computing, reader_computing, running_share)

    def _finish_measurement(self, before: Array, seconds: float) -> None:
        """Record the CPU usage of a task that took `seconds`. `before` contains the CPU counters from its start."""
        cpu_seconds = time.process_time() - self._cpu_at_start
        # The rows are this process and the reader process. The columns are the seconds running and waiting for a core.
        spent = (self._measure() - before).clip(1e-12)  # keep it positive, for the division below
        own_demand, reader_demand = spent.sum(axis=1).tolist()
        running = float(spent[:, 0].sum())  # summed over both processes
        self._measured = Cost(
            seconds,
            computing=own_demand / seconds,
            reader_computing=reader_demand / seconds,
            running_share=running / (own_demand + reader_demand),
        )
        self._demand_per_cpu = own_demand / (cpu_seconds + 1e-9)

    def _measure(self) -> Array:
        """Return the cumulative CPU counters as a 2x2 array, in seconds.

        The rows are this process and the reader process. The columns are time spent running and waiting for a core.
        """
        cpu_time = time.process_time()  # this call also makes Linux update its statistics for this thread
        times = os.times()
        self._reading_threads = {
            str(each.native_id) for each in threading.enumerate() if each.name == READ_AHEAD_THREAD
        }
        running, queued = _cpu_demand(os.getpid(), self._reading_threads)
        running = running or cpu_time  # _cpu_demand returns 0 on systems that don't report it
        running = running + times.children_user + times.children_system  # add the children that have exited
        return numpy.array([(running, queued), _cpu_demand(self._reader_pid)])


def _cpu_demand(pid: int, reading_threads: Container[str] = ()) -> tuple[float, float]:
    """Return (seconds running, seconds waiting for a core) for process `pid` and its descendants, or zeros if unknown.

    Without the waiting time, workers that compete for cores would appear I/O-bound. It is ignored for the thread IDs in
    `reading_threads`: those I/O threads wake up together, so on a busy machine they would appear CPU-bound.
    """
    parts = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task") if pid and is_linux() else ():
            directory = f"/proc/{pid}/task/{thread}"
            running, queued, *_ = procfs.read_text(f"{directory}/schedstat").split() or ["0", "0"]
            parts.append((int(running) / 1e9, 0 if thread in reading_threads else int(queued) / 1e9))
            parts += [_cpu_demand(int(child)) for child in procfs.read_text(f"{directory}/children").split()]
    return sum(part[0] for part in parts), sum(part[1] for part in parts)


def reports_cpu_waits() -> bool:
    """Return True unless this is a Linux system, such as gVisor, that doesn't report time spent waiting for a CPU."""
    return not is_linux() or bool(procfs.read_text(f"/proc/{os.getpid()}/task/{os.getpid()}/schedstat"))


def cpu_quota() -> float:
    """Return this process's cgroup CPU quota in cores, or infinity if there is no limit."""
    cores = math.inf
    for directory in procfs.cgroups("cpu"):
        quota_and_period = procfs.read_text(f"{directory}/cpu.max")
        if not quota_and_period:  # cgroup v1
            quota_line = procfs.read_text(f"{directory}/cpu.cfs_quota_us")
            quota_and_period = quota_line + procfs.read_text(f"{directory}/cpu.cfs_period_us")
        words = quota_and_period.split()  # "200000 100000" means 2 cores; a quota of "max" or -1 means no limit
        if len(words) == 2 and words[0].isdigit():
            cores = min(cores, int(words[0]) / int(words[1]))
    return cores
