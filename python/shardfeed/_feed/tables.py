"""Share one reader process (the Go child process that reads files) among all Datasets of a program.

Each open Dataset is a numbered "table" in that process. The class Table is the handle through which a Dataset makes
calls, such as requests for rows.
"""

import itertools
import os
import threading
from collections import deque
from contextlib import suppress
from functools import partial

from .._base.forks import after_fork
from .._options.request import Request
from .calls import (
    Caller,
    Calls,
    Ended,
    RequestFields,
    TableInfo,
    Warn,
    query_wait_reason,
    timeout_error,
    timeout_fields,
    warn_once,
)
from .launch import connect, died, kill, launch, program, send, usable_folder

_SOCKET, _OPEN, _CLOSE = 3, 5, 6  # The control messages that add a socket, open a table and close a table.


class _SharedProcess:
    """A Go process that serves the tables of several Datasets. It is killed when the last table closes.

    folder is its working directory. self.socket carries only control messages; calls use separate sockets.
    """

    def __init__(self, folder: str, key: tuple[object, ...]) -> None:
        self._key = key  # this object's key in _shared_processes
        self.pid = os.getpid()  # the Python process that owns the Go process
        self.table_ids: set[int] = set()  # the IDs of the open tables
        self.idle: deque[Calls] = deque()  # connections that no thread is using
        self.process, self.socket = launch(folder, f"--tables-of={self.pid}")

    def borrow(self) -> Calls:
        """Take an idle connection, or open a new one. The caller must return it to self.idle after use."""
        while True:
            try:
                calls = self.idle.pop()  # Checking the length first would race with other threads.
            except IndexError:
                break
            if calls.is_usable():
                return calls
            calls.socket.close()  # Its last call was interrupted, or it belongs to the parent process.
        # The socket's set of shown warnings stays empty, because each table handles the warnings of its own calls.
        return connect(self.socket, set(), _SOCKET)

    def retire(self) -> None:
        """Stop assigning new Datasets to this process."""
        if _shared_processes.get(self._key) is self:
            _shared_processes.pop(self._key, None)

    def remove(self, table_id: int) -> None:
        """Close the dataset with the given ID, and kill the process if no open datasets remain.

        A finalizer may call this at any time, so it takes no lock.
        """
        self.table_ids.discard(table_id)
        if self.table_ids:
            with suppress(OSError):  # the process has died
                send(self.socket, [_CLOSE, table_id])
            return
        self.retire()
        kill(self.process)
        self.socket.close()
        for calls in list(self.idle):
            calls.socket.close()


class Table(Caller):
    """A handle to one Dataset that is open in the shared reader process.

    Threads and forked processes may share a Table. Its calls raise Ended if the table was closed or the process
    has died. The caller then has to open a new Table.

    request describes the data to open, and folder is the directory for relative paths. warned contains the
    warnings that were already shown. timeout is in seconds, with 0 for no limit.
    """

    def __init__(self, request: Request, folder: str, warned: set[str], timeout: float = 0) -> None:
        self._warned = warned
        self._timeout = timeout
        self.table: TableInfo = {}
        while True:
            self._number = next(_next_table_ids)
            self._shared, is_new = _assign_process(folder, self._number)
            self.process = self._shared.process
            try:
                self._open(request)
                return
            except Ended:
                self._shared.retire()
                error = died(self.process, "create a new Dataset")
                self.close()
                if is_new:
                    raise error from None
                # The process was already serving other Datasets, which may have caused its death. Retry with a new one.
            except BaseException:
                self.close()
                raise

    def _open(self, request: Request) -> None:
        """Open the dataset in the shared reader process, and store its metadata in self.table."""
        calls = connect(self._shared.socket, self._warned, _OPEN, self._number)
        calls.set_timeout(self._timeout, self._make_timeout_error)
        with calls.socket:
            self.table = calls.call({**request, **timeout_fields(self._timeout)})

    def exchange(self, request: RequestFields, warn: Warn | None = None) -> bytearray:
        """Send a request for this table, and return the reply."""
        calls = self._shared.borrow()
        calls.set_timeout(self._timeout, self._make_timeout_error)
        try:
            return calls.exchange({"Table": self._number, **request}, warn or partial(warn_once, warned=self._warned))
        finally:
            self._shared.idle.append(calls)

    def _make_timeout_error(self, cause: str) -> RuntimeError:
        """Build the exception for a call that timed out.

        cause describes what the reader process was waiting for. If it is empty, the process is queried.
        """
        if not cause:  # ask the process what it is waiting for
            calls = connect(self._shared.socket, self._warned, _SOCKET)
            cause = query_wait_reason(calls, self.process.pid, Table=self._number)
        has_description = bool(self.table)  # false until _open has finished
        return timeout_error("Dataset", self._timeout, is_open=has_description, cause=cause)

    def close(self) -> None:
        """Close the table. In a forked child this does nothing, because the parent owns the table."""
        if self._shared.pid == os.getpid():
            self._shared.remove(self._number)


# The reader processes that this process started, keyed by program, working directory and environment.
_shared_processes: dict[tuple[object, ...], _SharedProcess] = {}
_next_table_ids = itertools.count(1)
_processes_lock = threading.RLock()


def _assign_process(folder: str, table_id: int) -> tuple[_SharedProcess, bool]:
    """Assign a table to a shared reader process. Return that process, and whether it was newly started.

    A process keeps the working directory and the environment that it started with, so Datasets share a process
    only if both match.
    """
    directory = None
    with suppress(OSError):  # If the directory is inaccessible, relative paths cannot work anyway.
        # The inode and device distinguish the directory from a deleted one with the same name.
        status = os.stat(usable_folder(folder) or ".")
        directory = status.st_ino, status.st_dev
    key = program(), folder, directory, frozenset(os.environ.items())
    with _processes_lock:
        shared = _shared_processes.get(key)
        is_new = shared is None
        if shared is None:
            shared = _shared_processes[key] = _SharedProcess(folder, key)
        shared.table_ids.add(table_id)
    return shared, is_new


@after_fork
def _after_fork() -> None:
    """Make a forked child start its own reader processes for new Datasets, so that they exit with the child."""
    global _processes_lock
    _processes_lock = threading.RLock()
    _shared_processes.clear()
