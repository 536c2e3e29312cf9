"""Detect a @read_ahead method whose concurrent calls interfere, for example through a shared file handle.

A few early rows are read two more times, concurrently, and the results are compared with the one that was delivered.
No batch waits for the extra reads.
"""

import io
import sys
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import partial
from numbers import Number
from typing import Any

import numpy

from .threads import Call, ThreadPool

# The numbers of the delivered results to check. The manual states their count. The later ones are spread out, because
# neighboring rows are often in one file, and a method that keeps its last file open fails only when the file changes.
_CHECKED = 1, 2, 3, 10, 19, 28


class RepeatCheck:
    """Checks that one @read_ahead method returns the same results when its calls are repeated concurrently."""

    def __init__(self) -> None:
        self._delivered = 0
        self._unsubmitted: list[Callable[[], None]] = []
        self._calls: list[Call | None] = []
        self._checksums: list[set[object]] = []  # for each checked row; the threads add to them

    def add(self, read: Callable[[], object], result: object) -> None:
        """Record a successful read. For a few early reads, save the result's checksum and queue `read` to be repeated.

        Call this before __getitem__ can modify the result.
        """
        self._delivered += 1
        if self._delivered in _CHECKED:
            with suppress(RuntimeError, TypeError):  # a result that has no checksum, such as a sparse tensor
                self._checksums.append({checksum(result)})
                self._unsubmitted.append(partial(_record, read, self._checksums[-1]))

    def start(self, pool: ThreadPool) -> None:
        """Submit the repeated reads that test thread safety to `pool`. Any exceptions that they raise are ignored."""
        self._calls += [pool.submit(repeat) for repeat in 2 * self._unsubmitted]
        self._unsubmitted = []

    def cancel(self) -> None:
        """Cancel the thread-safety test reads that have not started yet."""
        for call in filter(None, self._calls):
            call.cancel()

    def found_mismatch(self) -> bool:
        """Report whether repeated reads of the same row have returned different results."""
        return any(len(distinct) > 1 for distinct in self._checksums)


def _record(read: Callable[[], object], checksums: set[object]) -> None:
    checksums.add(checksum(read()))


def checksum(value: Any) -> object:
    """Return a hashable digest of the bytes, strings, numbers and arrays in `value`. Other types are ignored."""
    if isinstance(value, (tuple, list)):
        return hash(tuple(checksum(item) for item in value))
    if isinstance(value, dict):
        return frozenset((checksum(key), checksum(item)) for key, item in value.items())
    if isinstance(value, (bytes, bytearray, memoryview)):
        return zlib.crc32(bytes(value))
    if isinstance(value, (io.BytesIO, io.StringIO)) and not value.closed:
        return checksum(value.getvalue())
    if is_dataclass(value):
        return checksum([getattr(value, field.name, None) for field in fields(value)])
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
