"""Read the columns of a dict that are Series of pandas or Polars, or arrays of pyarrow."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import numpy


def plain(columns: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return the same columns as arrays of numpy, lists, or Arrow arrays. A missing value is None in lists."""
    return {name: _plain(values) for name, values in columns.items()}


def is_arrow_array(values: object) -> bool:
    return type(values).__module__.startswith("pyarrow")


def _plain(values: Any) -> Any:
    library = type(values).__module__.partition(".")[0]
    if library == "polars":
        return values.to_arrow()
    if library != "pandas" or not hasattr(values, "dtype"):
        return values
    if isinstance(values.dtype, numpy.dtype) and values.dtype.kind in "iuf":
        return numpy.asarray(values)
    if values.dtype != object:
        with suppress(ImportError, TypeError, ValueError, NotImplementedError):
            import pyarrow  # type: ignore[import-untyped, unused-ignore]

            return pyarrow.array(values)
    return [None if is_missing else value for value, is_missing in zip(values.tolist(), values.isna())]
