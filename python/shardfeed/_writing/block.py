"""The message in which Go's package writing gets some rows."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy

from .images import ImageNotes
from .pieces import Column


class Block(NamedTuple):
    """Some encoded rows: see Go's writing.header."""

    rows: int
    used: int  # rows of the source
    data: Any  # an array of bytes, or None if the block is held
    unhashed: int = 0  # the size of the start of the data, which the hash of a probe doesn't cover
    held: int = 0  # its number in the process that reads the files
    images: ImageNotes | None = None


def encode(header: dict[str, Any], columns: Sequence[Column] = (), source: bytes = b"") -> Block:
    """Return a block that has no dropped rows. source is the message with the Arrow data that its columns refer to."""
    described = [{"name": c.name, "cells": c.cells is not None, "pieces": [piece.about for piece in c.pieces]} for c in columns]
    parts: list[Any] = [source, json.dumps({**header, "columns": described}).encode(), b"\n"]
    for column in columns:
        arrays = [column.cells, *(array for piece in column.pieces for array in piece.arrays)]
        parts += [array if type(array) is bytes else numpy.ravel(array).view(numpy.uint8) for array in arrays if array is not None]
    return Block(header["rows"], header["rows"], numpy.frombuffer(b"".join(parts), numpy.uint8), len(source))
