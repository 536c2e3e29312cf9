"""Convert dict columns that are pandas Series, Polars Series or pyarrow arrays."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import numpy


def to_encodable(columns: Mapping[Any, Any]) -> dict[Any, Any]:
    """Convert each Series to a numpy array, Arrow array or list for encoding. Lists use None for missing values."""
    return {name: _convert_series(values) for name, values in columns.items()}


def by_row(columns: Mapping[Any, Any]) -> dict[Any, Any]:
    """Convert the columns to a form that can be indexed by row position, to build a transform's input.

    A pandas Series keeps its scalar types, such as Timestamp, and returns None for missing values.
    """
    return {
        name: _PositionalSeries(values) if _has_special_dtype(values) else _convert_series(values)
        for name, values in columns.items()
    }


class _PositionalSeries:
    """Wraps a pandas Series to index it by position instead of label, returning None for missing values."""

    def __init__(self, values: Any) -> None:
        self._values = values.array
        self._is_missing = numpy.asarray(values.isna())

    def __getitem__(self, row: int) -> object:
        return None if self._is_missing[row] else self._values[row]


def _has_special_dtype(values: Any) -> bool:
    """Return whether `values` is a pandas Series or Index with a dtype other than NumPy int, float or object.

    Examples are datetimes, categoricals and nullable integers.
    """
    is_pandas = type(values).__module__.startswith("pandas") and hasattr(values, "array")
    return is_pandas and not (isinstance(values.dtype, numpy.dtype) and values.dtype.kind in "iufO")


def is_arrow_array(values: object) -> bool:
    return type(values).__module__.startswith("pyarrow")


def lacks_arrow_type(values: Any) -> bool:
    """Return whether a Polars Series has a dtype that Arrow can't represent.

    This includes Object, for which Polars would export memory addresses.
    """
    return str(values.dtype) in ("Object", "Int128", "UInt128")


def _convert_series(values: Any) -> Any:
    library = type(values).__module__.partition(".")[0]
    if library == "polars":
        return values.to_list() if lacks_arrow_type(values) else values.to_arrow()
    if library != "pandas" or not hasattr(values, "dtype"):
        return values
    if isinstance(values.dtype, numpy.dtype) and values.dtype.kind in "iuf":
        return numpy.asarray(values)
    if values.dtype != object:
        with suppress(ImportError, TypeError, ValueError, NotImplementedError):
            import pyarrow  # type: ignore[import-untyped, unused-ignore]

            return pyarrow.array(values)
    return [None if is_missing else value for value, is_missing in zip(values.tolist(), values.isna())]
