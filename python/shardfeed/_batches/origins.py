"""Say where the documents of a batch are stored. The tuples are made when the program first asks for them."""

from __future__ import annotations

import io
import json
import os
import struct
import sys
from base64 import b64decode
from collections.abc import Sequence
from typing import Any, NamedTuple

OFF = "Row origins are not recorded by default. Create the Loader with origins=True."

_CALL = -1  # as the number of a file: the entry stands for all rows that one call of a batched transform has got


class Origin(NamedTuple):
    """Where a document is stored: the name or number of its source, its file, and its row there."""

    source: str | int
    file: str | None
    row: Any

    @property
    def exact(self) -> bool:
        """Whether the document is known to come from here. If not, this is one of the rows that a batched transform has got."""
        return not isinstance(self, Candidate)


class Candidate(Origin):
    """A row that a batched transform has got, in a call that hasn't said which row has made which document."""

    __slots__ = ()


class Origins:
    """The origins of a batch. encoded comes from appendOrigins in Go. Without it, the rows are those of the user's own Dataset."""

    def __init__(self, encoded: bytes | None, indices: Sequence[object] = ()) -> None:
        self._encoded = encoded
        self._indices = indices
        self._rows: list[list[Origin]] | None = None

    def rows(self) -> list[list[Origin]]:
        """Return the origins of the documents in each row."""
        if self._rows is None:
            self._rows = (
                [[Origin(0, None, index)] for index in self._indices]
                if self._encoded is None
                else _decode(self._encoded)
            )
        return self._rows


def _decode(encoded: bytes, kind: type[Origin] = Origin) -> list[list[Origin]]:
    reader = io.BytesIO(encoded)

    def number() -> int:
        return int.from_bytes(reader.read(8), sys.byteorder)

    rows, calls = number(), number()
    documents = [struct.iter_unpack("=2q", reader.read(16 * number())) for _ in range(rows)]
    candidates = [_decode(reader.read(number()), Candidate)[0] for _ in range(calls)]
    files = [(source, os.fsdecode(b64decode(name))) for source, name in json.load(reader) or ()]

    decoded = []
    for entries in documents:
        origins: list[Origin] = []
        listed = set()  # calls, whose candidates come once in a row
        for file, index in entries:
            if file != _CALL:
                source, name = files[file]
                origins.append(kind(source, name, index))
            elif index not in listed:
                listed.add(index)
                origins += candidates[index]
        decoded.append(origins)
    return decoded
