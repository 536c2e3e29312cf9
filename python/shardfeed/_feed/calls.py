"""Make remote calls to the reader process, the Go child process that reads the data.

A request is JSON. A response is a kind and a size, both int64, followed by that many bytes. One request can get several
responses, such as warnings. The last one is always a result or a failure.
"""

import itertools
import json
import os
import pickle
import socket
import struct
import threading
import time
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypedDict

import numpy

from .._base.frames import MOST_BYTES, has_hung_up, receive_exactly
from .._base.hints import Array
from .._base.warning import ResumeWarning
from .._base.warning import warn as show_warning
from .._options.request import Request

_HEADER = struct.Struct("=2q")  # The kind and size of a response.

# The kinds of responses.
_RESULT = 0
_FAILURE = 1
_WARNING = 2
_ARRAY_REQUEST = 3  # Asks for the values of an array in the request: see _EncodedRequest.
_OPEN_TIMED_OUT = 4  # Reports that opening the dataset has timed out.
_SOCKET_ACK = 5  # Acknowledges a new socket. Calls ignore it.
_RESUME_WARNING = 6

WARNING_CATEGORIES: dict[int, type[UserWarning]] = {_WARNING: UserWarning, _RESUME_WARNING: ResumeWarning}

_ARRAY_CHUNK_SIZE = 1 << 16  # Arrays are converted and sent this many values at a time.
_MAX_BUFFERS = 512  # The maximum number of buffers per sendmsg call.
_DEFAULT_IO_TIMEOUT = 300  # In seconds. This is the default of Go's shards.Options.Timeout.

Warn = Callable[[str], None]
RequestFields = Mapping[str, object]  # fields of Go's feed.Request or feed.Call


class ColumnInfo(TypedDict, total=False):
    """The metadata of one column. It mirrors Go's feed.Column."""

    name: str
    type: str  # the name of the NumPy dtype
    shape: list[int]  # the shape of one row; it begins with -1 if rows differ in length
    kind: str  # such as "number", "string" or "image"
    pad: bool
    lookup: dict[str, Any]  # only for images that may arrive as bytes: see _batches/image_bytes.py


class TableInfo(TypedDict, total=False):
    """The metadata of an open dataset, which is the response to a Request. Go's feed.Table documents the fields."""

    columns: list[ColumnInfo]
    stored: list[ColumnInfo]
    names: list[str]
    classes: dict[str, list[str]]
    version: str
    rows: int
    batches: int
    order: str
    samples: int
    sources: bool
    origins: bool
    dropped: bool
    slots: bool
    buckets: str
    streams: bool
    endless: bool
    epoch_limit: str
    workers: int
    cores: int
    prefetch: int
    window: int
    snapshots: list[str]
    declared: str
    listing: dict[str, Any]
    files: list[dict[str, Any]]
    known: str


class Ended(RuntimeError):
    """The reader process has exited, or has closed this dataset."""


class WorkerEnded(RuntimeError):
    """A worker that runs a Stream's transform has exited. The message describes its job, or is empty."""


_ERRORS = {"missing": FileNotFoundError, "value": ValueError, "data": OSError, "closed": Ended, "worker": WorkerEnded}
# A request with one of these fields may have to wait for data, so the user's timeout applies to it.
_DATA_FIELDS = ("Rows", "Origins", "Resolve", "Waiting", "Describe", "Bookmarks")


class Caller(ABC):
    """The calls that can be made on an open dataset.

    Subclasses provide the transport. Calls uses one socket, and Table uses the reader process that Datasets share.
    """

    @abstractmethod
    def exchange(self, request: RequestFields, warn: Warn | None = None) -> bytearray:
        """Send a request and return the response body, or raise the error that the reader process reports.

        If warn is set, it is called with each warning.
        """

    def call(self, request: RequestFields) -> Any:
        """Send a request and return its parsed JSON response."""
        return json.loads(self.exchange(request))

    def rows(
        self,
        epoch: int,
        index: int,
        samples: Sequence[int],
        warnings: list[str] | None = None,
        files: Sequence[str] = (),
        allowed: bytes = b"",
        unchecked: bool = False,
    ) -> bytearray:
        """Fetch the encoded rows of one batch, for rows.decode.

        Args:
            epoch: The epoch of the batch.
            index: The index of the batch within the epoch.
            samples: The indices of the rows to read.
            warnings: If set, warnings are appended to this list instead of being shown.
            files: The columns whose images may be sent as encoded files (rows.Undecoded).
            allowed: A bitmap of the rows that may replace the rows of a missing file. Empty means all rows.
            unchecked: Whether JPEG files may be sent undecoded and unvalidated: see rows.find_unchecked_images.
        """
        request = {
            "Rows": {"Epoch": epoch, "Index": index, "Samples": samples},
            "Files": list(files),
            "Photos": unchecked,
            "Allowed": b64encode(allowed).decode(),
        }
        return self.exchange(request, None if warnings is None else warnings.append)

    def replacements(self, epoch: int, row: int, allowed: bytes, warnings: list[str]) -> Iterator[int]:
        """Yield the indices of rows that can replace an unreadable row, in order of preference.

        allowed is a bitmap of the rows to choose from.
        """
        for attempt in itertools.count():
            request = {
                "Replacement": {"Epoch": epoch, "Sample": row, "Try": attempt},
                "Allowed": b64encode(allowed).decode(),
            }
            other = json.loads(self.exchange(request, warnings.append))
            if other is None:
                return
            yield other

    def origins(self, samples: Sequence[int], warnings: list[str]) -> bytes:
        """Fetch the source, file and row of each sample, in the binary format that the Origins class decodes."""
        return bytes(self.exchange({"Origins": samples}, warnings.append))

    def resolve(self, samples: Sequence[int]) -> tuple[list[int], list[int] | None]:
        """Map sampler indices to row indices, and return those with the source dataset of each row.

        For a bucketed dataset, one sampler index maps to several rows.
        """
        step = self.call({"Resolve": {"Samples": samples}})
        return step["Samples"] or [], step["Sources"]


class Calls(Caller):
    """A connection for making calls. It can be shared between threads, but not between processes.

    warned is the set of warnings that were already shown, so that each appears only once.
    """

    def __init__(self, sock: socket.socket, warned: set[str]) -> None:
        self.warned = warned
        sock.settimeout(None)  # override any socket.setdefaulttimeout()
        self.socket = sock
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._timeout = 0.0
        self._timeout_applies_to_all = False
        self._timeout_error: Callable[[str], Exception] = TimeoutError
        # An optional callback that does other work until the socket is readable: see Feed.meanwhile. If it returns
        # True, the timeout restarts.
        self.meanwhile: Callable[[socket.socket], bool] | None = None
        # An optional callback for when a ResumeWarning is raised as an error, which interrupts the call.
        self.on_resume_error: Callable[[], None] | None = None

    def __reduce__(self) -> tuple[object, ...]:
        return Calls, (self.socket, self.warned)

    def is_usable(self) -> bool:
        """Report whether the socket belongs to this process and is still open. An interrupted call closes it."""
        return self._pid == os.getpid() and self.socket.fileno() >= 0

    def set_timeout(self, timeout: float, timed_out: Callable[[str], Exception], all_calls: bool = False) -> None:
        """Set a timeout, in seconds, for the calls that wait for data. With all_calls, it applies to every call.

        Other calls time out only if the reader process reports that opening the dataset is stuck. timed_out creates
        the exception to raise. It receives the cause that the reader process reported, or "".
        """
        self._timeout, self._timeout_error = timeout, timed_out
        self._timeout_applies_to_all = all_calls

    def exchange(self, request: RequestFields, warn: Warn | None = None) -> bytearray:
        use_timeout = self._timeout_applies_to_all or not request.keys().isdisjoint(_DATA_FIELDS)
        return self._exchange(_EncodedRequest(request), warn, use_timeout)

    def _exchange(self, message: _EncodedRequest, warn: Warn | None, use_timeout: bool) -> bytearray:
        """Send an encoded request and return the response body, or raise the reported error.

        use_timeout applies the timeout from set_timeout(), and also enables the self.meanwhile callback.
        """
        with self._lock, self._close_on_error():
            kind, data = self._round_trip(message, warn, use_timeout)
        if kind == _FAILURE:
            raise decode_failure(json.loads(data))
        return data

    def put(self, block: Array, warnings: list[str]) -> int:
        """Send an encoded block of output rows for shardfeed.write, and return the ID under which it is stored.

        Instead of repeating unchanged values, the block can refer to the rows that were last fetched on this socket.
        """
        message = _EncodedRequest({"Put": len(block)})
        message.text += block.data  # the raw bytes follow the JSON
        return int(self._exchange(message, warnings.append, use_timeout=False))

    def send(self, buffers: Sequence[bytes | memoryview]) -> None:
        """Write the buffers to the socket in order, without concatenating them first."""
        with self._close_on_error():
            # One sendmsg call usually sends everything. The loop skips the bytes that it sent, and sends the rest.
            fits_one_call = sum(map(len, buffers)) <= MOST_BYTES
            to_skip = self.socket.sendmsg(buffers[:_MAX_BUFFERS]) if fits_one_call else 0
            for buffer in buffers:
                for start in range(to_skip, len(buffer), MOST_BYTES):
                    self.socket.sendall(memoryview(buffer)[start : start + MOST_BYTES])
                to_skip = max(0, to_skip - len(buffer))

    def receive(self) -> bytearray:
        """Wait for the next message from the reader process and return its body."""
        with self._close_on_error():
            _, size = _HEADER.unpack(receive_exactly(self.socket, _HEADER.size))
            return receive_exactly(self.socket, size)

    @contextmanager
    def _close_on_error(self) -> Iterator[None]:
        """Close the socket if the with block raises an exception.

        If the reader process has closed the connection, raise Ended in place of that exception.
        """
        try:
            yield
        except BaseException as error:
            self.socket.close()  # otherwise the next call would read the rest of this response
            if has_hung_up(error):
                raise Ended("The reader process exited unexpectedly. The machine may be out of memory.") from None
            raise

    def _round_trip(self, message: _EncodedRequest, warn: Warn | None, use_timeout: bool) -> tuple[int, bytearray]:
        """Send a request, handle any intermediate responses, and return the kind and body of the final one."""
        timeout = self._timeout if use_timeout else 0
        deadline = time.monotonic() + timeout
        try:
            self._set_socket_timeout(timeout or None)
            self.socket.sendall(message.text)
            while True:
                work_while_waiting = self.meanwhile if use_timeout else None
                if work_while_waiting is not None and work_while_waiting(self.socket):
                    deadline = time.monotonic() + timeout
                kind, size = _HEADER.unpack(receive_exactly(self.socket, _HEADER.size))
                data = receive_exactly(self.socket, size)
                if kind in (_RESULT, _FAILURE):
                    return kind, data
                if kind == _ARRAY_REQUEST:
                    message.send_array(self.socket, int(data))
                elif kind in WARNING_CATEGORIES:
                    self._warn(data.decode(errors="replace"), WARNING_CATEGORIES[kind], warn)
                elif kind == _OPEN_TIMED_OUT:
                    raise self._timeout_error(data.decode(errors="replace"))
                if timeout:  # the next response gets only the time that remains
                    self._set_socket_timeout(max(deadline - time.monotonic(), 0.001))
        except TimeoutError:
            if not timeout:  # No timeout was set, so this came from one of the user's signal handlers.
                raise
            raise self._timeout_error("") from None

    def _warn(self, message: str, category: type[UserWarning], warn: Warn | None) -> None:
        """Show a warning, or pass it to warn.

        warn needs no category. A Dataset never resumes, and a Loader's worker only reports that warnings are pending.
        """
        if warn is not None:
            warn(message)
            return
        try:
            warn_once(message, self.warned, category)
        except ResumeWarning:
            if self.on_resume_error is not None:
                self.on_resume_error()
            raise

    def _set_socket_timeout(self, seconds: float | None) -> None:
        """Set the socket's timeout, or disable it with None."""
        if seconds != self.socket.gettimeout():  # a change costs a system call
            self.socket.settimeout(seconds)


class _EncodedRequest:
    """A request, encoded as JSON.

    NumPy arrays can be large, so the JSON contains only each array's index and length. The reader process then asks
    for the values, and send_array sends them in binary. The Go counterpart is feed.Array.
    """

    def __init__(self, request: RequestFields) -> None:
        self._arrays: list[Array] = []
        self.text = json.dumps(request, default=self._register_array).encode()

    def _register_array(self, value: object) -> dict[str, int]:
        """Register a NumPy array to be sent separately, and return its JSON placeholder."""
        if not isinstance(value, numpy.ndarray):
            raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
        self._arrays.append(value)
        return {"Number": len(self._arrays) - 1, "Len": len(value)}

    def send_array(self, sock: socket.socket, index: int) -> None:
        """Send the array with the given index over the socket, as int64 or float64 values."""
        array = self._arrays[index]
        dtype = "float64" if array.dtype.kind == "f" else "int64"
        for start in range(0, len(array), _ARRAY_CHUNK_SIZE):
            sock.sendall(numpy.ascontiguousarray(array[start : start + _ARRAY_CHUNK_SIZE], dtype).data)


def timeout_fields(timeout: float) -> Request:
    """Convert a timeout in seconds to request fields for the reader process. 0 means no timeout was set."""
    if not timeout:
        return {}
    # Never shorten the reader process's own I/O timeout. It prefetches, so it should keep retrying through an outage
    # that the training loop may never notice.
    io_timeout = max(timeout, _DEFAULT_IO_TIMEOUT)
    return {"OpenTimeout": int(1e9 * timeout), "Timeout": int(1e9 * io_timeout)}  # in nanoseconds


def query_wait_reason(calls: Calls, pid: int, **fields: object) -> str:
    """Ask the reader process what it is waiting for, to explain a timeout. Return "" if it has exited.

    calls must be a new connection, because the one that timed out is unusable. This function closes it.
    """
    calls.set_timeout(timeout=5, timed_out=lambda _: TimeoutError())
    with calls.socket:
        try:
            return str(calls.call({"Waiting": True, **fields}))
        except TimeoutError:
            return f"the reader process (pid {pid}), which is not responding"
        except Ended:
            return ""


def timeout_error(class_name: str, timeout: float, is_open: bool, cause: str) -> RuntimeError:
    """Build the exception for a Loader or Dataset that timed out while opening or reading data."""
    activity = "reading files" if is_open else "opening the dataset"
    detail = f" It was waiting for {cause}." if cause else ""
    return RuntimeError(
        f"The {class_name} timed out after {timeout:g} seconds while {activity}.{detail} "
        "Consider increasing the timeout."
    )


def decode_failure(failure: dict[str, str]) -> Exception:
    """Convert a failure response from the reader process to an exception."""
    if failure["kind"] == "transform":  # The response carries a pickled Failure, which wraps the transform's exception.
        error: Exception = pickle.loads(b64decode(failure["exception"]))
        vars(error)["where"] = failure["error"]  # the file and row, which only the reader process knows
    else:
        error = _ERRORS[failure["kind"]](failure["error"])
    if not failure.get("of_row"):
        vars(error)["_of_reader"] = True  # marks the error for is_reader_error: no single row caused it
    return error


def is_reader_error(error: BaseException) -> bool:
    """Report whether error was caused by the reader process, storage or resuming, rather than by bad data."""
    return isinstance(error, (Ended, ResumeWarning)) or "_of_reader" in vars(error)


def warn_once(message: str, warned: set[str], category: type[UserWarning] = UserWarning) -> None:
    """Show a warning unless it is already in warned, and add it to that set."""
    if message not in warned:
        show_warning(message, category)
        warned.add(message)
