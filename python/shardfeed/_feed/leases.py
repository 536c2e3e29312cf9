"""Track which buffers in shared memory are still in use, so that none is overwritten too early.

A lease is a weak reference to a buffer. It ends when this process has dropped the buffer, and every forked child that
inherited the buffer has exited. To detect that exit, the child holds the write end of a pipe, called its lifeline.
The parent polls the read end, which reports end-of-file once the child is gone.
"""

import mmap
import multiprocessing
import os
import select
import threading
import weakref
from collections import deque
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from .._base.memory_files import discard

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


class _Lease(weakref.ref):  # type: ignore[type-arg]
    """A weak reference to a buffer, with the label by which the caller identifies the buffer."""

    __slots__ = ("label",)
    label: Any


class _Fork:
    """A child process, and the leases that it has inherited."""

    def __init__(self, inherited: set[int]) -> None:
        self.inherited = inherited  # the ids of the inherited leases
        self.waiting: list[_Lease] = []  # the leases whose buffers the parent has dropped, but the child may still read
        self.pipe: Connection | None = None  # the read end, which reports EOF when the child and its descendants exit


class Leases:
    """The buffers that are in use. The caller identifies each by a label, such as its index in shared memory."""

    def __init__(self) -> None:
        self._leases: dict[int, _Lease] = {}  # keyed by id(lease)
        self._dropped: deque[_Lease] = deque()  # the leases whose buffers this process has dropped
        self._forks: list[_Fork] = []
        self._lock = threading.Lock()  # held while ending leases or removing forks
        _instances.add(self)

    def add(self, buffer: object, label: Any) -> int:
        """Track buffer under the given label until it is garbage collected. Return the number of live buffers."""
        lease = _Lease(buffer, self._dropped.append)
        lease.label = label
        self._leases[id(lease)] = lease
        return len(self._leases) - len(self._dropped)

    def labels(self) -> list[Any]:
        """Return the labels of all tracked buffers that collect_released() has not yet returned."""
        return [lease.label for lease in list(self._leases.values())]

    def collect_released(self) -> list[Any]:
        """Return the labels of the buffers that have become free since the last call, and stop tracking them."""
        # A finalizer or signal handler may re-enter this method, so waiting for the lock could deadlock.
        if self._lock.locked():
            return []
        with self._lock:
            if self._forks:
                self._forget_exited_forks()
            labels = []
            while self._dropped:
                lease = self._dropped.popleft()
                for fork in self._forks:
                    if id(lease) in fork.inherited:
                        fork.waiting.append(lease)
                        break
                else:  # No running child has inherited the buffer.
                    labels.append(self._leases.pop(id(lease)).label)
            return labels

    def _forget_exited_forks(self) -> None:
        """Stop tracking child processes that have exited, and requeue the buffers they had kept reserved."""
        forks = {fork.pipe.fileno(): fork for fork in self._forks if fork.pipe is not None}
        poll = select.poll()
        for descriptor in forks:
            poll.register(descriptor, select.POLLIN)
        for descriptor, _ in poll.poll(0):  # Nothing is written to these pipes, so any event means end-of-file.
            self._forks.remove(forks[descriptor])
            self._dropped.extend(forks[descriptor].waiting)

    def _add_fork(self) -> _Fork | None:
        """Record which buffers the child of an upcoming fork will inherit. Return None if there are none."""
        if not self._lock.locked():  # As in collect_released(), waiting for the lock could deadlock.
            with self._lock:
                self._forget_exited_forks()  # Close old pipes here too, in case collect_released() is never called.
        # These strong references keep the buffers alive until the fork is in the list.
        buffers = {key: lease() for key, lease in list(self._leases.items())}
        fork = _Fork({key for key, buffer in buffers.items() if buffer is not None})
        if not fork.inherited:
            return None
        self._forks.append(fork)
        return fork


def free_pages(memory: mmap.mmap, used: Iterable[tuple[int, int]]) -> None:
    """Release the pages of shared memory to the operating system, except for the (start, size) ranges in used."""
    # Free the gap before each used range. An empty range at the end of the memory adds the last gap.
    gap_start = 0
    for used_start, used_size in [*sorted(used), (len(memory), 0)]:
        if gap_start < used_start:
            discard(memory, gap_start, used_start - gap_start)
        gap_start = used_start + used_size


_instances: weakref.WeakSet[Leases] = weakref.WeakSet()  # Every Leases object in this process.
_forking = threading.local()  # Passes the lifeline from _before_fork to the hooks that run after the fork.
_lifelines: list[Connection | None] = []  # Keeps this process's lifelines open until it exits or calls exec.


def _before_fork() -> None:
    # Record the fork before creating the pipe, which fails if no file descriptors are left. A fork without a pipe never
    # counts as exited, so its buffers are never reused, which is safe.
    forks = [fork for leases in list(_instances) if (fork := leases._add_fork())]
    if forks:
        read_end, _forking.lifeline = multiprocessing.Pipe(duplex=False)
        for fork in forks:
            fork.pipe = read_end


def _after_fork_in_parent() -> None:
    """Close the parent's write end of the pipe, so that the read end reports EOF when the child exits."""
    _forking.lifeline = None


def _after_fork_in_child() -> None:
    """Keep the pipe's write end open until this child exits, so the parent does not reuse shared buffers."""
    _lifelines.append(getattr(_forking, "lifeline", None))
    _instances.clear()  # only the parent may free the inherited buffers


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
