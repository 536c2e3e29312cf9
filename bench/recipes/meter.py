"""Measures the time and memory of this process and its descendants."""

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

from .pinning import ensure_pinned
from .recipe import CORES, Figure, Job, Turn

try:
    import psutil
except ImportError:  # the scripts in bench/peers report no CPU times, so they don't need psutil
    psutil = None

FileId = tuple[int, int]  # device number and inode number
# Matches a mapping in /proc/PID/smaps. Captures the major and minor device numbers, the inode and the PSS.
MAPPING = re.compile(r"^\w+-\w+ \S+ \w+ (\w+):(\w+) (\d+).*?^Pss: +(\d+)", re.M | re.S)


def hardware() -> str:
    """Describe the cores that this process may use, and the machine's memory."""
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())  # Linux on ARM has no such line
    memory = psutil.virtual_memory().total / 2**30
    return f"{CORES} cores ({model[1] if model else platform.machine()}) and {memory:.0f} GiB of memory"


def commit(clone: Path = Path(__file__).parent) -> str:
    """Return the clone's commit hash, with a "-dirty" suffix if it has local changes, or "" if git fails."""

    def git(*arguments: str) -> str:
        command = ["git", "--no-optional-locks", "-C", str(clone), *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    try:
        is_dirty = git("status", "--porcelain", "--untracked-files=no")  # describe --dirty would write the index
        return git("rev-parse", "--short=8", "HEAD") + ("-dirty" if is_dirty else "")
    except (OSError, subprocess.CalledProcessError):
        return ""


def process_tree(pid: int | None = None) -> list[Any]:
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def cpu_seconds() -> float:
    total = 0.0
    for process in process_tree() if psutil else []:
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])  # user and system time, including that of exited children
    return total


def memory(processes: list[Any] | None = None) -> Figure:
    """Return the anonymous and shared memory used by processes (by default, this one and its descendants).

    Each page is counted once, and memory-mapped data files are excluded. An open shared-memory file counts in
    full, because PSS misses unmapped pages, such as PyTorch's queued batches.
    """
    pids = [process.pid for process in processes or process_tree()]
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
    """Return how many bytes of a process's proportional set size (PSS) come from mappings of the given files."""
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
    """Call step count times, and return the elapsed time in seconds."""
    began = time.perf_counter()
    for _ in range(count):
        step()
    return time.perf_counter() - began


def consume(batches: Iterator[Any], seconds: float, burst: int = 1) -> int:
    """Read batches in groups of burst for at least the given time, and return the number of batches read."""
    count = 0
    while not count or seconds > 0:
        seconds -= timed(batches.__next__, burst)
        count += burst
    return count


def measure_throughput(job: Job, batches: Iterator[Any], size: float, noun: str) -> Iterator[Turn]:
    """Repeatedly time an infinite batch iterator for job.seconds, and yield its throughput each time.

    size is the number of items per batch, and noun names the items in the reported unit, such as "images".
    """
    batches = ensure_pinned(batches)
    consume(batches, job.seconds / 3)  # drain prefetched batches, which would inflate the result
    while True:
        consume(batches, job.seconds / 10)
        meter = Meter()
        count = consume(batches, job.seconds, 2 * CORES)  # up to 2 * CORES workers finish at about the same time
        yield {"": meter.rate(size * count, noun)}


def check_and_measure(
    job: Job, batches: Iterator[Any], size: int, noun: str, check: Callable[[Iterable[Any]], None]
) -> Iterator[Turn]:
    """Validate the first four batches with check, then measure the throughput of the remaining batches."""
    check(itertools.islice(batches, 4))
    return measure_throughput(job, batches, size, noun)
