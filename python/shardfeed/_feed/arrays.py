"""Send the arrays of a request beside its JSON: see Go's feed.Array."""

from __future__ import annotations

import json
import socket
from typing import Any

import numpy

ARRAY = 3  # the kind of answer that asks for an array
_CHUNK = 1 << 16  # the number of values that are converted at once


class Message:
    """A request as JSON, in which a number and a length stand for each numpy array."""

    def __init__(self, request: dict[str, Any]) -> None:
        self._arrays: list[Any] = []
        self.text = json.dumps(request, default=self._refer).encode()

    def _refer(self, value: Any) -> dict[str, int]:
        if not isinstance(value, numpy.ndarray):
            raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
        self._arrays.append(value)
        return {"Number": len(self._arrays) - 1, "Len": len(value)}

    def send_array(self, to: socket.socket, number: int) -> None:
        """Send the values of an array as int64 or float64."""
        array = self._arrays[number]
        dtype = "float64" if array.dtype.kind == "f" else "int64"
        for at in range(0, len(array), _CHUNK):
            to.sendall(numpy.ascontiguousarray(array[at : at + _CHUNK], dtype).data)
