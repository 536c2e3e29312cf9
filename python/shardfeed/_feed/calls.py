"""Ask the Go process for one thing, and wait for its answer."""

from __future__ import annotations

import json
import os
import socket
import struct
import threading
from collections.abc import Sequence
from typing import Any

from .._options.warning import warn
from .arrays import ARRAY, Message

_RESULT, _FAILURE, _WARNING = 0, 1, 2
_ERRORS = {"missing": FileNotFoundError, "value": ValueError, "data": OSError}


class Ended(RuntimeError):
    """The Go process has ended."""


class Calls:
    """A socket for calls. Threads may share it, and processes may not."""

    def __init__(self, end: socket.socket, warned: set[str]) -> None:
        self._warned = warned
        end.settimeout(None)  # the program may have set a default
        self.socket, self._pid, self._lock = end, os.getpid(), threading.Lock()

    def __reduce__(self) -> tuple[Any, ...]:
        return Calls, (self.socket, self._warned)

    def usable(self) -> bool:
        """Report whether this process has made the socket, and no call was interrupted."""
        return self._pid == os.getpid() and self.socket.fileno() >= 0

    def call(self, request: dict[str, Any]) -> Any:
        """Return the result of a call that is answered in JSON."""
        return json.loads(self._exchange(request))

    def rows(self, epoch: int, index: int, samples: Sequence[int]) -> bytearray:
        """Return the rows of a step, for rows.decode."""
        return self._exchange({"Rows": {"Epoch": epoch, "Index": index, "Samples": samples}})

    def resolve(self, samples: Sequence[int]) -> tuple[list[int], list[int] | None]:
        """Return the rows of some samples, which may be buckets, and their sources."""
        step = self.call({"Resolve": {"Samples": samples}})
        return step["Samples"] or [], step["Sources"]

    def _exchange(self, request: dict[str, Any]) -> bytearray:
        message = Message(request)
        with self._lock:
            try:
                self.socket.sendall(message.text)
                while True:
                    kind, size = struct.unpack("=2q", self._receive(16))
                    data = self._receive(size)
                    if kind == ARRAY:
                        message.send_array(self.socket, int(data))
                    elif kind == _WARNING:
                        warn_once(data.decode(errors="replace"), self._warned)
                    else:
                        break
            except BaseException as error:
                self.socket.close()  # the rest of the answer would be taken for the next one
                if isinstance(error, ConnectionError):
                    raise Ended("the shardfeed process that reads the data has ended: the machine may be out of memory") from None
                raise
        if kind == _FAILURE:
            raise error_of(json.loads(data))
        return data

    def _receive(self, size: int) -> bytearray:
        data, got = bytearray(size), 0
        while got < size:
            more = self.socket.recv_into(memoryview(data)[got:], 0, socket.MSG_WAITALL)
            if not more:
                raise ConnectionResetError
            got += more
        return data


def error_of(failure: dict[str, str]) -> Exception:
    """Return the exception for a Failure of the Go process."""
    error: Exception = _ERRORS[failure["kind"]](failure["error"])
    return error


def warn_once(message: str, warned: set[str]) -> None:
    """Give a warning of the Go process, unless it is among those that were given."""
    if message not in warned:
        warn(message)
        warned.add(message)
