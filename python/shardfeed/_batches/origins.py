"""Decode batch.origins, which gives the source, file and row that each document of a batch came from.

A row of a batch is one document, or several if the data is packed. Origins are decoded lazily, on first access.

A batched transform maps many input rows to many documents. Unless it reports which input produced which document, the
exact origin is unknown, and all input rows of that call are listed as candidates.
"""

import io
import json
import os
import struct
import sys
from base64 import b64decode
from collections.abc import Sequence
from typing import Any, NamedTuple

# The error message for a program that asks for origins while they are turned off.
OFF = "Row origins are not recorded by default. Create the Loader with origins=True."

_ENTRY = struct.Struct("=2q")  # an encoded origin: two 64-bit integers, of which the first is a file index
_CALL = -1  # the file index of an entry that refers to a call of a batched transform, rather than to a file


class Origin(NamedTuple):
    """The location of a document: its source's name or index, its file, and its row in that file."""

    source: str | int
    file: str | None
    row: Any

    @property
    def exact(self) -> bool:
        """True if the document came from this row. False if the row is only one input of a batched transform."""
        return not isinstance(self, Candidate)


class Candidate(Origin):
    """A possible origin: one of the input rows of the batched transform call that produced the document."""

    __slots__ = ()


class Origins:
    """The lazily decoded origins of one batch.

    encoded is the output of appendOrigins in Go. For a custom Dataset it is None, and the origins are just the indices.
    """

    def __init__(self, encoded: bytes | None, indices: Sequence[object] = ()) -> None:
        self._encoded = encoded
        self._indices = indices
        self._rows: list[list[Origin]] | None = None

    def rows(self) -> list[list[Origin]]:
        """Return the origins of the documents in each row."""
        if self._rows is None:
            if self._encoded is None:
                self._rows = [[Origin(source=0, file=None, row=index)] for index in self._indices]
            else:
                self._rows = _decode(self._encoded)
        return self._rows


def _decode(encoded: bytes, kind: type[Origin] = Origin) -> list[list[Origin]]:
    """Return the origins of each row, as instances of kind.

    The encoding has four sections, in which all integers have 64 bits:

    1. The number of rows, and the number of batched transform calls.
    2. For each row, a count and that many entries. An entry is (file index, row in the file) or (_CALL, call index).
    3. For each call, a size in bytes and its candidates, which are encoded recursively as a single row.
    4. A JSON list with the source and the base64-encoded name of each file.
    """
    reader = io.BytesIO(encoded)

    def read_int() -> int:
        return int.from_bytes(reader.read(8), sys.byteorder)

    row_count = read_int()
    call_count = read_int()
    entries_by_row = [_ENTRY.iter_unpack(reader.read(_ENTRY.size * read_int())) for _ in range(row_count)]
    candidates_by_call = [_decode(reader.read(read_int()), Candidate)[0] for _ in range(call_count)]
    encoded_files = json.load(reader) or ()  # Go encodes an empty list as null
    files = [(source, os.fsdecode(b64decode(name))) for source, name in encoded_files]

    decoded = []
    for entries in entries_by_row:
        origins: list[Origin] = []
        added_calls = set()
        for file_index, row_or_call in entries:
            if file_index != _CALL:
                source, name = files[file_index]
                origins.append(kind(source, name, row_or_call))
            elif row_or_call not in added_calls:  # list a call's candidates once, even if it made several documents
                added_calls.add(row_or_call)
                origins += candidates_by_call[row_or_call]
        decoded.append(origins)
    return decoded
