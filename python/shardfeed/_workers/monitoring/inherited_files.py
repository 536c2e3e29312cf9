"""Warn if forked workers read a file that the user's code had opened before the fork.

All forks share one offset in such a file, so one worker's seek can redirect another worker's read. We cannot simply
reopen the file in each worker, because a Dataset that reads it sequentially would then repeat its rows.

A worker intercepts its own first read or seek on the raw file object, through which buffered files, text files and
archives read. os.pread and mmap ignore the offset, and do not go through that object.

Code that uses the file's descriptor directly bypasses that object too. To notice it, the training process compares the
offsets before and after it waits for the workers. That alone would miss reads at other times, and reads that end
where the last one did.

With skip_bad, files that C libraries have opened are watched too (inherited_descriptors.py), because the errors that
would expose a shared offset are then skipped as bad rows.
"""

import io
import os
import stat
import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from ..._base.warning import warn
from ..._data.wrappers import nested_datasets
from ..inspection.reach import reachable
from ..tasks.context import USED_FILE, Status, WorkerContext, WorkerSpec
from .inherited_descriptors import InheritedDescriptors

_WARNING = (
    "The loader may return wrong rows, because its workers read from the file %r, which was opened before they were "
    "forked. All processes share one position in that file. Open the file in each worker instead: either in "
    "worker_init_fn, or in __getitem__ whenever os.getpid() has changed. Reading with os.pread is safe too."
)
_SKIP_BAD_NOTE = " Until then, skip_bad may also skip good rows, because they look corrupt."
_READ_METHODS = "read", "readall", "readinto"
_MAX_OFFSETS = 8  # each offset costs two system calls per wait


class InheritedFiles:
    """Watches the open files that are reachable from user_objects, such as a Dataset and a collator.

    `warned` is the loader's set of issued warnings, which limits this warning to one for all of the loader's Pools.
    """

    def __init__(self, user_objects: Iterable[object], warned: set[str], skips_bad_rows: bool) -> None:
        self._warned = warned
        self._skips_bad_rows = skips_bad_rows
        self._descriptors: InheritedDescriptors | None = None  # set only if workers are forked
        # List every nested dataset, because reachable() searches only part of a long list.
        roots = [part for each in user_objects for part in nested_datasets(each)]
        files = [] if _WARNING in warned else list(filter(_is_open_for_reading, reachable(roots)))
        self._files = [weakref.ref(file) for file in files]  # a file must still close when the program drops it
        self._names = [str(file.name) for file in files]

    def __bool__(self) -> bool:
        """Report whether inherited files are still being monitored. Monitoring stops after the first warning."""
        is_watching = bool(self._files) or self._skips_bad_rows
        return is_watching and _WARNING not in self._warned

    def with_file_monitoring(self, spec: WorkerSpec) -> WorkerSpec:
        """Wrap `spec` so that forked workers report any read from a file that was opened before the fork."""
        if self._skips_bad_rows:
            self._descriptors = InheritedDescriptors()
        return _WatchingSpec(spec, self._files)

    def record_offsets(self) -> dict[int, int]:
        """Return the current file offsets. Pass them to warn_if_used after waiting for the workers."""
        if self._descriptors is not None:
            self._descriptors.record_offsets()
        return self._current_offsets()

    def _current_offsets(self) -> dict[int, int]:
        """Return the current offsets of the read-only files that forked workers have inherited.

        The keys are 1-based indices into self._files. Only the first _MAX_OFFSETS files are checked.
        """
        offsets = {}
        for number, reference in enumerate(self._files[:_MAX_OFFSETS], start=1):
            with suppress(ValueError, OSError):  # the program has closed the file
                if (file := reference()) is not None and not file.writable():
                    offsets[number] = file.tell()
        return offsets

    def warn_if_used(self, statuses: Iterable[Status | None], offsets_before: dict[int, int]) -> None:
        """Warn if a worker has read from a file that was opened before the fork.

        A read shows either in the worker's status array, or as a change from the offsets that record_offsets returned.
        """
        used = [status[USED_FILE] for status in statuses if status is not None and status[USED_FILE]]
        used += [number for number, now in self._current_offsets().items() if offsets_before.get(number, now) != now]
        name = self._names[used[0] - 1] if used else None
        if name is None and self._descriptors is not None:
            name = self._descriptors.find_moved_offset()
        if name is not None:
            warn(_WARNING % name + (_SKIP_BAD_NOTE if self._skips_bad_rows else ""))
            self._warned.add(_WARNING)


def _is_open_for_reading(value: Any) -> bool:
    if type(value) is not io.FileIO:
        return False
    try:
        return value.readable() and stat.S_ISREG(os.fstat(value.fileno()).st_mode)
    except ValueError, OSError:  # the file or its descriptor is closed
        return False


class _WatchingSpec(NamedTuple):
    spec: WorkerSpec
    files: list[weakref.ref[io.FileIO]]

    def start(self, context: WorkerContext) -> Callable[[Any], object]:
        for number, reference in enumerate(self.files, start=1):
            _intercept_first_use(reference, context.status, number)
        return self.spec.start(context)


def _intercept_first_use(file_ref: weakref.ref[io.FileIO], status: Status, file_number: int) -> None:
    """Patch a file's read and seek methods so that their first call records file_number in the worker's status."""

    def first_call(method: str, *arguments: object) -> object:
        status[USED_FILE] = file_number
        vars(file_ref()).pop(method, None)
        return getattr(file_ref(), method)(*arguments)

    file = file_ref()
    if file is None or file.closed:
        return
    # Writing to a buffered file also seeks, so only reads count for a file that may be a log.
    for method in _READ_METHODS if file.writable() else (*_READ_METHODS, "seek"):
        vars(file).setdefault(method, partial(first_call, method))
