"""Compare and format a sampler's indices. An index is usually an integer, but a sampler may yield any value."""

from __future__ import annotations

import operator
from collections import deque
from contextlib import suppress

from .hints import Index

_MAX_LISTED = 1024
_MAX_CHARACTERS = 200  # for each index in a message


def row_key(index: Index) -> int | str:
    """Return a value that identifies a row: an int for an integer of Python, NumPy or torch, or else a repr."""
    with suppress(TypeError):
        return operator.index(index)
    return repr(index)


def index_list(indices: Index) -> list[Index]:
    """Return a batch's indices as a list. A value that is not a collection counts as a single index."""
    is_array = getattr(indices, "ndim", 0) > 0
    return list(indices) if is_array or isinstance(indices, (list, tuple, range, deque)) else [indices]


def format_rows(indices: list[Index]) -> str:
    """Return a phrase such as "row 7" or "rows 7, 3, 12"."""
    names = [str(row_key(index))[:_MAX_CHARACTERS] for index in indices[:_MAX_LISTED]]
    if len(indices) > _MAX_LISTED:
        names.append("…")
    return f"{'row' if len(indices) == 1 else 'rows'} {', '.join(names)}"
