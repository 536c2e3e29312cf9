"""Send a request to the Go process, and wait for its answer.

A request is JSON. An answer is a kind and a size, both int64, followed by that many bytes. Go may send several answers
to one request, such as warnings. The last one is always a result or a failure.

_WANTS_ARRAY asks for the values of an array in the request. _STUCK says that opening the data has timed out. _ARRIVED
says that Go has received this socket, and calls skip it.
"""

from __future__ import annotations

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
from functools import partial
from typing import Any, TypedDict

import numpy

from .._base.frames import MOST_BYTES, has_hung_up, receive_exactly
from .._base.hints import Array
from .._base.warning import warn

_RESULT, _FAILURE, _WARNING, _WANTS_ARRAY, _STUCK, _ARRIVED = range(6)  # the kinds of answers

_ARRAY_PIECE = 1 << 16  # an array is converted and sent this many values at a time
_MOST_PIECES = 512  # the most buffers to pass to one sendmsg call
_PATIENCE = 300  # seconds: the default of Go's shards.Options.Timeout

Warn = Callable[[str], None]
RequestFields = Mapping[str, object]  # fields of Go's feed.Request or feed.Call


class ColumnInfo(TypedDict, total=False):
    """A column, as Go's feed.Column describes it."""

    name: str
    type: str  # numpy's name for it
    shape: list[int]  # the shape of one row; it begins with -1 if rows differ in length
    kind: str  # such as "number", "string" or "image"
    pad: bool
    unit: int  # for a column of times, the nanoseconds in its unit
    fields: dict[str, str]  # the types of the numbers in objects, by flat name


class Ended(RuntimeError):
    """The Go process has ended, or has closed the table."""


class WorkerEnded(RuntimeError):
    """A worker of a Stream's transform has ended. The message names its job, or is empty."""


_ERRORS = {"missing": FileNotFoundError, "value": ValueError, "data": OSError, "closed": Ended, "worker": WorkerEnded}
# The user's timeout applies to requests with one of these fields.
_TIMED = ("Rows", "Origins", "Resolve", "Waiting", "Describe", "Bookmarks")


class _EncodedRequest:
    """A request, encoded as JSON.

    A numpy array may be large, so the JSON has only its number and its length. Go then asks for the values, and
    send_array sends them in binary. Go's side is feed.Array.
    """

    def __init__(self, request: RequestFields) -> None:
        self._arrays: list[Array] = []
        self.text = json.dumps(request, default=self._refer).encode()

    def _refer(self, value: object) -> dict[str, int]:
        """Keep an array for send_array, and return the object that stands for it in the JSON."""
        if not isinstance(value, numpy.ndarray):
            raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
        self._arrays.append(value)
        return {"Number": len(self._arrays) - 1, "Len": len(value)}

    def send_array(self, to: socket.socket, number: int) -> None:
        """Send the values of an array as int64 or float64."""
        array = self._arrays[number]
        dtype = "float64" if array.dtype.kind == "f" else "int64"
        for at in range(0, len(array), _ARRAY_PIECE):
            to.sendall(numpy.ascontiguousarray(array[at : at + _ARRAY_PIECE], dtype).data)


class Caller(ABC):
    """The calls about one opened data set. Calls sends them to a Loader's process, and Table to the one that Datasets share."""

    @abstractmethod
    def exchange(self, request: RequestFields, warn: Warn | None = None) -> bytearray:
        """Return the result of a call, or raise its error. If warn is set, Go's warnings are passed to it instead of being shown."""

    def call(self, request: RequestFields) -> Any:
        """Return the result of a call that is answered in JSON."""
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
        """Return the encoded rows of a step, which rows.decode reads.

        If warnings is a list, Go's warnings are appended to it instead of being shown. files names the columns whose
        images Go may send as rows.Undecoded. allowed is the set of rows that may replace the rows of a lost file. With
        unchecked, Go may send JPEG files without decoding or checking them: see rows.unchecked.
        """
        request = {
            "Rows": {"Epoch": epoch, "Index": index, "Samples": samples},
            "Files": list(files),
            "Photos": unchecked,
            "Allowed": b64encode(allowed).decode(),
        }
        return self.exchange(request, None if warnings is None else warnings.append)

    def replacements(self, epoch: int, row: int, allowed: bytes, warnings: list[str]) -> Iterator[int]:
        """Yield the rows that may replace a bad row, best first. allowed is the set of rows that the user's sampler draws from."""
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
        """Return the origins of some rows, for origins.Origins."""
        return bytes(self.exchange({"Origins": samples}, warnings.append))

    def resolve(self, samples: Sequence[int]) -> tuple[list[int], list[int] | None]:
        """Return the row numbers of some samples, and the source of each. A sample that is a bucket gives several rows."""
        step = self.call({"Resolve": {"Samples": samples}})
        return step["Samples"] or [], step["Sources"]


class Calls(Caller):
    """A socket for calls. Threads may share it, and processes may not.

    warned has the warnings that were shown already, so that each appears once.
    """

    def __init__(self, end: socket.socket, warned: set[str]) -> None:
        self.warned = warned
        end.settimeout(None)  # the program may have set a default
        self.socket, self._pid, self._lock = end, os.getpid(), threading.Lock()
        self._timeout = 0.0
        self._limits_all = False
        self._timed_out: Callable[[str], Exception] = TimeoutError
        self.meanwhile: Callable[[socket.socket], bool] | None = None  # see Feed.meanwhile

    def __reduce__(self) -> tuple[object, ...]:
        return Calls, (self.socket, self.warned)

    def usable(self) -> bool:
        """Report whether this process has made the socket, and no call was interrupted."""
        return self._pid == os.getpid() and self.socket.fileno() >= 0

    def limit(self, timeout: float, timed_out: Callable[[str], Exception], all_calls: bool = False) -> None:
        """Set a timeout, in seconds, for the calls in _TIMED. With all_calls, it applies to every call.

        The other calls time out only if Go reports that opening the data is stuck. timed_out makes the exception. Its
        argument is the cause that Go has named, or "".
        """
        self._timeout, self._timed_out = timeout, timed_out
        self._limits_all = all_calls

    def exchange(self, request: RequestFields, warn: Warn | None = None) -> bytearray:
        return self._exchange(_EncodedRequest(request), warn, self._limits_all or not request.keys().isdisjoint(_TIMED))

    def _exchange(self, message: _EncodedRequest, warn: Warn | None, may_wait: bool) -> bytearray:
        """Make one call. may_wait says that it may wait for data, so the timeout applies, and meanwhile runs during the wait."""
        with self._lock, self._closing_on_error():
            kind, data = self._converse(message, warn or partial(warn_once, warned=self.warned), may_wait)
        if kind == _FAILURE:
            raise error_of(json.loads(data))
        return data

    def put(self, block: Array, warnings: list[str]) -> int:
        """Give Go an encoded block of a write to hold, and return the block's number there.

        The block may refer to the rows that this socket has fetched last, so Go can copy their values.
        """
        message = _EncodedRequest({"Put": len(block)})
        message.text += block.data
        return int(self._exchange(message, warnings.append, False))

    def send(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Send several buffers in order, without joining them first. jobs.py sends its results this way."""
        with self._closing_on_error():
            sent = self.socket.sendmsg(pieces[:_MOST_PIECES]) if sum(map(len, pieces)) <= MOST_BYTES else 0
            for piece in pieces:
                for start in range(sent, len(piece), MOST_BYTES):
                    self.socket.sendall(memoryview(piece)[start : start + MOST_BYTES])
                sent = max(0, sent - len(piece))

    def receive(self) -> bytearray:
        """Return the next answer on a socket for jobs."""
        with self._closing_on_error():
            return receive_exactly(self.socket, struct.unpack("=2q", receive_exactly(self.socket, 16))[1])

    @contextmanager
    def _closing_on_error(self) -> Iterator[None]:
        """Close the socket after any exception. If Go has closed its end, raise Ended instead of that exception."""
        try:
            yield
        except BaseException as error:
            self.socket.close()  # otherwise the next call would read the rest of this answer
            if has_hung_up(error):
                raise Ended("The reader process exited unexpectedly. The machine may be out of memory.") from None
            raise

    def _converse(self, message: _EncodedRequest, warn: Warn, may_wait: bool) -> tuple[int, bytearray]:
        """Send a request, and return the kind and the data of its last answer."""
        timeout = self._timeout if may_wait else 0
        end = time.monotonic() + timeout
        try:
            self._wait_for(timeout or None)
            self.socket.sendall(message.text)
            while True:
                if may_wait and self.meanwhile is not None and self.meanwhile(self.socket):
                    end = time.monotonic() + timeout
                kind, size = struct.unpack("=2q", receive_exactly(self.socket, 16))
                data = receive_exactly(self.socket, size)
                if kind in (_RESULT, _FAILURE):
                    return kind, data
                if kind == _WANTS_ARRAY:
                    message.send_array(self.socket, int(data))
                elif kind == _WARNING:
                    warn(data.decode(errors="replace"))
                elif kind == _STUCK:
                    raise self._timed_out(data.decode(errors="replace"))
                if timeout:
                    self._wait_for(max(end - time.monotonic(), 0.001))
        except socket.timeout:
            if not timeout:  # we have set none, so the user's signal handler has raised this
                raise
            raise self._timed_out("") from None

    def _wait_for(self, seconds: float | None) -> None:
        """Set the timeout of the socket's next operations, or remove it with None. This method itself doesn't wait."""
        if seconds != self.socket.gettimeout():  # a change costs a system call
            self.socket.settimeout(seconds)


def timeout_fields(timeout: float) -> dict[str, int]:
    """Return the fields of a request for a timeout in seconds, which may be 0."""
    if not timeout:
        return {}
    # Go reads ahead, so it must outlast an outage that the loop is too busy to notice.
    return {"OpenTimeout": int(1e9 * timeout), "Timeout": int(1e9 * max(timeout, _PATIENCE))}


def awaited(calls: Calls, pid: int, **fields: object) -> str:
    """Ask the Go process what it is waiting for, so that a timeout error can name it. Return "" if the process has ended.

    calls must be a new socket, since the call that timed out has left its own unusable. This function closes it.
    """
    calls.limit(5, lambda _: TimeoutError())
    with calls.socket:
        try:
            return str(calls.call({"Waiting": True, **fields}))
        except TimeoutError:
            return f"the reader process (pid {pid}), which is not responding"
        except Ended:
            return ""


def timeout_error(who: str, timeout: float, is_open: bool, cause: str) -> RuntimeError:
    """Return the error of a Loader or a Dataset that has waited too long."""
    activity = "reading files" if is_open else "opening the dataset"
    detail = f" It was waiting for {cause}." if cause else ""
    return RuntimeError(
        f"The {who} timed out after {timeout:g} seconds while {activity}.{detail} Consider increasing the timeout."
    )


def error_of(failure: dict[str, str]) -> Exception:
    """Return the exception for a Failure of the Go process."""
    if failure["kind"] == "transform":  # one of our own workers has pickled a Failure
        error: Exception = pickle.loads(b64decode(failure["exception"]))
        vars(error)["where"] = failure["error"]
    else:
        error = _ERRORS[failure["kind"]](failure["error"])
    if not failure.get("of_row"):
        vars(error)["_of_reader"] = True
    return error


def is_of_reader(error: BaseException) -> bool:
    """Report whether an exception says that the Go process or its store has failed, and not that a row is bad."""
    return isinstance(error, Ended) or "_of_reader" in vars(error)


def warn_once(message: str, warned: set[str]) -> None:
    """Show a warning of the Go process, unless it is in warned already, and add it there."""
    if message not in warned:
        warn(message)
        warned.add(message)
