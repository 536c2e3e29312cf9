"""Communicate with the Go reader process when it both reads the source files and writes the shards.

The rows stay in that process. The Go side is feed/write.go.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from .._data.files import Files
from .._feed.calls import Calls, RequestFields, warn_once
from .._feed.held import HeldRows
from .program import EXCEPTIONS, Conversation
from .scanning import FileGroup, FileShare, advising, open_like

_MOST_WAITING = 2  # send_block_id waits while more than this many blocks are queued for writing


class FeedProgram(Conversation):
    """A WriterSession that runs in the Go process that is already reading the source files.

    Unlike SubprocessSession, it starts no new process, because the reader already holds the rows to be copied.
    """

    def __init__(self, calls: Calls, path: str, rows_per_shard: int) -> None:
        super().__init__()
        self._socket = calls.socket
        try:
            calls.exchange({"Write": {"Out": path, "RowsPerShard": rows_per_shard}})
        except BaseException:
            self._socket.close()
            raise
        self.input, self.answers = self._socket.makefile("wb"), self._socket.makefile("rb")
        self._waiting = 0
        self._ended: dict[str, str] | None = None  # the final message, which includes any error

    def send_held(self, number: int) -> None:
        self.input.write(b'{"held": %d}\n' % number)
        self.input.flush()
        self._waiting += 1
        while self._waiting > _MOST_WAITING:
            if self._read() is None:
                raise BrokenPipeError

    def _next_answer(self) -> Any:
        while (answer := self._read()) is not None and "taken" in answer:
            pass
        return answer

    def _read(self) -> Any:
        """Read the next JSON message from the Go process, or return None once the session has ended.

        A "taken" message acknowledges one block, and decrements the count of pending blocks.
        """
        if self._ended is not None:
            return None
        try:
            answer = json.loads(self.answers.readline() or "null")
        except ConnectionError:
            return None
        if answer is not None and "ended" in answer:
            self._ended = answer["ended"]
            return None
        self._waiting -= answer is not None and "taken" in answer
        return answer

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with self._socket, self.answers:
            with suppress(OSError):  # the process may have exited already
                self.input.close()
                self._socket.shutdown(socket.SHUT_WR)
            while self._read() is not None:
                pass
        if kind is not None and not issubclass(kind, ConnectionError):
            return
        if self._ended is None:
            raise OSError(
                "The subprocess that writes the shards exited unexpectedly. The machine may be out of memory."
            ) from None
        if self._ended["error"]:
            raise EXCEPTIONS.get(self._ended["exception"], OSError)(self._ended["error"]) from None


class _Scan:
    """A sequential scan over a group of files, performed by the Go process.

    close() is a no-op, because starting the next scan closes this one.
    """

    def __init__(self, calls: Calls, files: Files, request: RequestFields) -> None:
        self._calls = calls
        self._warn = partial(warn_once, warned=files.warned)
        fields = {**files.request(), **request}
        if "://" not in files.path and files.folder != os.getcwd():
            fields["Path"] = os.path.join(files.folder, files.path)
        self.table = self.call({"Scan": fields})

    def call(self, request: RequestFields) -> Any:
        return json.loads(self._calls.exchange(request, self._warn))

    def close(self) -> None:
        pass


class HeldScan:
    """Reads row ranges from files whose row count is unknown.

    The row data stays in the Go process, and Python only receives handles. The files can only be read forward, so
    requesting a range before the current position restarts the scan at the first file.
    """

    def __init__(self, share: FileShare) -> None:
        self._share = share
        self._groups: Iterator[FileGroup] = iter(())  # file groups not opened yet
        self._current: tuple[FileGroup, _Scan] | None = None
        self._next: int | None = None  # index of the next row; None before the first read
        self._bad_before = 0  # how many bad rows were skipped in earlier groups

    def read(self, span: range, calls: Calls, size: Callable[[], int]) -> Generator[HeldRows, None, None]:
        """Yield handles to the rows in `span`, in blocks of up to block_size() rows from a single file."""
        if self._next is None or span.start < self._next:
            self._groups = iter(self._share.groups)
            self._current = None
            self._next = self._share.bad = 0
        while self._next < span.stop and self._open(calls):
            assert self._current is not None
            group, scan = self._current
            skip = max(0, span.start - self._next)
            rows = span.stop - self._next - skip
            with advising():
                answer = scan.call({"Advance": {"Skip": skip, "Rows": rows, "Block": size()}})
            blocks = answer["blocks"] or ()
            self._share.bad = self._bad_before + answer["bad"]
            self._next += answer["skipped"] + sum(block["rows"] for block in blocks)
            names = None if answer["names"] == self._share.columns.names else self._share.columns.names
            if not blocks:
                self._current = None
            for block in blocks:
                yield HeldRows.of(block["number"], group.number, block["first"], block["rows"], block["file"], names)
        if self._next < span.start:
            raise ValueError(
                f"The source has only {self._next} rows, but write() needs to continue from row {span.start}. Make "
                "sure that the source has not changed since the write started."
            )

    def _open(self, calls: Calls) -> bool:
        """Open the next group of files if none is currently open. Return False if there are no more groups."""
        if self._current is None and (group := next(self._groups, None)) is not None:
            request = self._share.request_of(group)
            with advising():
                if group.known is None:
                    _, scan = open_like(group.files, request, self._share.columns, partial(_Scan, calls))
                else:
                    scan = _Scan(calls, group.files, request)
            self._current = group, scan
            self._bad_before = self._share.bad
        return self._current is not None

    def close(self) -> None:
        """Do nothing. The files are closed when the Go process exits."""
