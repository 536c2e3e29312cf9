"""Give the numbers of a column one type, without changing a value. Go's writing.widen has the same rule for blocks of rows."""

from __future__ import annotations

from typing import Any

import numpy

from .._hints import Array

_EXACT = 2**53  # float64 holds all integers up to here


def wider(one: numpy.dtype[Any], other: numpy.dtype[Any]) -> numpy.dtype[Any] | None:
    """Return the type for values of two types, or None if there is none."""
    if one == other:
        return one
    if "f" in (one.kind, other.kind):
        return numpy.dtype(numpy.float64)
    if "uint64" in (one.name, other.name):
        return None
    return numpy.dtype(numpy.int64)


def widened(array: Array, dtype: numpy.dtype[Any]) -> Array:
    """Return an array with a type from wider. Raise ValueError if that would round an integer."""
    if array.dtype.kind != "f" and dtype.kind == "f" and may_be_rounded(array):
        check_exact(array)
    return array.astype(dtype, copy=False)


def may_be_rounded(array: Array) -> bool:
    """Report whether an array has values so large that float64 may not hold integers of their size."""
    return array.dtype.itemsize == 8 and bool((numpy.abs(array) >= _EXACT).any())


def check_exact(value: Any) -> None:
    """Raise ValueError if a number, an array or nested lists have an integer that float64 would round."""
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, int):
        if float(value) != value:
            raise ValueError(f"it needs the type float64, which would round the integer {value}: give its values one type, or convert it with float()")
    elif not isinstance(value, float):
        for item in value:
            check_exact(item)
