"""Make Image.open(path) read a file on slow storage in one call.

Pillow reads a file in small pieces, and on a network file system, several of them wait for the server. FUSE also
reduces its read-ahead when many processes read this way, so more workers can make loading slower.

A file that is slow to open therefore gets a buffer of its own size, which Pillow's first read fills. Waiting until
Pillow needs the pixels would be too late, because parsing the header can already take several requests. A large buffer
would slow down a program that reads only headers, so it is used only while Pillow has read most of the recent files'
bytes.
"""

from __future__ import annotations

import builtins
import functools
import io
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter
from types import FunctionType
from typing import Any

from . import originals
from .interception import Diversion, diverting

_SLOW_OPEN_SECONDS = 0.001
_MAX_BUFFER_BYTES = 4 << 20
_MIN_USED_SHARE = 0.75  # files are read whole while Pillow uses more than this share of their bytes
_DECAY = 0.9  # each batch multiplies the weight of the earlier files by this factor


class _ThreadState(threading.local):
    whole_files: WholeFiles | None = None


_thread = _ThreadState()
# Python records the warnings that it has shown in the caller's globals, which _open_image discards after each call.
_shown_warnings: dict[object, object] = {}


class WholeFiles:
    """Opens image files for one reader, and measures how much of the slow files Pillow uses."""

    def __init__(self) -> None:
        self.used_bytes = 0.0  # the part of _opened_bytes that Pillow has read
        self._opened_bytes = 0.0  # the total size of the recent slow files
        self._has_slow_files = False  # whether the latest intercepted batch opened any

    def is_useful(self) -> bool:
        """Return whether the latest intercepted batch opened slow files, and Pillow reads most of such files."""
        return self._has_slow_files and self.used_bytes > _MIN_USED_SHARE * self._opened_bytes

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Intercept this thread's calls of Image.open while one batch is loaded, unless that function is patched."""
        self.used_bytes *= _DECAY
        self._opened_bytes *= _DECAY
        self._has_slow_files = False
        before, _thread.whole_files = _thread.whole_files, self
        try:
            with diverting(_diversions()):
                yield
        finally:
            _thread.whole_files = before

    def open(self, *args: Any, **kwargs: Any) -> Any:
        """Call the built-in open. If that is slow, choose the file's buffer size, and count the bytes read."""
        start_time = perf_counter()
        file = builtins.open(*args, **kwargs)
        if perf_counter() - start_time < _SLOW_OPEN_SECONDS or type(file) is not io.BufferedReader:
            return file
        try:
            status = os.fstat(file.fileno())
        except OSError:  # a replacement for the built-in open may return a file without a descriptor
            return file
        self._has_slow_files = True
        buffer_size = _default_buffer_size(status)
        if self.is_useful():
            buffer_size = max(buffer_size, min(status.st_size, _MAX_BUFFER_BYTES))
        self._opened_bytes += status.st_size
        return _CountingReader(file.detach(), buffer_size, status.st_size, self)


def _default_buffer_size(status: os.stat_result) -> int:
    """Return the buffer size that the built-in open chooses for a file."""
    block_size: int = getattr(status, "st_blksize", 0)
    if sys.version_info >= (3, 14):
        return max(min(block_size, 8 << 20), io.DEFAULT_BUFFER_SIZE)
    return block_size if block_size > 1 else io.DEFAULT_BUFFER_SIZE


class _CountingReader(io.BufferedReader):
    """A file that adds the number of bytes read to owner.used_bytes, up to the file's size."""

    def __init__(self, raw: Any, buffer_size: int, file_size: int, owner: WholeFiles) -> None:
        super().__init__(raw, buffer_size)
        self._uncounted_bytes = file_size
        self._owner = owner

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        count = min(len(data), self._uncounted_bytes)
        self._uncounted_bytes -= count
        self._owner.used_bytes += count
        return data


class _Builtins:
    """The builtins module as Image.open sees it, in which only open differs."""

    def __init__(self, whole_files: WholeFiles) -> None:
        self.open = whole_files.open

    def __getattr__(self, name: str) -> Any:
        return getattr(builtins, name)


def _open_image(original: FunctionType, /, *args: object, **kwargs: object) -> object:
    """Run Pillow's code for Image.open, but have the thread's WholeFiles open the file.

    Passing an open file to Pillow instead would change its error messages, and who closes the file. The code runs with
    a copy of its global variables, so the module PIL.Image stays unmodified.
    """
    whole_files = _thread.whole_files
    if whole_files is None or original.__globals__.get("builtins") is not builtins:
        return original(*args, **kwargs)
    variables = {"__warningregistry__": _shown_warnings, **original.__globals__, "builtins": _Builtins(whole_files)}
    function = FunctionType(original.__code__, variables, original.__name__, original.__defaults__)
    function.__kwdefaults__ = original.__kwdefaults__
    return function(*args, **kwargs)


def _diversions() -> list[Diversion]:
    """Return a list with the Diversion of Image.open, or an empty list if that function is patched."""
    try:
        diversion = _cached_diversion()
    except LookupError:
        return []
    return [diversion] if diversion.can_divert() else []


@functools.cache
def _cached_diversion() -> Diversion:
    function = originals.lookup_attribute(sys.modules.get("PIL.Image"), "open")
    if not originals.is_original(function, "PIL.Image", "", "open") or function.__closure__:
        raise LookupError("open")
    return Diversion(function, _open_image, needs_recording=False)
