"""Measures the time and memory of this process and its descendants."""

from __future__ import annotations

import glob
import itertools
import os
import platform
import re
import subprocess
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from .pinning import pinned
from .recipe import CORES, Figure, Job, Turn

try:
    import psutil
except ImportError:  # python/bench.py and bench/peers run without it: they print no CPU times
    psutil = None

FileId = tuple[int, int]  # a device and an inode
# The device's major and minor number, the inode and the PSS of a mapping in /proc/PID/smaps.
MAPPING = re.compile(r"^\w+-\w+ \S+ \w+ (\w+):(\w+) (\d+).*?^Pss: +(\d+)", re.M | re.S)


def hardware() -> str:
    """Describe the cores that this process may use, and the machine's memory."""
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())  # Linux on ARM has no such line
    memory = psutil.virtual_memory().total / 2**30
    return f"{CORES} cores ({model[1] if model else platform.machine()}) and {memory:.0f} GiB of memory"


def commit(clone: Path = Path(__file__).parent) -> str:
    """Return the commit of the measured sources, with "-dirty" if they were edited. Without git, return ""."""
    describe = ["git", "-C", str(clone), "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"]
    try:
        return subprocess.run(describe, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return ""


def family(pid: int | None = None) -> list[Any]:
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def cpu_seconds() -> float:
    total = 0.0
    for process in family() if psutil else []:
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])  # user and system, also of children that have ended
    return total


def memory(processes: list[Any] | None = None) -> Figure:
    """Return the anonymous and shared memory, with each page counted once. Mapped data files don't count.

    An open shared-memory file counts in full, because PSS misses unmapped pages, such as PyTorch's queued batches.
    """
    pids = [process.pid for process in processes or family()]
    files = {file: size for pid in pids for file, size in open_shared_memory(pid).items()}
    total = sum(files.values())
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
            sizes = {kind: 1024 * int(kib) for kind, kib in re.findall(r"Pss_(Anon|Shmem): +(\d+)", rollup)}
            total += sizes.get("Anon", 0) + max(0, sizes.get("Shmem", 0) - mapped_bytes(pid, files))
    return Figure(total / 1e6, "MB")


def open_shared_memory(pid: int) -> dict[FileId, int]:
    """Return the allocated bytes of each anonymous shared-memory file that a process has open."""
    sizes = {}
    for link in glob.glob(f"/proc/{pid}/fd/*"):
        with suppress(OSError):  # the file or the process may be gone
            status = os.stat(link)
            if os.readlink(link).startswith(("/memfd:", "/dev/shm/")) and status.st_nlink == 0:
                sizes[status.st_dev, status.st_ino] = 512 * status.st_blocks
    return sizes


def mapped_bytes(pid: int, files: Collection[FileId]) -> int:
    """Return the part of a process's PSS that belongs to these files."""
    mappings = MAPPING.findall(Path(f"/proc/{pid}/smaps").read_text()) if files else []
    return sum(
        1024 * int(kib)
        for major, minor, inode, kib in mappings
        if (os.makedev(int(major, 16), int(minor, 16)), int(inode)) in files
    )


class Meter:
    """A stopwatch that starts when it is created."""

    def __init__(self) -> None:
        self.cpu, self.loop, self.began = cpu_seconds(), time.thread_time(), time.perf_counter()

    def seconds(self) -> float:
        return time.perf_counter() - self.began

    def rate(self, samples: float, noun: str) -> Figure:
        seconds, loop = self.seconds(), time.thread_time() - self.loop
        cpu = max(loop, cpu_seconds() - self.cpu)  # cpu_seconds has a resolution of 10 ms
        return Figure(samples / seconds, f"{noun}/s", cpu / samples, loop / cpu)


def epochs(loader: Iterable[Any]) -> Iterator[Any]:
    while True:
        yield from loader


def timed(step: Callable[[], object], count: int) -> float:
    """Return the seconds that count calls of step take."""
    began = time.perf_counter()
    for _ in range(count):
        step()
    return time.perf_counter() - began


def consume(batches: Iterator[Any], seconds: float, burst: int = 1) -> int:
    """Take batches for some time, and return their number, which is a multiple of burst."""
    count = 0
    while not count or seconds > 0:
        seconds -= timed(batches.__next__, burst)
        count += burst
    return count


def stretches(job: Job, batches: Iterator[Any], size: float, noun: str) -> Iterator[Turn]:
    """Time an endless iterator for job.seconds per turn, and yield its speed.

    size is the number of items per batch, and noun is their unit.
    """
    batches = pinned(batches)
    consume(batches, job.seconds / 3)  # batches that are ready already don't count
    while True:
        consume(batches, job.seconds / 10)
        meter = Meter()
        count = consume(batches, job.seconds, 2 * CORES)  # up to that many workers finish at about the same time
        yield {"": meter.rate(size * count, noun)}


def steady(
    job: Job, batches: Iterator[Any], size: int, noun: str, check: Callable[[Iterable[Any]], None]
) -> Iterator[Turn]:
    """Check the first batches, and measure the rest."""
    check(itertools.islice(batches, 4))
    return stretches(job, batches, size, noun)
