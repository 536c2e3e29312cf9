"""Read the files in which Linux reports resource usage and limits. On other systems, they appear to be empty."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedReader, FileIO, TextIOWrapper
from pathlib import Path

from .._base.system import is_linux


def read_text(path: str) -> str:
    """Return the contents of a file in /proc or /sys, or "" if it cannot be read."""
    if not is_linux():
        return ""
    try:
        with FileIO(path) as file:
            return os.fsdecode(file.readall())
    except OSError:
        return ""


def read_lines(path: str) -> Iterator[str]:
    """Yield the lines of a file in /proc, or nothing if it cannot be read.

    Reading a long file all at once would add megabytes to each worker's memory.
    """
    if is_linux():
        with suppress(OSError), TextIOWrapper(BufferedReader(FileIO(path)), "utf-8", "replace") as file:
            yield from file


def read_field(path: str, name: str) -> int:
    """Return the integer field `name` from a file with lines like "MemAvailable: 1024 kB", or 0 if it is missing."""
    found = re.search(rf"^{name}:?\s+(\d+)", read_text(path), re.M)
    return int(found[1]) if found else 0


def cgroups(controller: str) -> Iterator[Path]:
    """Yield the directories of this process's cgroup and its ancestors, for both cgroup v1 and v2."""
    # A line is like "4:cpu,cpuacct:/job/step" in v1, and "0::/job/step" in v2, which has one tree for all controllers.
    for controllers, group in re.findall(r"^\d+:(.*?):/(.*)", read_text("/proc/self/cgroup"), re.M):
        if not controllers or controller in controllers.split(","):
            yield from (Path("/sys/fs/cgroup", controllers, name) for name in (Path(group), *Path(group).parents))
