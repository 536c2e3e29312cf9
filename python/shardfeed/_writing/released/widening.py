"""Losslessly convert a column's numbers to one type. Go's writing.widenType applies the same rule across blocks."""

from __future__ import annotations

from typing import Any

import numpy

from ..._base.hints import Array
from ..values import check_exact, may_be_rounded


def common_dtype(first: numpy.dtype[Any], second: numpy.dtype[Any]) -> numpy.dtype[Any] | None:
    """Return the dtype to which two numeric dtypes are promoted, or None for uint64 and another integer."""
    if first == second:
        return first
    if "f" in (first.kind, second.kind):
        return numpy.dtype(numpy.float64)
    if "uint64" in (first.name, second.name):
        return None
    return numpy.dtype(numpy.int64)


def widen(array: Array, dtype: numpy.dtype[Any]) -> Array:
    """Cast `array` to the wider `dtype`. Raise ValueError if that would round an integer."""
    if array.dtype.kind != "f" and dtype.kind == "f" and may_be_rounded(array):
        check_exact(array)
    return array.astype(dtype, copy=False)
