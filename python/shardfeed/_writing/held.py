"""Communicate with the Go reader process when it both reads the source files and writes the shards.

The rows stay in that process. The Go side is feed/write.go.
"""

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
from .._options.request import Request
from .program import EXCEPTIONS, WriterSession
from .scanning import FileGroup, FileShare, add_stream_advice, open_with_schema

_MAX_PENDING_BLOCKS = 2  # send_block_id waits while more than this many blocks are queued for writing


class ReaderProcessSession(WriterSession):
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
        self.input, self.replies = self._socket.makefile("wb"), self._socket.makefile("rb")
        self._pending_blocks = 0
        self._final_message: dict[str, str] | None = None  # the final message, which includes any error

    def send_block_id(self, block_id: int) -> None:
        self.input.write(b'{"held": %d}\n' % block_id)
        self.input.flush()
        self._pending_blocks += 1
        while self._pending_blocks > _MAX_PENDING_BLOCKS:
            if self._read_message() is None:
                raise BrokenPipeError

    def _next_reply(self) -> Any:
        while (answer := self._read_message()) is not None and "taken" in answer:
            pass
        return answer

    def _read_message(self) -> Any:
        """Read the next JSON message from the Go process, or return None once the session has ended.

        A "taken" message acknowledges one block, and decrements the count of pending blocks.
        """
        if self._final_message is not None:
            return None
        try:
            answer = json.loads(self.replies.readline() or "null")
        except ConnectionError:
            return None
        if answer is not None and "ended" in answer:
            self._final_message = answer["ended"]
            return None
        self._pending_blocks -= answer is not None and "taken" in answer
        return answer

    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> None:
        with self._socket, self.replies:
            with suppress(OSError):  # the process may have exited already
                self.input.close()
                self._socket.shutdown(socket.SHUT_WR)
            while self._read_message() is not None:
                pass
        if exc_type is not None and not issubclass(exc_type, ConnectionError):
            return
        if self._final_message is None:
            raise OSError(
                "The subprocess that writes the shards exited unexpectedly. The machine may be out of memory."
            ) from None
        if self._final_message["error"]:
            raise EXCEPTIONS.get(self._final_message["exception"], OSError)(self._final_message["error"]) from None


class _Scan:
    """A sequential scan over a group of files, performed by the Go process.

    close() is a no-op, because starting the next scan closes this one.
    """

    def __init__(self, calls: Calls, files: Files, request: Request) -> None:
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


class FileScanner:
    """Reads row ranges from files whose row count is unknown.

    The row data stays in the Go process, and Python only receives handles. The files can only be read forward, so
    requesting a range before the current position restarts the scan at the first file.
    """

    def __init__(self, share: FileShare) -> None:
        self._share = share
        self._groups: Iterator[FileGroup] = iter(())  # file groups not opened yet
        self._current: tuple[FileGroup, _Scan] | None = None
        self._next_row: int | None = None  # index of the next row; None before the first read
        self._earlier_bad_rows = 0  # how many bad rows were skipped in earlier groups

    def read(self, span: range, calls: Calls, block_size: Callable[[], int]) -> Generator[HeldRows]:
        """Yield handles to the rows in `span`, in blocks of up to block_size() rows from a single file."""
        if self._next_row is None or span.start < self._next_row:
            self._groups = iter(self._share.groups)
            self._current = None
            self._next_row = self._share.bad = 0
        while self._next_row < span.stop and self._ensure_open(calls):
            assert self._current is not None
            group, scan = self._current
            skip = max(0, span.start - self._next_row)
            rows = span.stop - self._next_row - skip
            with add_stream_advice():
                answer = scan.call({"Advance": {"Skip": skip, "Rows": rows, "Block": block_size()}})
            blocks = answer["blocks"] or ()
            self._share.bad = self._earlier_bad_rows + answer["bad"]
            self._next_row += answer["skipped"] + sum(block["rows"] for block in blocks)
            names = None if answer["names"] == self._share.columns.names else self._share.columns.names
            if not blocks:
                self._current = None
            for block in blocks:
                yield HeldRows.of(block["number"], group.number, block["first"], block["rows"], block["file"], names)
        if self._next_row < span.start:
            raise ValueError(
                f"The source has only {self._next_row} rows, but write() needs to continue from row {span.start}. Make "
                "sure that the source has not changed since the write started."
            )

    def _ensure_open(self, calls: Calls) -> bool:
        """Open the next group of files if none is currently open. Return False if there are no more groups."""
        if self._current is None and (group := next(self._groups, None)) is not None:
            request = self._share.build_request(group)
            with add_stream_advice():
                if group.scan_metadata is None:
                    _, scan = open_with_schema(group.files, request, self._share.columns, partial(_Scan, calls))
                else:
                    scan = _Scan(calls, group.files, request)
            self._current = group, scan
            self._earlier_bad_rows = self._share.bad
        return self._current is not None

    def close(self) -> None:
        """Do nothing. The files are closed when the Go process exits."""
