"""Stack the arrays of samples straight into the memory that the loop gets."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any

import numpy

from .shared import LARGE
from .tensors import is_dense


class Stacker:
    """Stacks tensors and numpy arrays, in the arrays of bytes that allocate returns."""

    def __init__(self, allocate: Callable[[int], Any]) -> None:
        self._allocate = allocate
        # For each place in a sample: the stacked array, and the rows of it that are filled.
        self.staged: dict[tuple[Any, ...], tuple[Any, list[Any]]] = {}

    def stage(self, value: Any, row: int, rows: int, path: tuple[Any, ...] = ()) -> Any:
        """Return a sample whose large arrays have moved to their row of the batch.

        The next sample then reuses their memory, which is several times faster than touching new pages.
        """
        kind = type(value)
        if kind is dict:
            return {key: self.stage(item, row, rows, (*path, key)) for key, item in value.items()}
        if kind in (tuple, list) and len(value) <= 32:
            return kind([self.stage(item, row, rows, (*path, i)) for i, item in enumerate(value)])
        if not _is_plain(value):
            return value
        if row == 0 and value.nbytes >= 2 * LARGE:
            self.staged[path] = self._empty(rows, value), []
        whole, filled = self.staged.get(path, (value, None))
        if filled is None or len(filled) != row or type(whole) is not kind or (whole.dtype, whole.shape[1:]) != (value.dtype, value.shape):
            return value
        whole[row] = value
        filled.append(whole[row])
        return filled[-1]

    def stack(self, values: Sequence[Any], collate_fn_map: Any = None) -> Any:
        """Stack tensors, or arrays. It has the signature of the functions in torch's collate_fn_map."""
        for whole, filled in self.staged.values():
            if filled[0] is values[0] and len(filled) == len(values):
                return whole
        first = values[0]
        library = numpy if isinstance(first, numpy.ndarray) else sys.modules["torch"]
        if _is_plain(first) and first.nbytes >= LARGE and all(type(v) is type(first) and v.dtype == first.dtype for v in values):
            return library.stack(values, out=self._empty(len(values), first))
        return library.stack(values)  # for small rows, another copy costs less than these checks

    def _empty(self, rows: int, like: Any) -> Any:
        memory = self._allocate(rows * like.nbytes)
        if not isinstance(like, numpy.ndarray):
            memory = sys.modules["torch"].from_numpy(memory)
        return memory.view(like.dtype).reshape(rows, *like.shape)


def _is_plain(value: Any) -> bool:
    if type(value) is numpy.ndarray:
        return value.dtype.kind in "biufc"
    return is_dense(value) and type(value) is sys.modules["torch"].Tensor
