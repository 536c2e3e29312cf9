"""Detect a marked method whose concurrent calls disturb each other, for example through a shared file handle.

A few rows that were already delivered are read two more times, concurrently, and the two results are compared. The
delivered results are not used for this, because __getitem__ may have modified them. No batch waits for the comparison.
"""

from __future__ import annotations

import sys
import zlib
from collections.abc import Callable
from functools import partial
from numbers import Number
from typing import Any

import numpy

from .threads import Call, ThreadPool

_ROWS = 4  # the manual states this number


class RepeatCheck:
    """Checks one marked method, once."""

    def __init__(self) -> None:
        self._reads: list[Callable[[], object]] = []
        self._calls: list[Call | None] = []
        self._checksums: list[list[object]] = [[] for _ in range(_ROWS)]  # for each row; the threads append to them

    def add(self, read: Callable[[], object]) -> None:
        """Remember a read that has succeeded, unless there are enough."""
        if len(self._reads) < _ROWS:
            self._reads.append(read)

    def start(self, pool: ThreadPool) -> None:
        """Submit the extra reads, if there are enough rows and this hasn't been done. Their errors are ignored."""
        if len(self._reads) == _ROWS and not self._calls:
            repeats = [partial(_record, read, checksums) for read, checksums in zip(self._reads, self._checksums)]
            self._calls = [pool.submit(repeat) for repeat in 2 * repeats]

    def cancel(self) -> None:
        """Skip the extra reads that haven't begun."""
        for call in filter(None, self._calls):
            call.cancel()

    def has_failed(self) -> bool:
        """Report whether a row has had two different results so far."""
        return any(len(pair) == 2 and pair[0] != pair[1] for pair in self._checksums)


def _record(read: Callable[[], object], checksums: list[object]) -> None:
    checksums.append(checksum(read()))


def checksum(value: Any) -> object:
    """Summarize the bytes, strings, numbers and arrays in a result. All other objects count as equal."""
    if isinstance(value, (tuple, list)):
        return hash(tuple(checksum(item) for item in value))
    if isinstance(value, dict):
        return frozenset((checksum(key), checksum(item)) for key, item in value.items())
    if isinstance(value, (bytes, bytearray, memoryview)):
        return zlib.crc32(bytes(value))
    if isinstance(value, (str, Number)):
        return hash(str(value))  # as text, NaN equals itself
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        return checksum(value.detach().cpu().reshape(-1).contiguous().view(torch.uint8).numpy())
    if isinstance(value, numpy.memmap):  # comparing it would read the whole file
        return None
    if isinstance(value, numpy.ndarray):
        has_pointers_or_padding = value.dtype.kind in "OTV"
        return checksum(value.tolist() if has_pointers_or_padding else value.tobytes())
    return None
