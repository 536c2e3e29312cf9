"""Detect that forked workers read a file that has no Python file object, such as the file of a video decoder.

The only evidence is that the file's position moves. The training loop may read such a file too, so positions are
compared only from the fork to the first wait for the workers, and then during each wait. This requires Linux's /proc.
"""

import gc
import io
import os
import stat
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice

from ..._base.system import is_linux

_DIRECTORY = "/proc/self/fd"
_FILES_PER_WAIT = 32  # each file costs two system calls, so larger sets are checked in rotation


class InheritedDescriptors:
    """The descriptors of this process's read-only files. Create it just before the workers are forked."""

    def __init__(self) -> None:
        self._files = _read_only_files()
        self._watched = deque(self._files)
        self._positions_before = _positions(self._watched)

    def record_offsets(self) -> None:
        """Record file offsets before waiting for the workers, to detect reads by a worker.

        Each call covers the next _FILES_PER_WAIT files. The first wait instead uses the offsets from before the fork.
        """
        if not self._positions_before:
            self._watched.rotate(_FILES_PER_WAIT)
            self._positions_before = _positions(islice(self._watched, _FILES_PER_WAIT))

    def find_moved_offset(self) -> str | None:
        """Return the path of an inherited file whose offset has changed since it was recorded, or None."""
        before, self._positions_before = self._positions_before, {}
        for descriptor, position in _positions(before).items():
            if position == before[descriptor]:
                continue
            self._watched.remove(descriptor)
            with suppress(OSError):  # another thread has closed the file
                is_same_file = os.path.samestat(os.fstat(descriptor), self._files[descriptor])  # numbers are reused
                if is_same_file and not _has_file_object(descriptor):
                    return os.readlink(f"{_DIRECTORY}/{descriptor}")
        return None


def _read_only_files() -> dict[int, os.stat_result]:
    """Return the stat results of the non-empty regular files that are open read-only, keyed by file descriptor."""
    if not is_linux() or not os.access(_DIRECTORY, os.R_OK):
        return {}
    import fcntl

    files = {}
    for descriptor in map(int, os.listdir(_DIRECTORY)):
        with suppress(OSError):  # the listing's own descriptor is closed already
            info = os.fstat(descriptor)
            has_data = stat.S_ISREG(info.st_mode) and info.st_size > 0  # the size excludes files in /proc
            if has_data and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
                files[descriptor] = info
    return files


def _positions(descriptors: Iterable[int]) -> dict[int, int]:
    positions = {}
    for descriptor in descriptors:
        with suppress(OSError):  # the program has closed the file
            positions[descriptor] = os.lseek(descriptor, 0, os.SEEK_CUR)
    return positions


def _has_file_object(descriptor: int) -> bool:
    """Report whether a descriptor belongs to a Python file. This is slow, because it visits every object.

    InheritedFiles watches the Python files that workers can reach. The others belong to a sampler, a thread or the
    training loop, which may read them at any time.
    """
    for value in gc.get_objects():
        if type(value) is io.FileIO:
            with suppress(ValueError):  # the file is closed
                if value.fileno() == descriptor:
                    return True
    return False
