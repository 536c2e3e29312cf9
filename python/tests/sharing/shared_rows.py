"""Rows for the tests of shardfeed.shared, and the kernel's view of their memory."""

import dataclasses
import random
import re
from pathlib import Path


@dataclasses.dataclass
class Box:
    label: str
    corners: list


def chats(count, seed=0):
    """Yield rows whose pickles have about 1 KB."""
    rng = random.Random(seed)
    for row in range(count):
        yield {"id": row, "turns": [{"from": who, "text": rng.randbytes(120).hex()} for who in "abab"]}


def private_bytes(pid="self"):
    sizes = re.findall(r"\n(?:Private_Dirty|Anonymous): +(\d+)", Path(f"/proc/{pid}/smaps").read_text())
    return 1024 * sum(min(int(dirty), int(anonymous)) for dirty, anonymous in zip(sizes[::2], sizes[1::2]))


def mapped_inodes(pid="self"):
    """Return the inodes of the shared containers' files that a process has mapped."""
    return set(re.findall(r"(\d+) +/memfd:shardfeed-shared", Path(f"/proc/{pid}/maps").read_text()))
