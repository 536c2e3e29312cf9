"""Encode a block, the unit in which Python sends rows to Go's package writing.

A block has the Arrow data that it refers to, if there is any, then a header as one line of JSON, and then the arrays of
its columns.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy

from .images import ImageNotes
from .pieces import Column


class Block(NamedTuple):
    """Some encoded rows: see Go's writing.header."""

    rows: int  # how many rows it stores
    used: int  # how many source rows gave them; a transform may drop rows or add some
    data: Any  # an array of bytes, or None if Go holds the block already
    unhashed: int = 0  # a probe's hash skips this many bytes at the start of data
    held: int = 0  # the block's number in the Go process if that holds it, or else 0
    images: ImageNotes | None = None


def encode(header: dict[str, Any], columns: Sequence[Column] = (), source: bytes = b"") -> Block:
    """Return a block that has no dropped rows. source is the message with the Arrow data that its columns refer to."""
    described = [
        {"name": c.name, "cells": c.cells is not None, "pieces": [piece.description for piece in c.pieces]}
        for c in columns
    ]
    parts: list[Any] = [source, json.dumps({**header, "columns": described}).encode(), b"\n"]
    for column in columns:
        arrays = [column.cells, *(array for piece in column.pieces for array in piece.arrays)]
        parts += [
            array if type(array) is bytes else numpy.ravel(array).view(numpy.uint8)
            for array in arrays
            if array is not None
        ]
    return Block(header["rows"], header["rows"], numpy.frombuffer(b"".join(parts), numpy.uint8), len(source))
