"""Assign column names to row values, and convert numbers and tensors to NumPy arrays."""

import functools
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import numpy

from .._base.hints import Array

# The exceptions that libraries raise for an invalid value.
CONVERSION_ERRORS = (TypeError, ValueError, OverflowError, OSError, RuntimeError)

_MAX_EXACT_INT = 2**53  # float64 represents every integer up to this value exactly


class RowError(ValueError):
    """The error for a row that can't be stored.

    row is an index within the block. Workers return this error instead of raising it, so that the calling process can
    report the row's number in the whole source.
    """

    def __init__(self, row: int, problem: str) -> None:
        super().__init__(row, problem)
        self.row, self.problem = row, problem


def named(row_index: int, row: Any, names: Sequence[str] | None) -> Mapping[Any, Any]:
    """Return `row` as a mapping from column names to values. `row_index` is only used in errors.

    For a tuple, the column names come from `names` or the fields of a namedtuple, and default to "0", "1" and so
    on.
    """
    if type(row) is dict or isinstance(row, Mapping):
        if names:
            raise RowError(row_index, "The names argument only applies to tuple rows, but this row is a dict.")
        return row
    if not isinstance(row, tuple):
        kind = type(row).__name__
        if not names and kind in ("DataFrame", "Table", "RecordBatch") and hasattr(row, "columns"):
            raise RowError(
                row_index,
                f"Expected a single row, but got a {kind}. Pass a file path or a single table to write(), or "
                "yield the rows one at a time.",
            )
        if type(row) is list and row and type(row[0]) is dict:
            advice = "Return one row or None, or pass a generator of rows to write()."
            raise RowError(row_index, f"Expected a single row, but got a list of rows. {advice}")
        row = (row,)
    names = names or getattr(row, "_fields", None) or [str(k) for k in range(len(row))]
    if len(names) != len(row):
        raise RowError(
            row_index, f"The row has {len(row)} values, but {len(names)} column names were specified: {list(names)}."
        )
    return dict(zip(names, row))


def is_arrow(data: Any) -> bool:
    """Return whether `data` can be exported as an Arrow table, as pyarrow, Hugging Face and Polars data can."""
    if type(data).__module__ == "datasets.arrow_dataset":
        return not data._format_kwargs  # the Arrow data doesn't reflect a transform set by with_transform()
    if any(kind.__module__.startswith("datasets.") for kind in type(data).__mro__):
        return False  # an IterableDataset may not fit in memory, and a subclass may change the rows
    return hasattr(data, "__arrow_c_stream__") and not hasattr(type(data), "dtype")  # a Series is an array


def offsets(lengths: Any) -> Array:
    """Convert lengths to cumulative offsets. For example, [2, 3] becomes [0, 2, 5]."""
    result = numpy.zeros(len(lengths) + 1, numpy.int32)
    result[1:] = numpy.cumsum(lengths, dtype=numpy.int64)
    return result


def first_item(value: Any) -> Any:
    """Return the first leaf of nested lists or tuples. An empty list or tuple counts as a leaf."""
    for _ in range(64):  # a list may contain itself
        if not (isinstance(value, (list, tuple)) and value):
            break
        value = value[0]
    return value


def item_types(values: Sequence[Any]) -> set[type]:
    """Return the item types in nested lists, descending as long as all items are lists.

    For example, the result for [[1], [2.5]] is {int, float}.
    """
    types = set(map(type, values))
    return item_types([item for value in values for item in value]) if types == {list} else types


def stack(values: Sequence[Any]) -> Array | None:
    """Stack numeric tensors or arrays into one array. Return None for other values, or mixed types or shapes."""
    first = values[0]
    torch: Any = sys.modules.get("torch")
    if not isinstance(first, numpy.ndarray) and not (torch and isinstance(first, torch.Tensor)):
        return None
    if hasattr(first, "_mask"):  # numpy.stack drops the masks of numpy.ma
        return None
    kind, dtype, shape = type(first), first.dtype, first.shape
    if 0 in shape or not all(type(v) is kind and v.dtype == dtype and v.shape == shape for v in values):
        return None
    try:
        return numbers(numpy.stack(values) if isinstance(first, numpy.ndarray) else torch.stack(list(values)))
    except TypeError, RuntimeError:
        return None


def to_numpy(value: Any) -> Any:
    """Replace the tensors in a value with arrays, including inside lists.

    Arrow has no bfloat16 or float8, so these become float32, which represents them exactly.
    """
    if isinstance(value, (list, tuple)):
        return list(map(to_numpy, value))
    is_narrow = _is_narrow_float(getattr(value, "dtype", None))
    if hasattr(value, "detach"):
        tensor = value.detach().cpu()
        return (tensor.float() if is_narrow else tensor).numpy()
    if is_narrow:
        return numpy.asarray(value).astype(numpy.float32)
    return numpy.asarray(value) if type(value).__module__.startswith("jax") else value


@functools.cache
def _is_narrow_float(dtype: object) -> bool:
    return str(dtype).removeprefix("torch.").startswith(("bfloat16", "float8"))


def numbers(value: Any) -> Array:
    """Convert a tensor, array, number or list of numbers to a numeric or boolean NumPy array."""
    if hasattr(first_item(value), "dtype"):
        value = to_numpy(value)
    if getattr(value, "_mask", None) is not None and numpy.ma.is_masked(value):
        raise TypeError("Cannot store an array with masked values. Replace them by calling .filled(value).")
    try:
        array = numpy.asarray(value)
    except ValueError:
        raise TypeError(
            "Cannot store a list that has items of different lengths. Pad them, or return a tuple or dict if each "
            "item is a separate column."
        ) from None
    if array.dtype.kind not in "biuf" or array.dtype.itemsize > 8:
        description = (
            f"an array of {array.dtype}"
            if isinstance(value, numpy.ndarray)
            else f"a value of type {type(value).__name__}"
        )
        advice = (
            "Convert the value to numbers, str, bytes, a list, a dict or a PIL image. To store multiple columns, "
            "return a tuple or dict."
        )
        raise TypeError(f"Cannot store {description} in a column. {advice}")
    # numpy converts a list such as [2**60 + 1, 0.5] to floats, which would silently round the integer.
    is_inferred_float = array.dtype.kind == "f" and array.ndim > 0 and not hasattr(value, "dtype")
    if is_inferred_float and not {float}.issuperset(map(type, value)) and may_be_rounded(array):
        check_exact(value)
    return array.astype(array.dtype.newbyteorder("="), copy=False)


def may_be_rounded(array: Array) -> bool:
    """Return whether `array` has 64-bit values of magnitude 2**53 or more, which float64 may round."""
    return array.dtype.itemsize == 8 and bool((numpy.abs(array) >= _MAX_EXACT_INT).any())


def check_exact(value: Any) -> None:
    """Raise ValueError if a number, array or nested list contains an integer that float64 would round."""
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, int):
        if float(value) != value:
            advice = "Use the same type for all values in the column, or convert the integer with float()."
            raise ValueError(
                f"Cannot store the integer {value} exactly, because other values in its column require the type "
                f"float64. {advice}"
            )
    elif not isinstance(value, float):
        for item in value:
            check_exact(item)
