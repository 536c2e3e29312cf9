"""Encode blocks, the units in which Python sends rows to the Go package `writing`.

A block consists of the Arrow source data that it references (if any), a one-line JSON header, and the column
arrays.
"""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy

from .images import ImageNotes
from .pieces import Column


class Block(NamedTuple):
    """A group of rows, encoded for the Go process that writes the shards. See writing.header in Go."""

    rows: int  # number of output rows
    used: int  # number of source rows consumed; differs from `rows` if the transform drops or adds rows
    data: Any  # the encoded bytes as a uint8 array, or None if they were already sent to the Go process
    hash_offset: int = 0  # offset in `data` at which the checksummed bytes start
    held_id: int = 0  # ID that the Go process assigned to the block if it was already sent, otherwise 0
    images: ImageNotes | None = None
    size_limit: int = 0  # the maximum number of source rows with which the block was read; see segments.py


def encode(header: dict[str, Any], columns: Sequence[Column] = (), source: bytes = b"") -> Block:
    """Serialize `header` and `columns` into a Block, assuming one output row per source row.

    `source` is the serialized Arrow data that the columns reference, if any.
    """
    descriptions = [
        {"name": c.name, "cells": c.cells is not None, "pieces": [piece.description for piece in c.pieces]}
        for c in columns
    ]
    parts: list[Any] = [source, json.dumps({**header, "columns": descriptions}).encode(), b"\n"]
    for column in columns:
        arrays = [column.cells, *(array for piece in column.pieces for array in piece.arrays)]
        parts += [
            array if type(array) is bytes else numpy.ravel(array).view(numpy.uint8)
            for array in arrays
            if array is not None
        ]
    return Block(header["rows"], header["rows"], numpy.frombuffer(b"".join(parts), numpy.uint8), len(source))
