"""Compare, copy and format a sampler's indices. An index is usually an integer, but a sampler may yield any value."""

import operator
import sys
from collections import deque
from contextlib import suppress

import numpy

from .hints import Index
from .stand_ins import is_instance

_MAX_LISTED = 1024
_MAX_CHARACTERS = 200  # for each index in a message


def row_key(index: Index) -> int | str:
    """Return a key that identifies a row: an int for Python, NumPy and torch integers, and a repr otherwise."""
    with suppress(TypeError):
        return operator.index(index)
    text = repr(index)
    # The default repr contains an address, which varies between runs.
    if text == object.__repr__(index) and hasattr(index, "__dict__"):
        return f"{type(index).__name__}({vars(index)})"
    return text


def copy_indices(indices: Index) -> Index:
    """Copy a batch's indices if they are in a container that the sampler may refill for the next batch."""
    if type(indices) in (list, deque, numpy.ndarray):
        return indices.copy()
    return indices.clone() if _is_tensor(indices) else indices


def indices_like(indices: Index, rows: list[Index]) -> Index:
    """Return rows as an array or tensor if the batch's indices are one, and otherwise as a list."""
    if isinstance(indices, numpy.ndarray):
        return numpy.array(rows, indices.dtype)
    return sys.modules["torch"].stack(rows) if _is_tensor(indices) else rows


def _is_tensor(value: object) -> bool:
    return type(value) is getattr(sys.modules.get("torch"), "Tensor", None)


def index_list(indices: Index) -> list[Index]:
    """Return a batch's indices as a list. A value that is not a collection counts as a single index."""
    is_array = getattr(indices, "ndim", 0) > 0
    return list(indices) if is_array or is_instance(indices, (list, tuple, range, deque)) else [indices]


def format_rows(indices: list[Index]) -> str:
    """Return a phrase such as "row 7" or "rows 7, 3, 12"."""
    names = [_format_index(index)[:_MAX_CHARACTERS] for index in indices[:_MAX_LISTED]]
    if len(indices) > _MAX_LISTED:
        names.append("…")
    return f"{'row' if len(indices) == 1 else 'rows'} {', '.join(names)}"


def _format_index(index: Index) -> str:
    """Format an index for a message. shardfeed.write uses an int subclass whose repr includes the file name."""
    return repr(index) if isinstance(index, int) else str(row_key(index))
