"""Test data for shardfeed.shared, and helpers that read memory usage from /proc."""

import dataclasses
import random
import re
from pathlib import Path


@dataclasses.dataclass
class Box:
    """A labeled bounding box, used as an example of a mutable custom object."""

    label: str
    corners: list


def chats(count, seed=0):
    """Yield `count` random chat records, each about 1 KB when pickled."""
    rng = random.Random(seed)
    for row in range(count):
        yield {"id": row, "turns": [{"from": who, "text": rng.randbytes(120).hex()} for who in "abab"]}


def private_bytes(pid="self"):
    """Return the amount of anonymous memory that a process does not share with any other process."""
    sizes = re.findall(r"\n(?:Private_Dirty|Anonymous): +(\d+)", Path(f"/proc/{pid}/smaps").read_text())
    return 1024 * sum(min(int(dirty), int(anonymous)) for dirty, anonymous in zip(sizes[::2], sizes[1::2]))


def mapped_inodes(pid="self"):
    """Return the inodes of the shardfeed.shared() memory files that a process has mapped."""
    return set(re.findall(r"(\d+) +/memfd:shardfeed-shared", Path(f"/proc/{pid}/maps").read_text()))
