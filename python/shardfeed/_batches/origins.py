"""Say where the documents of a batch are stored. The tuples are made when the program first asks for them."""

from __future__ import annotations

import json
import os
import struct
from base64 import b64decode
from collections.abc import Sequence
from typing import Any, NamedTuple

OFF = "origins are recorded only on request: make the Loader with origins=True"

_CALL = -1  # in place of a file: the entry stands for the candidates of a call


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

    def __init__(self, encoded: bytes | None, indices: Sequence[Any] = ()) -> None:
        self._encoded = encoded
        self._indices = indices
        self._rows: list[list[Origin]] | None = None

    def rows(self) -> list[list[Origin]]:
        """Return the origins of the documents in each row."""
        if self._rows is None:
            self._rows = [[Origin(0, None, index)] for index in self._indices] if self._encoded is None else _decode(self._encoded)
        return self._rows


def _decode(encoded: bytes) -> list[list[Origin]]:
    rows, calls = struct.unpack_from("=2q", encoded)
    at = 16
    lists = []
    for _ in range(rows + calls):
        [entries] = struct.unpack_from("=q", encoded, at)
        lists.append(struct.iter_unpack("=2q", encoded[at + 8 : at + 8 + 16 * entries]))
        at += 8 + 16 * entries
    files = [(source, os.fsdecode(b64decode(name))) for source, name in json.loads(encoded[at:]) or ()]
    candidates = [[Candidate(*files[file], row) for file, row in entries] for entries in lists[rows:]]

    decoded = []
    for entries in lists[:rows]:
        origins: list[Origin] = []
        listed = set()  # calls, whose candidates come once in a row
        for file, number in entries:
            if file != _CALL:
                origins.append(Origin(*files[file], number))
            elif number not in listed:
                listed.add(number)
                origins += candidates[number]
        decoded.append(origins)
    return decoded
